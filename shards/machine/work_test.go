package machine_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tenancy"
)

// inRound applies commands as one log entry with the given round number, and reports which commands were deferred. Once an entry
// reaches its work limit, the machine defers later commands with the same round number, to preserve their order.
func (s *shard) inRound(round uint64, commands ...*internalv1.Command) (deferred []bool) {
	s.t.Helper()
	_, encoded, err := machine.DecodeHeader(encodeEntry(s.t, 0, commands...))
	require.NoError(s.t, err)
	results, err := s.try(append(machine.AppendHeader(nil, machine.Header{Round: round}), encoded...))
	require.NoError(s.t, err)
	for _, r := range results {
		if deferred = append(deferred, r.Err != nil); r.Err != nil {
			require.ErrorIs(s.t, r.Err, machine.ErrDeferred)
		}
	}
	return deferred
}

func TestRemainingCommandsAreDeferredOnceAnEntryReachesItsWorkLimit(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.entry(0, raise(work.Level-1), grant(2, 1, time.Hour), put(1, 1, "large", strings.Repeat("v", 4<<20), ""))
	rewrite := put(1, 1, "large", "", "")
	rewrite.GetPut().IgnoreValue = true
	const fits = work.EntryUnits * work.UnitBytes / (8 << 20)
	rewrites := slices.Repeat([]*internalv1.Command{rewrite}, fits+1)
	require.NotContains(t, s.inRound(0, rewrites...), true, "older replicas defer nothing")

	s.entry(0, raise(work.Level))
	before := s.state(1).Revision
	require.Equal(t, append(make([]bool, fits), true), s.inRound(7, rewrites...))
	require.Equal(t, before+fits, s.state(1).Revision)

	s.load()
	small := put(2, 1, "small", "", "id")
	expiry := &internalv1.Command{Operation: &internalv1.Command_ExpireLeases{ExpireLeases: &internalv1.ExpireLeases{LeasesMax: 1}}}
	require.Equal(t, []bool{true, false, false}, s.inRound(7, small, keepAlive(2, 1), expiry), "after a deferral, only lease renewals and expiries of the same round are applied")
	require.Zero(t, s.state(2).Keys)
	require.Equal(t, []bool{false}, s.inRound(8, small))
	require.EqualValues(t, 1, s.state(2).Keys, "a deferred command does not use up its request ID")
}

func TestIsRenewal(t *testing.T) {
	t.Parallel()
	for command, want := range map[*internalv1.Command]bool{
		keepAlive(1, 1): true,
		callOf(t, 1, &flotillav1.ExtendMessagesRequest{Queue: "q", RequestId: "id"}): true,
		callOf(t, 1, &flotillav1.ReportProgressRequest{}):                            true,
		callOf(t, 1, &flotillav1.NackMessagesRequest{Queue: "q"}):                    false,
		put(1, 1, "k", "v", ""): false,
		revoke(1, 1):            false,
	} {
		encoded, err := shards.Encode(command)
		require.NoError(t, err)
		require.Equal(t, want, machine.IsRenewal(encoded), "%v", command)
		require.False(t, machine.IsRenewal(encoded[:len(encoded)-1]))
	}
}

func TestLeaseExpiryAlternatesBetweenNamespaces(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.entry(0, raise(work.Level), grant(2, 1, 2*time.Second), putOn(2, 1, "lock"))
	for id := range int64(100) {
		s.entry(0, grant(1, id+1, time.Second), putOn(1, id+1, fmt.Sprint(id+1)))
	}
	require.True(t, s.expire(5000, 1, 100).GetMore())
	s.load()
	require.True(t, s.expire(5000, 1, 100).GetMore())
	require.Zero(t, s.state(2).Keys, "the lease does not wait for the other namespace's earlier deadlines")

	s.entry(5000, keepAlive(1, 50))
	require.False(t, s.expire(5000, 1000, 1000).GetMore())
	require.EqualValues(t, 1, s.state(1).Keys, "a lease that is renewed while it is queued for expiry does not expire")
	require.EqualValues(t, 1, s.expire(endMS(5000, 1), 1000, 1000).GetLeases())
}

func TestExpiryOfASmallLeaseDoesNotWaitForLeasesWithManyKeys(t *testing.T) {
	t.Parallel()
	const large, keys = 3, 1500
	s := newShard(t)
	s.entry(0, raise(work.Level), grant(large+1, 1, time.Second), putOn(large+1, 1, "lock"))
	for ns := uint64(1); ns <= large; ns++ {
		commands := []*internalv1.Command{grant(ns, 1, time.Second)}
		for i := range keys {
			commands = append(commands, putOn(ns, 1, fmt.Sprint(i)))
		}
		s.entry(0, commands...)
	}
	for ns := tenancy.NamespaceID(1); ns <= large; ns++ {
		require.EqualValues(t, keys, s.state(ns).Keys)
		require.Equal(t, ns < large, s.expire(5000, 1000, 2000).GetMore())
		require.Zero(t, s.state(ns).Keys, "each command expires one large lease")
		require.Zero(t, s.state(large+1).Keys)
	}
}

func (s *shard) ready(ns tenancy.NamespaceID) uint64 {
	got, _ := s.ask(ns, &flotillav1.GetQueueRequest{Queue: "q"}).(*flotillav1.GetQueueResponse)
	return got.GetQueue().GetReady()
}

// One namespace's backlog of timers must not delay another namespace's timers or leases. No timer of the backlog may be lost if
// its processing is interrupted.
func TestTimerBacklogDoesNotDelayOtherNamespaces(t *testing.T) {
	t.Parallel()
	const now, schedules = 50 * yearMS, 1500
	const due = now + hourMS
	for name, interrupt := range map[string]func(*shard){
		"nothing": func(*shard) {},
		"restart": (*shard).load,
		"clock set back": func(s *shard) {
			before := s.ready(1)
			for s.expire(now, 1000, 1000).GetMore() {
				s.load()
			}
			require.Equal(s.t, before, s.ready(1), "no timer fires early")
		},
		"quarantine": func(s *shard) {
			batch := s.rows.NewBatch()
			require.NoError(s.t, s.machine.Quarantine(batch, &internalv1.FailedEntry{NamespaceId: 1}, encodeEntry(s.t, 0)))
			require.NoError(s.t, errors.Join(batch.Commit(), batch.Close()))
			require.False(s.t, s.expire(due+2000, 1000, 1000).GetMore())
			s.entry(due+2000, &internalv1.Command{NamespaceId: 1, Operation: &internalv1.Command_ReleaseNamespace{ReleaseNamespace: &internalv1.ReleaseNamespace{}}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShard(t)
			s.entry(now, raise(work.Level), grant(2, 1, time.Hour))
			schedule := func(ns uint64, name int, atMS int64) {
				require.NoError(t, s.entry(now, callOf(t, ns, &flotillav1.PutScheduleRequest{Schedule: &flotillav1.Schedule{
					Name: fmt.Sprint(name), When: &flotillav1.Schedule_At{At: timestamppb.New(time.UnixMilli(atMS))}, Queue: "q",
				}}))[0].Err)
			}
			for i := range schedules {
				schedule(1, i, due+int64(i%30))
			}
			schedule(2, 0, due+1000)

			require.EqualValues(t, 1, s.expire(due+2000, 1000, 1000).GetLeases())
			require.EqualValues(t, 1, s.ready(2))
			require.Less(t, s.ready(1), uint64(schedules))
			view := s.rows.NewView()
			found, err := machine.DueSchedulesOf(view, due+2000, due+2000, 100)
			require.NoError(t, errors.Join(err, view.Close()))
			require.Equal(t, []machine.DueSchedules{{Namespace: 1, Timers: 100, Runs: 100}}, found, "overdue schedules still get their tenant's limits")

			interrupt(s)
			for more := true; more; {
				more = s.expire(due+2000, 1000, 1000).GetMore()
				cost := s.machine.EntryCost()
				require.Less(t, cost.Units(), work.BackgroundUnits+3*work.SliceUnits)
			}
			require.EqualValues(t, schedules, s.ready(1))
		})
	}
}

func TestTotalSizeOfObjectsAttachedToALeaseIsLimited(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	key := func(i int) string { return fmt.Sprintf("%4096d", i) }
	s.entry(0, raise(work.Level-1), grant(1, 1, time.Hour), putOn(1, 1, key(0)), raise(work.Level))
	for i := range 2048 {
		require.NoError(t, s.entry(0, putOn(1, 1, key(1+i)))[0].Err)
	}
	s.load()
	require.NoError(t, s.entry(0, putOn(1, 0, key(0)))[0].Err)
	require.ErrorContains(t, s.entry(0, putOn(1, 1, "k"))[0].Err, "lease_bytes_max", "the key from before the upgrade was never counted")
	require.NoError(t, s.entry(0, putOn(1, 0, key(1)))[0].Err)
	require.NoError(t, s.entry(0, callOf(t, 1, &flotillav1.CampaignRequest{Name: "e", Lease: 1}))[0].Err)
	require.ErrorContains(t, s.entry(0, putOn(1, 1, "k"))[0].Err, "lease_bytes_max")
	require.NoError(t, s.entry(0, revoke(1, 1))[0].Err)
	require.EqualValues(t, 2, s.state(1).Keys)
}
