package raftlog

import (
	"bytes"
	"errors"
	"log/slog"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

var small = sizes{segment: 64 << 10, grow: 8 << 10, move: 16 << 10}

func quiet() *slog.Logger { return slog.New(slog.DiscardHandler) }

func open(t *testing.T, dir directory) logs {
	t.Helper()
	s, err := openStore(dir, small, quiet())
	require.NoError(t, err)
	return logs{s}
}

func entry(index, term uint64, size int) raftpb.Entry {
	return raftpb.Entry{Index: index, Term: term, Cmd: bytes.Repeat([]byte{byte(index), byte(term)}, size/2+1)}
}

func update(shard uint64, state raftpb.State, entries ...raftpb.Entry) []raftpb.Update {
	return []raftpb.Update{{ShardID: shard, ReplicaID: 1, State: state, EntriesToSave: entries}}
}

// fill appends entries one at a time, and waits for the background cleanup after each entry.
func fill(t *testing.T, l logs, shard, from, to uint64, size int) {
	t.Helper()
	for i := from; i <= to; i++ {
		require.NoError(t, l.SaveRaftState(update(shard, raftpb.State{Term: 1, Commit: i}, entry(i, 1, size)), 1))
		synctest.Wait()
	}
}

func read(t *testing.T, l logs, shard, low uint64) []raftpb.Entry {
	t.Helper()
	entries, _, err := l.IterateEntries(nil, 0, shard, 1, low, math.MaxUint64, math.MaxUint64)
	require.NoError(t, err)
	return entries
}

func TestEntriesAreReadUpToASizeLimit(t *testing.T) {
	l := open(t, newMemory())
	all := []raftpb.Entry{entry(1, 1, 1000), entry(2, 1, 1000), entry(3, 1, 1000), entry(4, 1, 1000)}
	require.NoError(t, l.SaveRaftState(update(1, raftpb.State{Term: 1}, all...), 1))
	require.NoError(t, l.RemoveEntriesTo(1, 1, 1))
	one := uint64(all[0].SizeUpperLimit())
	for _, c := range []struct {
		low, high, sizeMax uint64
		want               []raftpb.Entry
	}{
		{2, 5, 0, all[1:2]},
		{2, 5, one, all[1:3]}, // the Raft library drops the entry that exceeds the limit
		{2, 4, 9 * one, all[1:3]},
		{3, 99, 9 * one, all[2:]},
		{1, 5, 9 * one, nil},
		{5, 6, 9 * one, nil},
	} {
		got, size, err := l.IterateEntries(nil, 0, 1, 1, c.low, c.high, c.sizeMax)
		require.NoError(t, err)
		require.Equal(t, c.want, got)
		require.Equal(t, uint64(len(got))*one, size)
	}
	require.NoError(t, l.Close())
}

func TestEntryThatLeavesAGapIsRejected(t *testing.T) {
	dir := newMemory()
	l := open(t, dir)
	require.NoError(t, l.SaveRaftState(update(1, raftpb.State{Term: 1}, entry(1, 1, 10)), 1))
	require.ErrorContains(t, l.SaveRaftState(update(1, raftpb.State{Term: 1}, entry(3, 1, 10)), 1), "entry 3 does not fit")
	require.NoError(t, l.Close())
	l = open(t, dir)
	require.Len(t, read(t, l, 1, 1), 1)
	require.NoError(t, l.Close())
}

func TestSyncIsSkippedIfOnlyTheCommitIndexChanges(t *testing.T) {
	synctest.Test(t, testSyncIsSkippedIfOnlyTheCommitIndexChanges) // no time passes, so the length file is not synced meanwhile
}

func testSyncIsSkippedIfOnlyTheCommitIndexChanges(t *testing.T) {
	dir := newMemory()
	l := open(t, dir)
	change := raftpb.Entry{Index: 3, Term: 1, Type: raftpb.ConfigChangeEntry}
	for _, step := range []struct {
		what    string
		updates []raftpb.Update
		syncs   int
	}{
		{"entries", update(1, raftpb.State{Term: 1}, entry(1, 1, 10), entry(2, 1, 10)), 1},
		{"nothing new", update(1, raftpb.State{Term: 1}), 0},
		{"a commit index", update(1, raftpb.State{Term: 1, Commit: 1}), 0},
		{"a change of members", update(1, raftpb.State{Term: 1, Commit: 2}, change, entry(4, 1, 10), entry(5, 1, 10)), 1},
		{"that it is committed", update(1, raftpb.State{Term: 1, Commit: 3}), 1},
		{"a term", update(1, raftpb.State{Term: 2, Commit: 3}), 1},
		{"a vote", update(1, raftpb.State{Term: 2, Vote: 2, Commit: 3}), 1},
		{"a later commit index", update(1, raftpb.State{Term: 2, Vote: 2, Commit: 4}), 0},
	} {
		before := dir.syncCount()
		require.NoError(t, l.SaveRaftState(step.updates, 1))
		require.Equal(t, step.syncs, dir.syncCount()-before, step.what)

		killed := open(t, dir.crash(nil))
		state, err := killed.ReadRaftState(1, 1, 0)
		require.NoError(t, err)
		require.Equal(t, step.updates[0].State, state.State, "a process that is killed loses nothing: %s", step.what)
		require.NoError(t, killed.Close())
	}
	require.NoError(t, l.Close())
}

// A snapshot can be saved before the log's commit index has reached the snapshot's index. Raft cannot start with a commit index
// below its snapshot, so ReadRaftState must raise the commit index.
func TestCommitIndexIsNeverBelowTheSnapshotIndex(t *testing.T) {
	l := open(t, newMemory())
	require.NoError(t, l.SaveRaftState(update(1, raftpb.State{Term: 1, Commit: 1}, entry(1, 1, 10), entry(2, 1, 10), entry(3, 1, 10)), 1))
	state, err := l.ReadRaftState(1, 1, 2)
	require.NoError(t, err)
	require.Equal(t, raftio.RaftState{State: raftpb.State{Term: 1, Commit: 2}, FirstIndex: 2, EntryCount: 2}, state)
	require.NoError(t, l.Close())
}

func TestIdleReplicaDoesNotPreventTheRemovalOfOldSegments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := newMemory()
		l := open(t, dir)
		const rounds, each = 30, 20
		for round := range uint64(rounds) {
			fill(t, l, 1, round+1, round+1, 100)
			fill(t, l, 2, round*each+1, (round+1)*each, 4<<10)
			require.NoError(t, l.RemoveEntriesTo(2, 1, (round+1)*each))
		}
		<-time.After(spareLife + time.Second)
		require.LessOrEqual(t, dir.bytes(), 4*int(small.segment), "the active segment and the next")
		require.NoError(t, l.Close())
		l = open(t, dir)
		require.Len(t, read(t, l, 1, 1), rounds)
		require.NoError(t, l.Close())
	})
}

func TestBusyLogReusesItsFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := newMemory()
		l := open(t, dir)
		const each = 64
		created := 0
		for round := range uint64(6) {
			if round == 3 {
				dir.setBefore(func(what string) error {
					if what == "open" {
						created++
					}
					return nil
				})
			}
			fill(t, l, 1, round*each+1, (round+1)*each, 7<<10)
			require.NoError(t, l.RemoveEntriesTo(1, 1, (round+1)*each))
		}
		require.NoError(t, l.Close())
		require.Zero(t, created)
	})
}

func TestSegmentCleanupDoesNotRewriteEntriesEndlessly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := newMemory()
		l := open(t, dir)
		last := uint64(0)
		add := func(size int) {
			last++
			fill(t, l, 1, last, last, size)
		}
		// Create four files of twice the segment size. The log reuses them once their entries have been removed.
		for range 4 {
			for s := l[0]; s.tail < s.full*7/8 || s.tail >= s.full; {
				add(3 << 10)
			}
			add(int(2*small.segment - l[0].tail - 2*blockBytes))
		}
		add(100)
		require.NoError(t, l.RemoveEntriesTo(1, 1, last))
		synctest.Wait()
		const entries = 100
		syncs := 0
		dir.setBefore(func(what string) error {
			if what == "sync" {
				if syncs++; syncs > 3*entries {
					return errors.New("too many syncs")
				}
			}
			return nil
		})
		fill(t, l, 2, 1, entries, 3<<10)
		require.NoError(t, l.Close())
	})
}

func TestCorruptOrMissingLogSegmentsAreReportedAsDamage(t *testing.T) {
	flip := func(f *memoryFile, at int) { f.present[at] ^= 1 }
	for name, c := range map[string]struct {
		// damage is the function that corrupts the log. It receives the file names of three sealed segments and of the active segment.
		damage func(dir *memory, names []string)
		want   string
	}{
		"a batch that is not the last":  {func(d *memory, n []string) { flip(d.names[n[3]], blockBytes+100) }, "at byte 4096 is corrupt"},
		"its header":                    {func(d *memory, n []string) { flip(d.names[n[3]], blockBytes) }, "at byte 4096 is corrupt"},
		"the checkpoint":                {func(d *memory, n []string) { flip(d.names[n[3]], 20) }, "at byte 0 is corrupt"},
		"a sealed segment is missing":   {func(d *memory, n []string) { delete(d.names, n[1]) }, "0000000002-*.log: it is missing or cut off"},
		"a sealed segment is cut off":   {func(d *memory, n []string) { d.names[n[0]].present = d.names[n[0]].present[:9000] }, ".log: it is missing or cut off, and had entry 1"},
		"two have one number":           {func(d *memory, n []string) { d.names["0000000002-0000000000000000.log"] = d.names[n[0]] }, "it has the same segment number as"},
		"the active segment is missing": {func(d *memory, n []string) { delete(d.names, n[3]) }, "the segment that follows it is missing"},
		"it is empty":                   {func(d *memory, n []string) { d.names[n[3]].present = nil }, "the segment that follows it is missing"},
		"the next one is there without it": {
			func(d *memory, n []string) {
				delete(d.names, n[3])
				d.names["0000000005-0000000000000000.log"] = &memoryFile{dir: d}
			}, "neither it nor the segment before it",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := newMemory()
				l := open(t, dir)
				fill(t, l, 1, 1, 27, 7<<10)
				require.NoError(t, l.Close())
				names := dir.segmentNames()
				require.Len(t, names, 4)
				c.damage(dir, names)
				_, err := openStore(dir, small, quiet())
				require.ErrorAs(t, err, new(*DamagedError))
				require.ErrorContains(t, err, c.want)
			})
		})
	}
}

func TestDamagedEntryIsNotReturned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := newMemory()
		l := open(t, dir)
		fill(t, l, 1, 1, 12, 7<<10)
		names, _ := dir.list()
		dir.names[names[0]].present[blockBytes+1000] ^= 1
		_, _, err := l.IterateEntries(nil, 0, 1, 1, 1, 3, math.MaxUint64)
		require.ErrorContains(t, err, "entry 1 of shard 1 is corrupt")
		require.Len(t, read(t, l, 1, 2), 11)
		require.NoError(t, l.Close())
	})
}

// A reused segment file still contains old entries, whose bytes tenants control. Those bytes must never be parsed as valid write
// batches, so each batch starts with a random salt that is unique to its segment.
func TestOldBytesInAReusedSegmentAreNotParsedAsWriteBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := newMemory()
		l := open(t, dir)
		fill(t, l, 1, 1, 20, 7<<10)
		require.NoError(t, l.Close())
		names := dir.segmentNames()
		var salts []uint64
		for _, name := range names {
			g, ok := parseSegmentName(name)
			require.True(t, ok)
			salts = append(salts, g.salt)
		}
		// Copy valid write batches from another segment into the active segment, after its last batch.
		first, active := dir.names[names[0]], dir.names[l[0].active.name()]
		copy(active.present[l[0].tail:], first.present)
		l = open(t, dir)
		require.Len(t, read(t, l, 1, 1), 20)
		require.NoError(t, l.Close())
		slices.Sort(salts)
		require.Len(t, slices.Compact(salts), len(names))
	})
}

func TestFullDiskLosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := newMemory()
		l := open(t, dir)
		failing := func(what string, err error) {
			dir.setBefore(func(is string) error {
				if is == what {
					return err
				}
				return nil
			})
		}
		failing("open", syscall.ENOSPC)
		fill(t, l, 1, 1, 20, 7<<10) // the active segment keeps growing while the next cannot be created
		failing("write", syscall.ENOSPC)
		require.ErrorIs(t, l.SaveRaftState(update(1, raftpb.State{Term: 1}, entry(21, 1, 10)), 1), syscall.ENOSPC)
		dir.setBefore(nil)
		<-time.After(2 * retryAfter)
		fill(t, l, 1, 21, 22, 100)
		require.Equal(t, uint32(2), l[0].active.number)

		failing("sync", syscall.EIO)
		require.ErrorIs(t, l.SaveRaftState(update(1, raftpb.State{Term: 2}), 1), syscall.EIO)
		dir.setBefore(nil)
		require.ErrorIs(t, l.SaveRaftState(update(1, raftpb.State{Term: 3}), 1), syscall.EIO, "a failed sync is permanent, because a later sync may not report the loss")
		require.ErrorIs(t, l.Close(), syscall.EIO)
		l = open(t, dir.crash(rand.New(rand.NewPCG(1, 1))))
		require.Len(t, read(t, l, 1, 1), 22)
		require.NoError(t, l.Close())
	})
}

func TestShardsAreDividedAmongStoresOnDisk(t *testing.T) {
	dir := t.TempDir()
	create := func() raftio.ILogDB {
		f, err := Factory(dir, quiet())
		require.NoError(t, err)
		cfg := config.NodeHostConfig{Expert: config.ExpertConfig{LogDB: config.LogDBConfig{Shards: 2}}}
		db, err := f.Create(cfg, nil, []string{filepath.Join(dir, "host", "1")}, nil)
		require.NoError(t, err)
		return db
	}
	db := create()
	var updates []raftpb.Update
	var want []raftio.NodeInfo
	for shard := range uint64(5) {
		require.NoError(t, db.SaveBootstrapInfo(shard+1, 1, raftpb.Bootstrap{Join: true}))
		updates = append(updates, update(shard+1, raftpb.State{Term: shard + 1}, entry(1, shard+1, 10))...)
		want = append(want, raftio.GetNodeInfo(shard+1, 1))
	}
	require.NoError(t, db.SaveRaftState(updates, 1))
	require.NoError(t, db.Close())
	require.DirExists(t, filepath.Join(dir, "host", "1", "log-1"))

	db = create()
	listed, err := db.ListNodeInfo()
	require.NoError(t, err)
	require.ElementsMatch(t, want, listed)
	for _, u := range updates {
		got, _, err := db.IterateEntries(nil, 0, u.ShardID, 1, 1, 2, 0)
		require.NoError(t, err)
		require.Equal(t, u.EntriesToSave, got)
	}
	require.NoError(t, db.Close())
}

func TestLogFromAnOlderVersionStaysInDragonboatsFormat(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.MkdirAll(filepath.Join(dir, "host", "00000000000000000001", "logdb-0"), 0o700))
	f, err := Factory(dir, quiet())
	require.NoError(t, err)
	require.Nil(t, f)
}

// FuzzRecords checks that arbitrary records are either applied or rejected, and that a checkpoint reproduces the result.
func FuzzRecords(f *testing.F) {
	var b batch
	b.reset()
	id, first := replicaID{1, 1}, entry(1, 1, 10)
	b.addState(id, raftpb.State{Term: 1})
	b.addEntry(id, &first)
	b.add(kindMoved, id, []byte("entry"), 1)
	b.add(kindDropped, id, nil, 1)
	b.addPlaces(id, 7, []place{{1, 2, 3}})
	b.add(kindRemoved, id, nil)
	f.Add(b.records())
	f.Fuzz(func(t *testing.T, records []byte) {
		x := newIndex()
		if err := x.apply(records, 1, 0); err != nil {
			return
		}
		var checkpoint batch
		checkpoint.reset()
		x.checkpoint(&checkpoint)
		again := newIndex()
		require.NoError(t, again.apply(checkpoint.records(), 2, 0))
		for id, r := range x.replicas {
			require.Equal(t, r.first, again.of(id).first)
			require.True(t, slices.Equal(r.places, again.of(id).places))
		}
	})
}
