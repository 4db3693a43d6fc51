package soak

import (
	"crypto/tls"
	"errors"
	"fmt"
	"math/big"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	// diskBytes is the size of the disk that the test fills. reserveBytes is the free space below which a node becomes read-only.
	diskBytes, reserveBytes = 768 * mib, 128 * mib
	// fillerName is the file that fills the disk.
	fillerName = "filler"
	// syncDelay is the delay added to each sync of a slow disk.
	syncDelay = 200 * time.Millisecond
)

// mountDisk mounts a small disk at dir until the test ends. It returns false if mounting is not permitted.
func mountDisk(t *testing.T, dir string) bool {
	t.Helper()
	require.NoError(t, os.Mkdir(dir, 0o700))
	if output, err := exec.Command("mount", "-t", "tmpfs", "-o", "mode=700,size="+strconv.Itoa(diskBytes), "tmpfs", dir).CombinedOutput(); err != nil {
		process.Unprivileged(t, fmt.Errorf("%w: %s", err, output))
		t.Logf("cannot mount a small disk, so a large reserve stands in for a full one: %v: %s", err, output)
		return false
	}
	t.Cleanup(func() {
		output, err := exec.Command("umount", dir).CombinedOutput()
		require.NoError(t, err, "%s", output)
	})
	return true
}

// endure waits for a while during a fault, and requires that writes continue on the nodes that the test never restarts.
func (r *run) endure(t *testing.T) {
	t.Helper()
	over := time.After(faultTime)
	r.load.awaitWrites(t, 0, 1)
	<-over
}

func (r *run) awaitMetric(t *testing.T, node int, name string, want float64) {
	t.Helper()
	require.Eventually(t, func() bool {
		value, ok := metrics(t.Context(), r.Cluster, node)[name]
		return ok && value == want
	}, settled, 250*time.Millisecond, "%s of %s is not %v", name, nodeName(node), want)
}

// transferMax is how long kill waits for the victim to become a leader.
const transferMax = 30 * time.Second

// kill sends SIGKILL to the victim node and restarts it.
func (r *run) kill(t *testing.T, round int) {
	t.Helper()
	// Try to make the victim node a leader first, because killing a leader is the harder case. The placement controller may reject the
	// leadership transfer if that node is busier than the others. It may also assign another leader before the transfer has happened,
	// and --wait would then block for five minutes.
	shard := uint64(1 + round%3)
	if result := r.Operate(t, 0, "placement", "transfer-leader", fmt.Sprint(shard), nodeName(victim), "--ca-file", filepath.Join(r.certs, "ca.crt")); result.Code != 0 {
		t.Logf("%s is not made the leader of shard %d: %s", nodeName(victim), shard, result.Stderr)
	} else {
		for began := time.Now(); r.Leader(shard) != victim && time.Since(began) < transferMax; {
			<-time.After(250 * time.Millisecond)
		}
	}
	t.Logf("%s is killed while it leads %.0f shards", nodeName(victim), metrics(t.Context(), r.Cluster, victim)["flotilla_shard_is_leader"])
	r.Nodes[victim].Kill(t)
	r.endure(t)
	r.Nodes[victim].Start(t)
}

// fillDisk fills the victim's disk completely for a while. The node must detect that and recover automatically. It may exit
// only if a running compaction runs out of space, and must then restart with its data.
func (r *run) fillDisk(t *testing.T, _ int) {
	t.Helper()
	const readOnly, writesNothing = "flotilla_node_read_only", "the node writes nothing"
	p := r.Nodes[victim]
	if !r.mounted {
		p.Stop(t)
		p.Launch(t, "--disk-reserve-bytes", strconv.FormatInt(1<<60, 10))
		r.awaitMetric(t, victim, readOnly, 1)
		r.endure(t)
		p.Stop(t)
		p.Start(t)
		return
	}
	said := strings.Count(p.Output(), writesNothing)
	filler, err := os.Create(filepath.Join(p.DataDir, fillerName))
	require.NoError(t, err)
	defer filler.Close()
	// A node checks its free space once per second, and exits if a write runs out of space. So fill the last megabytes only after the node
	// has stopped all disk writes, which it does when free space falls below reserveBytes/8.
	block := make([]byte, mib)
	fillTo := func(left uint64) {
		for {
			free, err := datadir.FreeBytes(p.DataDir)
			require.NoError(t, err)
			if free <= left {
				return
			}
			if _, err = filler.Write(block); errors.Is(err, syscall.ENOSPC) { // the node has used the remaining space
				return
			}
			require.NoError(t, err)
		}
	}
	fillTo(reserveBytes / 2)
	r.awaitMetric(t, victim, readOnly, 1)
	r.endure(t) // meanwhile, the node uses the remaining space to truncate its Raft logs
	for deadline := time.Now().Add(settled); strings.Count(p.Output(), writesNothing) == said && !p.HasEnded(); <-time.After(100 * time.Millisecond) {
		require.True(t, time.Now().Before(deadline), "the node does not say that it has stopped writing")
		fillTo(reserveBytes/8 - mib) // refill on each iteration, because the node keeps freeing space
	}
	for err == nil {
		_, err = filler.Write(block)
	}
	require.ErrorIs(t, err, syscall.ENOSPC)
	r.endure(t)
	require.NoError(t, filler.Truncate(0))
	require.NoError(t, os.Remove(filler.Name()))
	require.Eventually(t, func() bool {
		value, ok := metrics(t.Context(), r.Cluster, victim)[readOnly]
		return ok && value == 0 || p.HasEnded()
	}, settled, 250*time.Millisecond, "the node does not accept writes again")
	if p.HasEnded() {
		require.Contains(t, p.Output(), syscall.ENOSPC.Error(), "the node has ended for another reason")
		t.Logf("%s ended because a write in progress found no space, and is started again", nodeName(victim))
		r.endedFull++
		p.Start(t)
	}
}

// slowDisk delays the syncs of a different node in each round, starting with n2.
func (r *run) slowDisk(t *testing.T, round int) {
	t.Helper()
	node := (round + 1) % nodes
	r.SetFaults(t, node, process.Faults{SyncDelayMS: syncDelay.Milliseconds()})
	r.endure(t)
	r.SetFaults(t, node, process.Faults{})
}

// renewCertificate requires that a node serves a renewed certificate without a restart. Each round uses a different node.
func (r *run) renewCertificate(t *testing.T, round int) {
	t.Helper()
	node := round % nodes
	file := filepath.Join(r.certs, "node-"+nodeName(node))
	serial := func() *big.Int {
		pair, err := tls.LoadX509KeyPair(file+".crt", file+".key")
		require.NoError(t, err)
		return pair.Leaf.SerialNumber
	}
	old := serial()
	result := r.Home.Run(t, "cert", "node", nodeName(node), "--renew", "--dir", r.certs)
	require.Zero(t, result.Code, result.Stderr)
	renewed := serial()
	require.NotEqual(t, old, renewed)
	for _, url := range []string{r.APIURLs(node)[0], r.EtcdEndpoints()[node], r.OpsURL(node)} {
		config, shown := r.TLS.Clone(), new(big.Int)
		config.NextProtos = []string{"h2"}
		config.VerifyConnection = func(state tls.ConnectionState) error {
			shown = state.PeerCertificates[0].SerialNumber
			return nil
		}
		require.Eventually(t, func() bool {
			conn, err := (&tls.Dialer{Config: config}).DialContext(t.Context(), "tcp", hostOf(url))
			if err != nil {
				return false
			}
			defer conn.Close()
			return shown.Cmp(renewed) == 0
		}, settled, 250*time.Millisecond, "%s does not show the new certificate", url)
	}
}
