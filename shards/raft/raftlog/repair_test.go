package raftlog

import (
	"math/rand/v2"
	"testing"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

const appliedInSample = 8

var (
	sampleState   = raftpb.State{Term: 3, Vote: 1, Commit: 9}
	sampleMembers = raftpb.Membership{
		ConfigChangeId: 5, Addresses: map[uint64]string{1: "a"}, Removed: map[uint64]bool{2: true},
	}
)

// sampleLog returns a closed log that contains each kind of entry. It also returns the name of the file that holds the entries,
// and the location of each entry.
func sampleLog(t *testing.T, sealed bool) (dir *memory, file string, places []place) {
	t.Helper()
	change := func(index uint64, c raftpb.ConfigChange) raftpb.Entry {
		return raftpb.Entry{Index: index, Term: 1, Type: raftpb.ConfigChangeEntry, Cmd: raftpb.MustMarshal(&c)}
	}
	dir = newMemory()
	l := open(t, dir)
	require.NoError(t, l.SaveRaftState(update(1, sampleState,
		change(1, raftpb.ConfigChange{Type: raftpb.AddNode, ReplicaID: 1, Address: "a", Initialize: true}),
		change(2, raftpb.ConfigChange{Type: raftpb.AddNonVoting, ReplicaID: 2, Address: "b", ConfigChangeId: 1}),
		change(3, raftpb.ConfigChange{Type: raftpb.AddNonVoting, ReplicaID: 3, Address: "late", ConfigChangeId: 1}),
		entry(4, 1, raftEntryBytesMax),
		change(5, raftpb.ConfigChange{Type: raftpb.RemoveNode, ReplicaID: 2, ConfigChangeId: 2}),
		raftpb.Entry{Index: 6, Term: 2},
		raftpb.Entry{Index: 7, Term: 2, Type: raftpb.EncodedEntry, ClientID: 1, Cmd: []byte("small")},
		entry(8, 2, 10), entry(9, 3, 10),
	), 1))
	s := l[0]
	file, places = s.active.name(), s.replica(replicaID{1, 1}).places
	s.stopTidier() // the background cleanup would otherwise move the entries
	if sealed {
		require.NoError(t, s.prepareNext(2))
		require.NoError(t, s.rotate())
	}
	require.NoError(t, s.closeFiles())
	return dir, file, places
}

// damagedCopy changes a byte in a copy of a log, and plans the repair.
func damagedCopy(dir *memory, file string, at uint32, mask byte) (*memory, *Repair) {
	dir = dir.powerLoss()
	dir.names[file].present[at] ^= mask
	dir.names[file].synced[at] ^= mask
	return dir, planRepair(dir)
}

func planRepair(dir *memory) *Repair {
	s := newStore(dir, small, quiet())
	found, _ := s.scan()
	return (&Reader{logs: logs{s}, complete: found.complete}).PlanRepair(func(_, _ uint64) uint64 { return appliedInSample })
}

func requireRepaired(t *testing.T, dir *memory, repair *Repair) {
	t.Helper()
	require.NotNil(t, repair)
	require.NoError(t, repair.run(newStore(dir, small, quiet())))
	l := open(t, dir.powerLoss())
	snapshot, err := l.GetSnapshot(1, 1)
	require.NoError(t, err)
	require.Equal(t, []uint64{appliedInSample, 2}, []uint64{snapshot.Index, snapshot.Term})
	require.Equal(t, sampleMembers, snapshot.Membership)
	require.Equal(t, sampleState, l[0].replica(replicaID{1, 1}).state)
	require.Equal(t, []raftpb.Entry{entry(9, 3, 10)}, read(t, l, 1, 9))
	require.NoError(t, l.Close())
}

func TestOnlyAppliedEntriesAreRepaired(t *testing.T) {
	t.Parallel()
	for _, sealed := range []bool{false, true} {
		intact, file, places := sampleLog(t, sealed)
		at := uint32(blockBytes)
		for i, p := range places {
			for ; at < p.offset+p.size; at++ {
				switch dir, repair := damagedCopy(intact, file, at, 1<<(at%8)); {
				case at >= p.offset && i < appliedInSample:
					requireRepaired(t, dir, repair)
				case at >= p.offset || !sealed:
					// The damage cannot be repaired, because it is in an unapplied entry, in the Raft vote or in the record framing.
					require.Nil(t, repair, "byte %d", at)
				}
			}
			dir, repair := damagedCopy(intact, file, at-2, 0xff)
			if index := i + 1; index == 4 || index == 7 || index == 8 {
				requireRepaired(t, dir, repair)
			} else {
				require.Nil(t, repair, "entry %d is not an applied command, and has more than one flipped bit", index)
			}
		}
	}
}

func TestRepairCanBeInterrupted(t *testing.T) {
	t.Parallel()
	intact, file, places := sampleLog(t, false)
	dir, repair := damagedCopy(intact, file, places[3].offset+20, 1)
	var images []*memory
	random := rand.New(rand.NewPCG(1, 1))
	dir.setBefore(func(string) error {
		images = append(images, dir.afterCrash(nil), dir.afterCrash(random), dir.afterCrash(random))
		return nil
	})
	requireRepaired(t, dir, repair)
	for _, image := range images {
		requireRepaired(t, image, planRepair(image))
	}
}

func TestTermsAreKeptInMemory(t *testing.T) {
	t.Parallel()
	dir, _, _ := sampleLog(t, false)
	l := open(t, dir)
	require.NoError(t, l.SaveRaftState(update(1, raftpb.State{Term: 4}, entry(8, 4, 1), entry(9, 4, 1)), 1))
	for i, term := range []uint64{1, 1, 1, 1, 1, 2, 2, 4, 4} {
		require.Equal(t, term, Term(l, 1, 1, uint64(i+1)))
	}
	require.NoError(t, l.Close())
}
