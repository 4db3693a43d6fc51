package chaos

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

func namespaceOn(t *testing.T, c *process.Cluster, node int) *flotilla.Namespace {
	t.Helper()
	return c.Client(t, node).Namespace(c.Info.Namespace)
}

// holdLock acquires a lock that outlasts the test, and receives a message that stays in flight as long.
func holdLock(t *testing.T, ns *flotilla.Namespace) *flotilla.Lock {
	t.Helper()
	lock, err := ns.Locks.Acquire(t.Context(), "m", &flotilla.AcquireOptions{TTL: time.Hour})
	require.NoError(t, err)
	_, err = ns.Queue("q").Send(t.Context(), []byte("job"), nil)
	require.NoError(t, err)
	require.Len(t, receive(t, ns), 1)
	return lock
}

func receive(t *testing.T, ns *flotilla.Namespace) []*flotilla.Message {
	t.Helper()
	messages, err := ns.Queue("q").TryReceive(t.Context(), &flotilla.ReceiveOptions{Visibility: time.Hour})
	require.NoError(t, err)
	return messages
}

func putFenced(t *testing.T, ns *flotilla.Namespace, name string, token uint64) error {
	t.Helper()
	_, err := ns.KV.Put(t.Context(), "fenced", nil, &flotilla.PutOptions{Fence: &flotilla.Fence{Lock: name, Token: token}})
	return err
}

// requireInvalidated checks the lock and the message of holdLock.
func requireInvalidated(t *testing.T, ns *flotilla.Namespace, lock *flotilla.Lock) {
	t.Helper()
	require.ErrorIs(t, putFenced(t, ns, "m", lock.Token()), flotilla.ErrFencingTokenStale)
	_, err := ns.Locks.TryAcquire(t.Context(), "m", nil)
	require.ErrorIs(t, err, flotilla.ErrLockHeld, "its last holder may still be running")
	require.Len(t, receive(t, ns), 1)
}

// copyStopped copies a stopped node's data directory, and returns a function that replaces the directory with the copy.
func copyStopped(t *testing.T, p *process.Process) (putBack func()) {
	t.Helper()
	copied := filepath.Join(t.TempDir(), "copy")
	require.NoError(t, os.CopyFS(copied, os.DirFS(p.DataDir)))
	return func() {
		p.Wipe(t)
		require.NoError(t, os.CopyFS(p.DataDir, os.DirFS(copied)))
	}
}

// snapshotStopped is like copyStopped for a volume snapshot. The identity files never change and stay in place, so they keep their
// birth times.
func snapshotStopped(t *testing.T, p *process.Process) (putBack func()) {
	t.Helper()
	copied := filepath.Join(t.TempDir(), "snapshot")
	require.NoError(t, os.CopyFS(copied, os.DirFS(p.DataDir)))
	remove := func(dir string, identity bool) {
		entries, err := os.ReadDir(dir)
		require.NoError(t, err)
		for _, entry := range entries {
			if strings.HasPrefix(entry.Name(), "identity.json") == identity {
				require.NoError(t, os.RemoveAll(filepath.Join(dir, entry.Name())))
			}
		}
	}
	remove(copied, true)
	return func() {
		remove(p.DataDir, false)
		require.NoError(t, os.CopyFS(p.DataDir, os.DirFS(copied)))
	}
}

func startTogether(t *testing.T, nodes []*process.Process, flags ...string) {
	t.Helper()
	for _, node := range nodes {
		node.Launch(t, flags...)
	}
	for _, node := range nodes {
		node.WaitReady(t)
	}
}

func killTogether(t *testing.T, nodes []*process.Process) {
	t.Helper()
	for _, node := range nodes {
		node.Kill(t)
	}
}

func TestRecoveryInvalidatesTokensAndReceipts(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		lock := holdLock(t, namespaceOn(t, c, 0))
		c.WaitCaughtUp(t, tenantShard, outageMax)
		c.Nodes[2].Kill(t)
		require.NoError(t, lock.Release(t.Context()))
		c.Nodes[0].Kill(t)
		c.Nodes[1].Kill(t)
		recovered := c.Home.Run(t, "recover", "--data-dir", c.Nodes[2].DataDir, "--yes")
		require.Zero(t, recovered.Code, recovered.Stderr)
		c.Nodes[2].Start(t)
		requireInvalidated(t, namespaceOn(t, c, 2), lock)
	})
}

func TestStartFromCopiesInvalidatesTokensAndReceipts(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		lock := holdLock(t, namespaceOn(t, c, 0))
		c.WaitCaughtUp(t, tenantShard, outageMax)

		c.Nodes[0].Stop(t)
		copyStopped(t, c.Nodes[0])()
		c.Nodes[0].Start(t)
		require.NoError(t, putFenced(t, namespaceOn(t, c, 0), "m", lock.Token()), "after one directory was moved")
		require.Empty(t, receive(t, namespaceOn(t, c, 0)))

		killTogether(t, c.Nodes)
		var copies []func()
		for _, node := range c.Nodes {
			copies = append(copies, copyStopped(t, node))
		}
		startTogether(t, c.Nodes)
		require.NoError(t, putFenced(t, namespaceOn(t, c, 0), "m", lock.Token()), "after a restart")
		require.NoError(t, lock.Release(t.Context()))
		seen := issue(t, namespaceOn(t, c, 0), "later")

		for range 2 { // the same copies must not lead to the same tokens again
			killTogether(t, c.Nodes)
			for _, putBack := range copies {
				putBack()
			}
			startTogether(t, c.Nodes[:2])
			ns := namespaceOn(t, c, 0)
			requireInvalidated(t, ns, lock)
			next := issue(t, ns, "later")
			require.Greater(t, next.token, seen.token)
			require.Greater(t, next.revision, seen.revision)

			fresh, err := ns.Locks.Acquire(t.Context(), "fresh", &flotilla.AcquireOptions{TTL: time.Hour})
			require.NoError(t, err)
			c.Nodes[2].Start(t)
			require.NoError(t, putFenced(t, namespaceOn(t, c, 2), "fresh", fresh.Token()), "after the last copy has started")
			require.NoError(t, fresh.Release(t.Context()))
			seen = issue(t, ns, "later")
		}
	})
}

func TestRestoringAllNodesInvalidatesTokensAndReceipts(t *testing.T) {
	t.Parallel()
	for name, it := range map[string]struct{ snapshots, staggered, twins, late bool }{
		"snapshots of the same age":   {snapshots: true},
		"copies of different ages":    {staggered: true},
		"snapshots of different ages": {snapshots: true, staggered: true},
		// The first two copies have the same age, so neither can tell that the other is outdated.
		"two old copies and a new one":     {staggered: true, twins: true},
		"two old snapshots and a new one":  {snapshots: true, staggered: true, twins: true},
		"the new copy starts too late":     {staggered: true, twins: true, late: true},
		"the new snapshot starts too late": {snapshots: true, staggered: true, twins: true, late: true},
	} {
		t.Run(name, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				save, flags := copyStopped, []string(nil)
				if it.snapshots {
					save, flags = snapshotStopped, []string{"--accept-older-copy"}
				}
				c := startCluster(t)
				lock := holdLock(t, namespaceOn(t, c, 0))
				c.WaitCaughtUp(t, tenantShard, outageMax)
				killTogether(t, c.Nodes)
				var saved []func()
				if it.twins {
					saved = append(saved, save(t, c.Nodes[1]))
				}
				for i, node := range c.Nodes {
					if it.staggered && i > 0 { // each copy knows of a start that the earlier copies lack
						startTogether(t, c.Nodes)
						issue(t, namespaceOn(t, c, 0), "later")
						_, err := namespaceOn(t, c, 0).KV.Put(t.Context(), "newest", fmt.Append(nil, i), nil)
						require.NoError(t, err)
						c.WaitCaughtUp(t, tenantShard, outageMax)
						killTogether(t, c.Nodes)
					}
					if !it.twins || i != 1 {
						saved = append(saved, save(t, node))
					}
				}
				startTogether(t, c.Nodes)
				require.NoError(t, lock.Release(t.Context()))
				seen := issue(t, namespaceOn(t, c, 0), "later")

				killTogether(t, c.Nodes)
				for _, putBack := range saved {
					putBack()
				}
				switch {
				case it.late: // the cluster continues without the newest copy, whose node must then rejoin and keep the lost writes
					startTogether(t, c.Nodes[:2], flags...)
					c.Nodes[2].Launch(t, flags...)
					c.Nodes[2].WaitReady(t)
					// The node is ready before placement replaces its replicas.
					setAside := regexp.MustCompile("flotilla_set_aside_replicas [1-9]")
					require.Eventually(t, func() bool { return setAside.MatchString(opsPage(c, 2, "/metrics")) }, replicatedMax, 100*time.Millisecond)
					c.WaitReplicated(t, 2, 3, replicatedMax)
				case it.staggered: // the two older copies must not elect a leader without the newest
					for _, node := range c.Nodes[:2] {
						node.Launch(t, flags...)
					}
					<-time.After(10 * time.Second)
					c.Nodes[2].Launch(t, flags...)
					for _, node := range c.Nodes {
						node.WaitReady(t)
					}
					newest, err := namespaceOn(t, c, 0).KV.Get(t.Context(), "newest", nil)
					require.NoError(t, err)
					require.Equal(t, "2", string(newest.Value))
				default:
					startTogether(t, c.Nodes, flags...)
				}
				ns := namespaceOn(t, c, 0)
				requireInvalidated(t, ns, lock)
				next := issue(t, ns, "later")
				require.Greater(t, next.token, seen.token)
				require.Greater(t, next.revision, seen.revision)
			})
		})
	}
}

func TestRestartsKeepTokensAndReceipts(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		faulty := startFaultyCluster(t, 3, 1, nil, 1)
		c := faulty.Cluster
		lock := holdLock(t, namespaceOn(t, c, 0))
		requireValid := func(after string) {
			for i := range c.Nodes {
				require.NoError(t, putFenced(t, namespaceOn(t, c, i), "m", lock.Token()), after)
			}
			require.Empty(t, receive(t, namespaceOn(t, c, 0)), after)
		}

		for _, node := range c.Nodes {
			node.Stop(t)
		}
		startTogether(t, c.Nodes)
		requireValid("after a full restart")

		killTogether(t, c.Nodes)
		startTogether(t, c.Nodes[:2])
		c.Nodes[2].Start(t)
		requireValid("after all nodes crashed, and one came back late")

		if fakeclock.Active() { // real processes have no simulated disks
			faulty.cutPower(0, 1, 2)
			startTogether(t, c.Nodes)
			requireValid("after a power failure")
		}

		for _, flags := range [][]string{nil, {"--accept-older-copy"}} { // the flag is harmless while all other nodes are intact
			for _, node := range c.Nodes {
				node.Stop(t)
				node.Start(t, flags...)
			}
			requireValid("after a rolling restart")
		}
	})
}
