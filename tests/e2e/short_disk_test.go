package e2e

import (
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/simdisk"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// With this reserve, a node's margin is 48 MiB.
const shortDiskReserve = 64 << 20

// leaveFree sets the free space above the reserve on a node's disk, and waits until the other nodes know it.
func leaveFree(node *process.Process, mib uint64) {
	inprocess.DiskOf(node).FreeBytes.Store(shortDiskReserve + mib<<20)
	<-time.After(3 * totalsDelay)
}

func TestShortDiskOfAFollowerRestrainsOnlyItsCause(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		requireFakeClock(t)
		c := process.NewCluster(t, 1, "--data-shards", "1", "--disk-reserve-bytes", fmt.Sprint(shortDiskReserve), "--backup-to", t.TempDir())
		run, ns := operatorOf(t, c, 0), c.Client(t, 0).Namespace(c.Info.Namespace)
		created := run("tenant create neighbor")
		require.Zero(t, created.Code, created.Stderr)
		neighbor := c.Home.With("FLOTILLA_API_URL="+c.APIURLs(0)[0], "FLOTILLA_API_KEY="+strings.TrimSpace(created.Stdout))
		lease, err := ns.Leases.Grant(t.Context(), time.Hour, nil)
		require.NoError(t, err)
		put := func(key string, bytes int) error {
			_, err := ns.KV.Put(t.Context(), key, make([]byte, bytes), nil)
			return err
		}
		for i := range 24 {
			require.NoError(t, put(fmt.Sprint(i%20), 1_000_000))
		}
		<-time.After(11 * time.Minute) // this is much cheaper with one node
		c.Add(t)
		c.Add(t)
		c.WaitReplicated(t, 0, 3, time.Minute)
		require.Zero(t, run("placement pause test").Code)
		<-time.After(totalsDelay)

		leads := func(node int) bool {
			status := c.Status(node)
			return status.Shards[len(status.Shards)-1].LeaderNode == status.NodeID
		}
		leader := slices.IndexFunc([]int{0, 1, 2}, leads)
		follower := c.Nodes[(leader+1)%3]
		leaveFree(follower, 70)
		c.Nodes[leader].WaitOutput(t, "shortened the history of a tenant")
		_, err = ns.KV.Get(t.Context(), "0", &flotilla.GetOptions{Revision: 2})
		require.ErrorAs(t, err, new(*flotilla.CompactedError))
		require.NoError(t, put("new", 1), "history goes first")
		status := run("status -o json").Stdout
		for _, want := range []string{"disk_filled_by_tenant", "backup_history_gap", "test/*"} {
			require.Contains(t, status, want)
		}
		require.NotContains(t, status, "neighbor/*")

		leaveFree(follower, 40)
		require.ErrorIs(t, put("newer", 1), flotilla.ErrDiskFull)
		require.NoError(t, put("new", 1), "an overwrite adds nothing")

		leaveFree(follower, 10)
		require.ErrorIs(t, put("new", 1), flotilla.ErrDiskFull)
		_, err = ns.KV.Delete(t.Context(), "new", nil)
		require.NoError(t, err)
		_, err = ns.Leases.KeepAlive(t.Context(), lease.ID)
		require.NoError(t, err)
		outputOfLine(t, neighbor, "kv put k v")

		leaveFree(follower, 1000)
		require.NoError(t, put("newer", 1))
	})
}

// Each of these requests changes nothing, but its response is kept for ten minutes.
func TestStoredResponsesCountTowardTheShareOfADisk(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		requireFakeClock(t)
		dev := process.Dev(t, "--data-shards", "1", "--disk-reserve-bytes", fmt.Sprint(shortDiskReserve))
		kv := dev.Client(t).Namespace(dev.Info.Namespace).KV
		_, err := kv.Put(t.Context(), "k", make([]byte, 3900), nil)
		require.NoError(t, err)
		var callers sync.WaitGroup
		for range 100 {
			callers.Go(func() {
				for range 50 {
					_, err := kv.Txn(t.Context(), flotilla.Txn{Then: []flotilla.Op{flotilla.OpDelete("none", nil), flotilla.OpGet("k")}})
					require.NoError(t, err)
				}
			})
		}
		callers.Wait()
		leaveFree(dev, 40)
		_, err = kv.Put(t.Context(), "new", nil, nil)
		require.ErrorIs(t, err, flotilla.ErrDiskFull)
	})
}

// The disk of the target fills up after placement has chosen it.
func TestCopyOfAReplicaIsAbandonedBeforeItUsesTheReserve(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		requireFakeClock(t)
		c := process.NewCluster(t, 3, "--data-shards", "1", "--disk-reserve-bytes", fmt.Sprint(shortDiskReserve))
		c.WaitReplicated(t, 0, 3, time.Minute)
		run, kv, value := operatorOf(t, c, 0), c.Client(t, 0).Namespace(c.Info.Namespace).KV, make([]byte, 500_000)
		for i := range 16 {
			_, _ = rand.Read(value)
			_, err := kv.Put(t.Context(), fmt.Sprint(i), value, nil)
			require.NoError(t, err)
		}
		require.Zero(t, run("placement pause test").Code)
		target := c.Add(t)
		disk := inprocess.DiskOf(target)
		leaveFree(target, 1000)
		disk.Inject(func(op simdisk.Op) error {
			if strings.HasPrefix(op.Path, "raft") {
				disk.FreeBytes.Store(shortDiskReserve + 2<<20)
			}
			return nil
		})
		for _, command := range []string{"placement drain n3", "placement resume"} {
			result := run(command)
			require.Zero(t, result.Code, result.Stderr)
		}
		target.WaitOutput(t, "stopped copying a replica")
		hosts := func() bool {
			return slices.Contains(slices.Collect(maps.Values(c.Status(0).ReplicasOf(2))), c.Status(3).NodeID)
		}
		require.Eventually(t, func() bool {
			return !hosts() && strings.Contains(run("placement status").Stdout, "ran out of disk space during a copy")
		}, time.Minute, time.Second)

		disk.Inject(nil)
		disk.FreeBytes.Store(0)
		require.Eventually(t, func() bool { return hosts() && c.Status(0).Replicated(3) }, 2*time.Minute, time.Second)
	})
}
