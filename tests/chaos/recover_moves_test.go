//go:build faults

package chaos

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/shards/fault"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// The cluster is recovered from two surviving nodes. One has the catalog. The other has the only remaining replica of a data shard, but
// that replica is outdated. While its node was down, namespaces moved to and from the shard, and a rewind (an in-place restore) created a
// namespace copy there.
func TestQuorumRecoveryHandlesNamespacesThatMovedWhileASurvivorWasDown(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("the catalog cannot be halted in another process")
		}
		c, first, second, _, missing := startFourNodes(t)
		current := slices.DeleteFunc([]uint64{2, 3, 4}, func(shard uint64) bool { return shard == missing })
		tenant, backups := c.Info.Tenant+"/", t.TempDir()
		move := func(name string, to uint64) {
			if moved := c.Operate(t, first, "placement", "move-namespace", tenant+name, fmt.Sprint(to), "--wait", "--yes"); moved.Code != 0 {
				require.Contains(t, moved.Stderr, "already on shard")
			}
		}
		write := func(name, value string) {
			_, err := c.Client(t, first).Namespace(name).KV.Put(t.Context(), "key", []byte(value), nil)
			require.NoError(t, err)
		}
		// A rewind (an in-place restore) creates its namespace copy on the shard with the fewest namespaces. Place the namespaces so that
		// this is the shard whose replica will be outdated.
		move(c.Info.Namespace, current[0])
		for name, shard := range map[string]uint64{"arrived": current[0], "rewound": current[0], "filler": current[1], "left": missing} {
			operate(t, c, first, "namespace", "create", name, "--tenant", c.Info.Tenant)
			move(name, shard)
			write(name, "old")
		}
		operate(t, c, first, "backup", "create", c.Info.Tenant, backups)
		stopSettled(t, c, second)
		move("arrived", current[1])
		move("arrived", missing)
		move("left", current[1])
		write("left", "new")
		write("rewound", "new")
		require.True(t, poll(replicatedMax, func() bool { // the mover logs a move once it has deleted the source
			return strings.Contains(operate(t, c, first, "placement", "history"), fmt.Sprintf("arrived from shard %d to shard %d", current[1], missing))
		}))
		rewindAndCrash(t, c, first, tenant+"rewound", backups)

		recoverNode := func(node int, flags ...string) process.Result {
			return c.Home.Run(t, append([]string{"recover", "--data-dir", c.Nodes[node].DataDir}, flags...)...)
		}
		report, saved := filepath.Join(t.TempDir(), "second.json"), filepath.Join(c.Nodes[first].DataDir, "recovered.json")
		require.NoError(t, os.WriteFile(report, []byte(recoverNode(second, "--dry-run", "-o", "json").Stdout), 0o600))
		planned := recoverNode(first, "--with", report, "--dry-run").Stdout
		require.Contains(t, planned, tenant+"arrived is lost")

		require.NoError(t, os.MkdirAll(filepath.Join(saved, "in the way"), 0o700)) // interrupts the recovery at its last step
		require.Contains(t, recoverNode(first, "--with", report, "--yes").Stderr, "run the command again")
		require.NoError(t, os.RemoveAll(saved))
		require.Contains(t, recoverNode(first, "--yes").Stderr, "--with again")
		for _, result := range []process.Result{recoverNode(first, "--with", report, "--yes"), recoverNode(second, "--after", saved, "--yes")} {
			require.Zero(t, result.Code, result.Stderr)
			require.NotContains(t, result.Stderr, "cannot delete")
		}

		c.Nodes[second].Launch(t)
		c.Nodes[first].Start(t)
		c.Nodes[second].WaitReady(t)
		_, err := c.Client(t, first).Namespace("arrived").KV.Get(t.Context(), "key", nil)
		require.ErrorContains(t, err, "was lost")
		require.Regexp(t, `arrived .* lost`, operate(t, c, first, "namespace", "list", "--tenant", c.Info.Tenant))
		operate(t, c, first, "backup", "restore", backups, tenant+"arrived")
		require.True(t, poll(replicatedMax, func() bool {
			return strings.Contains(operate(t, c, first, "placement", "history"), "routed "+tenant+"rewound to shard")
		}))
		for name, want := range map[string]string{"arrived": "old", "left": "new", "rewound": "new"} {
			found, err := c.Client(t, first).Namespace(name).KV.Get(t.Context(), "key", nil)
			require.NoError(t, err, name)
			require.Equal(t, want, string(found.Value), name)
			write(name, "later")
		}
	})
}

// stopSettled kills a node at a time when the node knows that all its log entries are committed.
func stopSettled(t *testing.T, c *process.Cluster, node int) {
	t.Helper()
	require.True(t, poll(10*time.Minute, func() bool {
		<-time.After(3 * time.Second) // on the fake clock
		c.Nodes[node].Kill(t)
		for _, s := range look(t, c, node).Shards {
			if s.LastIndex != s.CommittedIndex {
				c.Nodes[node].Start(t)
				return false
			}
		}
		return true
	}))
}

// rewindAndCrash rewinds a namespace, which replaces it with a restored copy. It kills all nodes after the rewind is committed, but
// before the original namespace is purged. To stop at that point, it halts the catalog at the second log entry that schedules a purge.
// The first such entry schedules the purge of the copy, in case the rewind is abandoned.
func rewindAndCrash(t *testing.T, c *process.Cluster, node int, args ...string) {
	t.Helper()
	var purges, halted sync.Map
	fault.PlantBug(func(dir string, key []byte) error {
		if !strings.Contains(string(key), "purges/") {
			return nil
		}
		if ofCopy, _ := purges.LoadOrStore(dir, string(key)); ofCopy == any(string(key)) {
			return nil
		}
		halted.Store(filepath.Dir(dir), true)
		return errors.New("planted")
	})
	defer fault.PlantBug(func(string, []byte) error { return nil })
	c.Operate(t, node, append([]string{"backup", "rewind", "--yes"}, args...)...)
	require.True(t, poll(outageMax, func() bool {
		_, ok := halted.Load(c.Nodes[node].DataDir)
		return ok
	}))
	for _, p := range c.Nodes {
		if !p.HasEnded() {
			p.Kill(t)
		}
	}
}
