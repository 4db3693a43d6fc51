package raftlog

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

const modelShards = 3

// kept is a type that holds the state that a replica is expected to have saved in its log.
type kept struct {
	started  bool
	state    raftpb.State
	snapshot uint64
	first    uint64
	entries  []raftpb.Entry
}

func (k *kept) end() uint64 { return k.first + uint64(len(k.entries)) }

// model maps each shard to the expected state of its replica.
type model map[uint64]kept

// step makes a random change to the model, of a kind that Raft could make. It returns a function that makes the same change to a
// real log.
func (m model) step(random *rand.Rand) func(logs) error {
	shard := 1 + random.Uint64N(modelShards)
	k := m[shard]
	switch choice := random.IntN(100); {
	case !k.started:
		m[shard] = kept{started: true, first: 1}
		return func(l logs) error { return l.SaveBootstrapInfo(shard, 1, raftpb.Bootstrap{Join: true}) }
	case choice < 1:
		delete(m, shard)
		return func(l logs) error { return l.RemoveNodeData(shard, 1) }
	case choice < 7 && k.state.Commit > k.snapshot:
		k.snapshot = k.state.Commit
		m[shard] = k
		return func(l logs) error {
			return l.SaveSnapshots([]raftpb.Update{{ShardID: shard, ReplicaID: 1, Snapshot: raftpb.Snapshot{Index: k.snapshot}}})
		}
	// Shard 1 never calls RemoveEntriesTo, so the background cleanup has to move its entries out of old segments.
	case choice < 14 && k.snapshot >= k.first && shard > 1:
		upTo := k.first + random.Uint64N(k.snapshot-k.first+1)
		k.first, k.entries = upTo+1, k.entries[upTo+1-k.first:]
		m[shard] = k
		return func(l logs) error { return l.RemoveEntriesTo(shard, 1, upTo) }
	}

	var updates []raftpb.Update
	for other := uint64(1); other <= modelShards; other++ {
		if k := m[other]; other == shard || k.started && random.IntN(4) == 0 {
			updates = append(updates, k.update(other, random))
			m[other] = k
		}
	}
	return func(l logs) error { return l.SaveRaftState(updates, 1) }
}

func (k *kept) update(shard uint64, random *rand.Rand) raftpb.Update {
	u := raftpb.Update{ShardID: shard, ReplicaID: 1}
	from := k.end()
	switch choice := random.IntN(100); {
	case choice < 10 || k.state.Term == 0: // a new leader overwrites uncommitted entries
		k.state.Term, k.state.Vote = k.state.Term+1, random.Uint64N(3)
		from -= random.Uint64N(from - k.state.Commit)
	case choice < 12:
		k.snapshot = k.state.Commit + 1 + random.Uint64N(20)
		k.first, k.entries, k.state.Commit, from = k.snapshot+1, nil, k.snapshot, k.snapshot+1
		u.Snapshot.Index = k.snapshot
	}

	for i := range random.Uint64N(3) {
		size := random.IntN(200)
		if shard > 1 && random.IntN(2) == 0 {
			size = random.IntN(15 << 10)
		}
		u.EntriesToSave = append(u.EntriesToSave, entry(from+i, k.state.Term, size))
	}

	if len(u.EntriesToSave) > 0 {
		k.entries = slices.Concat(k.entries[:from-k.first], u.EntriesToSave)
	}
	k.state.Commit += random.Uint64N(k.end() - k.state.Commit)
	u.State = k.state
	return u
}

// modelOf reads a log's entire state, as dragonboat does at startup.
func modelOf(t *testing.T, l logs) model {
	t.Helper()
	m := model{}
	listed, err := l.ListNodeInfo()
	require.NoError(t, err)
	for _, info := range listed {
		bootstrap, err := l.GetBootstrapInfo(info.ShardID, 1)
		require.NoError(t, err)
		snapshot, err := l.GetSnapshot(info.ShardID, 1)
		require.NoError(t, err)
		k := kept{started: bootstrap.Join, snapshot: snapshot.Index, first: l[0].replica(replicaID{info.ShardID, 1}).first}
		k.entries = read(t, l, info.ShardID, k.first)
		state, err := l.ReadRaftState(info.ShardID, 1, snapshot.Index)
		if err != nil {
			require.ErrorIs(t, err, raftio.ErrNoSavedLog)
		} else if k.end()-1 > k.snapshot {
			require.LessOrEqual(t, state.FirstIndex, k.snapshot+1)
			require.Equal(t, k.end(), state.FirstIndex+state.EntryCount)
		} else {
			require.Zero(t, state.EntryCount)
		}
		k.state = state.State
		m[info.ShardID] = k
	}
	return m
}

// same reports whether two models are equal. It compares their commit indexes only if the "commits" argument is true.
func (m model) same(other model, commits bool) bool {
	return maps.EqualFunc(m, other, func(a, b kept) bool {
		if !commits {
			a.state.Commit = b.state.Commit
		}
		return a.started == b.started && a.state == b.state && a.snapshot == b.snapshot && a.first == b.first &&
			slices.EqualFunc(a.entries, b.entries, func(a, b raftpb.Entry) bool { return reflect.DeepEqual(a, b) })
	})
}

// TestCrashesLoseNothingThatWasSaved makes random calls to a log, and simulates a crash just before a random file operation. That
// operation may belong to one of the calls, to the background cleanup (the tidier type), or to startup. A crash either kills the process
// or cuts the power. After a power cut, a random subset of the unsynced sectors survives.
//
// The reopened log must not be reported as damaged. It must contain everything that was saved by the calls that completed, and all or
// nothing of the interrupted call. The test then continues with that log.
func TestCrashesLoseNothingThatWasSaved(t *testing.T) {
	for seed := range uint64(8) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				random := rand.New(rand.NewPCG(seed, 0))
				dir, saved := newMemory(), model{}
				var segments uint32
				for range 40 {
					dir, saved, segments = runUntilCrash(t, random, dir, saved)
				}
				require.Greater(t, segments, uint32(20), "the test must rotate through many segments")
			})
		})
	}
}

// runUntilCrash makes random calls until a crash. It returns the directory after the crash, and the state recovered from it.
func runUntilCrash(t *testing.T, random *rand.Rand, dir *memory, saved model) (_ *memory, _ model, segments uint32) {
	t.Helper()
	var crashed *memory
	left, power := random.IntN(150), random.IntN(3) > 0
	if random.IntN(4) == 0 {
		left %= 12 // choose an early operation, so that the crash happens during startup
	}
	var losses *rand.Rand
	if power {
		losses = rand.New(rand.NewPCG(random.Uint64(), 0))
	}
	dir.setBefore(func(string) error {
		if left--; left == -1 {
			crashed = dir.afterCrash(losses)
		}
		return nil
	})
	l := open(t, dir)
	synctest.Wait()
	before := saved
	for crashed == nil {
		before, saved = saved, maps.Clone(saved)
		require.NoError(t, saved.step(random)(l))
		if dir.mu.Lock(); crashed == nil {
			before = saved // the call returned before the crash
		}
		dir.mu.Unlock()
		if random.IntN(8) == 0 {
			<-time.After(lengthSyncDelay)
		}
		synctest.Wait()
	}
	require.True(t, saved.same(modelOf(t, l), true))
	require.NoError(t, l.Close())

	l = open(t, crashed.crash(nil))
	found := modelOf(t, l)
	require.NoError(t, l.Close())
	require.True(t, found.same(before, !power) || found.same(saved, !power))
	for shard, k := range found {
		require.LessOrEqual(t, k.state.Commit, max(before[shard].state.Commit, saved[shard].state.Commit))
		require.GreaterOrEqual(t, k.state.Commit, k.first-1)
	}
	if !power { // the recovered state must survive a power failure once a startup has completed
		dir := crashed
		require.NoError(t, open(t, dir).Close())
		l = open(t, dir.crash(random))
		require.True(t, found.same(modelOf(t, l), true))
		require.NoError(t, l.Close())
	}
	return crashed, found, l[0].active.number
}
