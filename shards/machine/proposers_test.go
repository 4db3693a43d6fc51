package machine_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
)

func (s *shard) proposerAt(index uint64) uint64 {
	s.t.Helper()
	view := s.rows.NewView()
	defer func() { require.NoError(s.t, view.Close()) }()
	proposer, err := machine.ProposerAt(view, index)
	require.NoError(s.t, err)
	return proposer
}

func raiseTo(level uint32) *internalv1.Command {
	return &internalv1.Command{Operation: &internalv1.Command_RaiseLevel{RaiseLevel: &internalv1.RaiseLevel{Level: level}}}
}

// From feature level 10 on, the shard records which proposer wrote each log entry. The helper s.entry uses its first argument as
// both the timestamp and the proposer ID.
func TestRecordingTheProposerOfEachEntryRequiresFeatureLevel10(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.entry(1, raiseTo(9))
	s.entry(2, put(1, 1, "k", "v", ""))
	require.Zero(t, s.proposerAt(2), "replicas of the previous version would diverge")
	s.entry(2, raiseTo(machine.Level))
	for _, proposer := range []uint64{2, 2, 3} {
		s.entry(proposer, put(1, 1, "k", "v", ""))
	}
	s.index++ // skip an index, as a new leader's empty entry does
	s.entry(4, put(1, 1, "k", "v", ""))
	s.load()
	s.entry(4, put(1, 1, "k", "v", ""))
	for index, want := range []uint64{0, 0, 0, 0, 2, 2, 3, 4, 4, 4, 0} {
		require.Equal(t, want, s.proposerAt(uint64(index)), "entry %d", index)
	}
}

func TestOldestProposerRecordsAreDeleted(t *testing.T) {
	t.Parallel()
	const remembered, forgotten = 4096, 10
	s := newShard(t)
	s.entry(1, raiseTo(machine.Level))
	for s.index < 1+forgotten+remembered+1 {
		s.entry(s.index+1, put(1, 1, "k", "v", ""))
	}
	require.Zero(t, s.proposerAt(1+forgotten))
	require.EqualValues(t, 2+forgotten, s.proposerAt(2+forgotten))
	require.Equal(t, s.index, s.proposerAt(s.index))

	view := s.rows.NewView()
	rows, count := view.Rows(machine.TableProposers, 0, nil, nil), 0
	for rows.Next() {
		count++
	}
	require.NoError(t, rows.Close())
	require.NoError(t, view.Close())
	require.Equal(t, remembered, count)
}
