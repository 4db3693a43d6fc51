package machine_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
)

// quarantine simulates recovery from a log entry that could not be applied. It quarantines the test namespace, and then applies that
// entry, which consists of the given commands.
func (s *shard) quarantine(timeMS uint64, operation string, commands ...*internalv1.Command) []machine.Result {
	s.t.Helper()
	batch, entry := s.rows.NewBatch(), encodeEntry(s.t, timeMS, commands...)
	s.index++
	require.NoError(s.t, s.machine.Quarantine(batch, &internalv1.FailedEntry{Index: s.index, NamespaceId: moving, Operation: operation}, entry))
	results, err := s.machine.Apply(batch, s.index, entry, nil)
	require.NoError(s.t, err)
	_, err = s.machine.Finish(batch, nil)
	require.NoError(s.t, errors.Join(err, batch.Commit(), batch.Close()))
	return results
}

func releaseCommand() *internalv1.Command {
	return &internalv1.Command{NamespaceId: moving, Operation: &internalv1.Command_ReleaseNamespace{ReleaseNamespace: &internalv1.ReleaseNamespace{}}}
}

func TestQuarantineSkipsOnlyTheCommandsOfItsNamespace(t *testing.T) {
	t.Parallel()
	s := levelled(t)
	results := s.quarantine(1000, "Put", put(moving+1, 1, "first", "", ""), put(moving, 1, "poison", "", ""), put(moving+1, 1, "last", "", ""))
	require.ErrorIs(t, results[1].Err, machine.ErrQuarantined)
	require.Equal(t, revision(t, results[0])+1, revision(t, results[2]))
	require.ErrorIs(t, s.entry(1001, put(moving, 1, "later", "", ""))[0].Err, machine.ErrQuarantined)
	view := s.rows.NewView()
	saved, err := machine.QuarantinedEntry(view, moving)
	require.NoError(t, errors.Join(err, view.Close()))
	require.Contains(t, string(saved), "poison")
	require.NotContains(t, string(saved), "first")
}

func TestQuarantinePausesLeasesAndTimers(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]*internalv1.Command{"released": releaseCommand(), "deleted": drop(moving, 2, 100)} {
		running, restarted := levelled(t), levelled(t)
		for _, s := range []*shard{running, restarted} {
			expire := func(atMS uint64) uint64 {
				if s == restarted {
					s.load()
				}
				return s.expire(atMS, 10, 10).GetLeases()
			}
			delayed := []*flotillav1.NewMessage{{Delay: durationpb.New(time.Second)}}
			s.entry(1000, grant(moving, 5, 10*time.Second), grant(moving+1, 5, 10*time.Second), callOf(t, moving, &flotillav1.SendMessagesRequest{Queue: "q", Messages: delayed}))
			timers := timerRows(t, s)
			s.quarantine(1000, "Put", put(moving, 1, "poison", "", ""))
			require.EqualValues(t, 1, expire(60_000), name)
			require.Equal(t, timers, timerRows(t, s), name)

			require.NoError(t, s.entry(60_000, end)[0].Err)
			require.Empty(t, s.machine.Quarantines(), name)
			require.Zero(t, expire(69_000), name)
			require.Less(t, timerRows(t, s), timers, name)
			require.Equal(t, name == "released", expire(71_000) == 1, name)
		}
		require.Equal(t, running.hash(), restarted.hash(), name)
	}
}

func TestNamespaceDeletionIsRejectedUntilTheQuarantineIsLifted(t *testing.T) {
	t.Parallel()
	s := levelled(t)
	s.quarantine(1000, "DropNamespaceSlice", drop(moving, 2, 100))
	results := s.entry(1001, drop(moving, 2, 100), releaseCommand(), drop(moving, 2, 100))
	require.ErrorIs(t, results[0].Err, machine.ErrQuarantined)
	require.NoError(t, results[2].Err)
}
