package host_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/store"
)

// verify runs the startup checks on a stopped node, and repairs its Raft log if possible. It returns a description of any damage to
// the log, and any error from opening the store.
func (g *group) verify(id string, replica uint64) (logDamage string, err error) {
	g.t.Helper()
	dir := g.members[id].dir
	st, err := store.Open(store.Config{Dir: dir + "/state", Verify: func(state store.Stored) error {
		return host.Verify(host.Config{Dir: dir + "/raft"}, []shards.ReplicaSpec{{Shard: dataShard, Replica: replica}}, state, func(d *host.DamagedLog) error {
			if logDamage = d.Reason; d.Repair != nil {
				logDamage = "repaired: " + d.Reason
				return d.Repair()
			}
			return nil
		})
	}})
	if err != nil {
		return logDamage, err
	}
	return logDamage, st.Close()
}

// keepPart copies a part of a stopped node's directory, and returns a function that restores the copy.
func (g *group) keepPart(id, part string) (restore func()) {
	g.t.Helper()
	dir, kept := filepath.Join(g.members[id].dir, part), g.t.TempDir()
	require.NoError(g.t, os.CopyFS(kept, os.DirFS(dir)))
	return func() {
		require.NoError(g.t, os.RemoveAll(dir))
		require.NoError(g.t, os.CopyFS(dir, os.DirFS(kept)))
	}
}

// kindsOfLog maps each log format to a function that prepares a node's directory before the node first starts.
var kindsOfLog = map[string]func(t *testing.T, dir string){
	"our log": func(*testing.T, string) {},
	"the library's log": func(t *testing.T, dir string) {
		t.Helper()
		name, err := os.Hostname()
		require.NoError(t, err)
		require.NoError(t, os.MkdirAll(filepath.Join(dir, "raft", name, fmt.Sprintf("%020d", 1), "logdb-0"), 0o700))
	},
}

// runAlone starts a node with the only replica of the data shard, writes, and stops it.
func (g *group) runAlone(writes int) {
	g.t.Helper()
	h := g.again("01", 1)
	require.NoError(g.t, h.WaitReady(g.ctx()))
	for i := range writes {
		g.put([]*host.Host{h}, "key", fmt.Sprint(i))
	}
	if writes > int(g.cfg.SnapshotEntries) {
		require.Eventually(g.t, func() bool { return h.LogBoundedAt(dataShard) > g.cfg.SnapshotEntries }, waitMax, 10*time.Millisecond)
	}
	g.stop("01")
}

func loneGroup(t *testing.T, prepare func(*testing.T, string)) *group {
	t.Helper()
	g := newGroup(t, host.Config{SnapshotEntries: 64})
	g.members["01"] = &member{id: "01", dir: t.TempDir(), markers: &markers{known: map[string]bool{}}}
	t.Cleanup(func() { g.stop("01") })
	prepare(t, g.members["01"].dir)
	g.runAlone(1)
	return g
}

func TestRaftLogOlderThanTheAppliedStateIsReportedAsDamaged(t *testing.T) {
	t.Parallel()
	for kind, prepare := range kindsOfLog {
		t.Run(kind, func(t *testing.T) {
			fakeclock.Test(t, func(t *testing.T) {
				g := loneGroup(t, prepare)
				// The copy includes the file that records the log's length, so the restored log looks complete.
				restore := g.keepPart("01", "raft")
				g.runAlone(10)
				restore()
				damage, err := g.verify("01", 1)
				require.NoError(t, err)
				if kind == "our log" {
					require.Contains(t, damage, "the log of shard 2 ends at entry")
				}
				h := g.start("01")
				require.ErrorAs(t, h.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: 1, Again: true}), new(*shards.LogMissingError))
				require.False(t, h.HasReplica(dataShard))
			})
		})
	}
}

func TestStateOlderThanItsSnapshotIsReportedAsDamaged(t *testing.T) {
	t.Parallel()
	for kind, prepare := range kindsOfLog {
		t.Run(kind, func(t *testing.T) {
			fakeclock.Test(t, func(t *testing.T) {
				g := loneGroup(t, prepare)
				restore := g.keepPart("01", "state")
				g.runAlone(10)
				restore()
				_, err := g.verify("01", 1)
				require.NoError(t, err, "the log has everything that the state lacks, as after a crash")

				g.runAlone(1200)
				_, err = g.verify("01", 1)
				require.NoError(t, err)
				restore()
				_, err = g.verify("01", 1)
				damaged, ok := errors.AsType[*store.DamagedError](err)
				require.True(t, ok, "%v", err)
				require.Contains(t, damaged.File, "MANIFEST")
			})
		})
	}
}

func TestStateOlderThanAReceivedSnapshotIsDamagedIfTheSnapshotHasNoData(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{SnapshotEntries: 64})
		n1, n2, _ := g.three()
		g.stop("03")
		restore := g.keepPart("03", "state")
		for i := range 1500 {
			g.put([]*host.Host{n1, n2}, "key", fmt.Sprint(i))
		}
		// Compact the logs explicitly. Background maintenance would not do so if all writes finished before its first round.
		require.Eventually(t, func() bool {
			for _, n := range []*host.Host{n1, n2} {
				if _, err := n.ShortenLog(g.ctx(), dataShard); err != nil || n.FirstLogIndex(dataShard) <= 100 {
					return false
				}
			}
			return true
		}, waitMax, 10*time.Millisecond)
		require.NoError(t, g.again("03", 3).WaitReady(g.ctx()))
		g.stop("03")
		damage, err := g.verify("03", 3)
		require.NoError(t, err)
		require.Empty(t, damage)

		files, err := filepath.Glob(g.members["03"].dir + "/raft/*/*/snapshot-part-*/snapshot-2-3/*/*.gbsnap")
		require.NoError(t, err)
		require.Len(t, files, 1)
		shrunk, err := os.ReadFile(files[0])
		require.NoError(t, err)
		restoreLog := g.keepPart("03", "raft")
		for _, at := range []int{1, 1030} { // corrupt one byte in the header, and then one in the data
			require.NoError(t, os.WriteFile(files[0], slices.Concat(shrunk[:at], []byte{^shrunk[at]}, shrunk[at+1:]), 0o600))
			require.NoError(t, os.WriteFile(filepath.Join(filepath.Dir(files[0]), "dragonboat.snapshot.message"), nil, 0o600))
			damage, err = g.verify("03", 3)
			require.NoError(t, err)
			require.Equal(t, "repaired: the snapshot is corrupt or truncated", damage)
			require.NoError(t, g.again("03", 3).WaitReady(g.ctx()))
			g.stop("03")
			restoreLog()
		}

		restore()
		_, err = g.verify("03", 3)
		require.ErrorAs(t, err, new(*store.DamagedError), "the snapshot was shrunk, so its state cannot be recovered")

		// The Raft engine removes the data from a snapshot file after restoring it. Build a file that still has its data. The next
		// start could restore the state from that file, so no damage must be reported.
		full := slices.Clone(shrunk[:1024])
		for _, block := range [][]byte{make([]byte, 2<<20), []byte("the rest")} {
			full = binary.BigEndian.AppendUint32(append(full, block...), crc32.ChecksumIEEE(block))
		}
		full = append(binary.LittleEndian.AppendUint64(full, uint64(len(full)-1024)), shrunk[len(shrunk)-8:]...)
		require.NoError(t, os.WriteFile(files[0], full, 0o600))
		damage, err = g.verify("03", 3)
		require.NoError(t, err)
		require.Empty(t, damage)

		require.NoError(t, os.Remove(files[0]))
		damage, err = g.verify("03", 3)
		require.NoError(t, err)
		require.Equal(t, "the snapshot is missing", damage)
	})
}
