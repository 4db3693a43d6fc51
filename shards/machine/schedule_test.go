package machine_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// Messages that schedules send must respect the namespace's quotas, although no client request is involved. The test advances only
// the wall clock, which schedules use, and reloads the machine after each simulated second.
func TestScheduledMessagesRespectNamespaceQuotas(t *testing.T) {
	t.Parallel()
	const now = 50 * yearMS
	s := newShard(t)
	s.at(now, 0, raise(machine.Level))
	everySecond := func() *flotillav1.PutScheduleRequest {
		return &flotillav1.PutScheduleRequest{Schedule: &flotillav1.Schedule{
			Name: "s", When: &flotillav1.Schedule_Every{Every: durationpb.New(time.Second)}, Queue: "q",
			Body: make([]byte, 1000), Overlap: flotillav1.Overlap_OVERLAP_ALLOW,
		}}
	}

	put := func(ns uint64) *internalv1.Command { return callOf(t, ns, everySecond()) }
	few, small, free := put(1), put(2), put(3)
	few.MessagesMax, small.StoredBytesMax = 3, 4000
	together := &internalv1.Command{
		NamespaceId: 4, Epoch: 1, Level: 5, MessagesMax: 2,
		Operation: &internalv1.Command_Txn{Txn: &flotillav1.TxnRequest{Success: []*flotillav1.TxnOperation{{
			Operation: &flotillav1.TxnOperation_PutSchedule{PutSchedule: everySecond()},
		}}}},
	}

	for _, c := range []*internalv1.Command{few, small, free, together} {
		require.NoError(t, s.at(now, 0, c).Err)
	}
	next, ok := s.machine.NextExpiry()
	require.True(t, ok)
	require.EqualValues(t, 1000, next)

	for second := range uint64(8) {
		wake := &internalv1.Command{Operation: &internalv1.Command_ExpireLeases{ExpireLeases: &internalv1.ExpireLeases{LeasesMax: 100, KeysMax: 10}}}
		require.NoError(t, s.at(now+(second+1)*1000, 0, wake).Err)
		s.load()
	}

	ready := func(ns tenancy.NamespaceID) uint64 {
		got, _ := s.ask(ns, &flotillav1.GetQueueRequest{Queue: "q"}).(*flotillav1.GetQueueResponse)
		return got.GetQueue().GetReady()
	}
	require.EqualValues(t, 3, ready(1))
	require.EqualValues(t, 3, ready(2), "the messages and the schedule together would exceed 4,000 bytes")
	require.EqualValues(t, 8, ready(3))
	require.EqualValues(t, 2, ready(4), "the schedule that was created in a transaction")
}

// The leader includes the tenant's current limits in the command that fires schedules, so changed limits must apply even if the tenant
// makes no calls. That command can also postpone the schedules, which happens if the tenant is suspended.
func TestSchedulesUseTheTenantsCurrentLimits(t *testing.T) {
	t.Parallel()
	const now = 50 * yearMS
	s := newShard(t)
	s.at(now, 0, raise(machine.Level))
	put := callOf(t, 1, &flotillav1.PutScheduleRequest{Schedule: &flotillav1.Schedule{
		Name: "s", When: &flotillav1.Schedule_Every{Every: durationpb.New(time.Second)}, Queue: "q", Overlap: flotillav1.Overlap_OVERLAP_ALLOW,
	}})
	put.MessagesMax = 1
	require.NoError(t, s.at(now, 0, put).Err)
	second, sent := uint64(0), 0
	wake := func(seconds uint64, terms ...*internalv1.NamespaceTerms) (ready uint64) {
		for range seconds {
			second++
			woken := s.at(now+second*1000, 0, &internalv1.Command{Operation: &internalv1.Command_ExpireLeases{
				ExpireLeases: &internalv1.ExpireLeases{LeasesMax: 100, KeysMax: 10, Terms: terms},
			}})
			require.NoError(t, woken.Err)
			told, _ := woken.Response.(*internalv1.ExpireLeasesResponse)
			for _, one := range told.GetSent() {
				require.EqualValues(t, 1, one.GetNamespaceId())
				sent += len(one.GetBytes())
			}
			s.load()
		}
		got, _ := s.ask(1, &flotillav1.GetQueueRequest{Queue: "q"}).(*flotillav1.GetQueueResponse)
		return got.GetQueue().GetReady()
	}
	require.EqualValues(t, 1, wake(3))
	require.EqualValues(t, 4, wake(3, &internalv1.NamespaceTerms{NamespaceId: 1, MessagesMax: 10, Turns: 9, Runs: 9}), "the limit was raised")
	require.EqualValues(t, 5, wake(1), "the raised limit stays in effect")
	require.EqualValues(t, 5, wake(3, &internalv1.NamespaceTerms{NamespaceId: 1, MessagesMax: 2, Turns: 9, Runs: 9}), "the limit was lowered")
	require.EqualValues(t, 5, wake(20, &internalv1.NamespaceTerms{NamespaceId: 1, Turns: 9, LaterMs: 30_000}), "the tenant is suspended")
	require.EqualValues(t, 6, wake(11), "the schedule is checked again, and catches up on one missed run")
	require.EqualValues(t, 8, wake(2))
	require.Equal(t, 8, sent, "every sent message must be counted")

	view := s.rows.NewView()
	defer func() { require.NoError(t, view.Close()) }()
	due, err := machine.DueSchedulesOf(view, now+second*1000+999, 0, 10)
	require.NoError(t, err)
	require.Empty(t, due)
	due, err = machine.DueSchedulesOf(view, now+second*1000+1000, 0, 10)
	require.NoError(t, err)
	require.Equal(t, []machine.DueSchedules{{Namespace: 1, Timers: 1, Runs: 1}}, due)
}

// Thousands of due schedules in one namespace must not delay the two schedules of another. Schedules that exceed their
// namespace's rate limit are retried at staggered times.
func TestScheduleBacklogDoesNotDelayOtherNamespaces(t *testing.T) {
	t.Parallel()
	const now, many, dayMS = 50 * yearMS, 3000, 24 * 60 * minuteMS
	s := newShard(t)
	s.at(now, 0, raise(machine.Level))
	put := func(ns uint64, n int) {
		for i := range n {
			require.NoError(t, s.at(now, 0, callOf(t, ns, &flotillav1.PutScheduleRequest{Schedule: &flotillav1.Schedule{
				Name: fmt.Sprint(i), When: &flotillav1.Schedule_Cron{Cron: "0 0 * * *"}, Queue: "q", Overlap: flotillav1.Overlap_OVERLAP_ALLOW,
			}})).Err)
		}
	}
	put(1, many)
	put(2, 2)
	midnight := uint64(now - now%dayMS + dayMS)
	wake := func(atMS uint64, terms ...*internalv1.NamespaceTerms) (more bool) {
		woken := s.at(atMS, 0, &internalv1.Command{Operation: &internalv1.Command_ExpireLeases{
			ExpireLeases: &internalv1.ExpireLeases{LeasesMax: 1000, KeysMax: 10, Terms: terms},
		}})
		require.NoError(t, woken.Err)
		told, _ := woken.Response.(*internalv1.ExpireLeasesResponse)
		return told.GetMore()
	}
	ready := func(ns tenancy.NamespaceID) uint64 {
		got, _ := s.ask(ns, &flotillav1.GetQueueRequest{Queue: "q"}).(*flotillav1.GetQueueResponse)
		return got.GetQueue().GetReady()
	}

	view := s.rows.NewView()
	due, err := machine.DueSchedulesOf(view, midnight, 0, 1000)
	require.NoError(t, errors.Join(err, view.Close()))
	require.Equal(t, []machine.DueSchedules{{Namespace: 1, Timers: 1000, Runs: 1000}, {Namespace: 2, Timers: 2, Runs: 2}}, due)

	require.True(t, wake(midnight, &internalv1.NamespaceTerms{NamespaceId: 1, Turns: 298, Runs: 100, LaterMs: 500, ApartMs: 10},
		&internalv1.NamespaceTerms{NamespaceId: 2, Turns: 2, Runs: 2}))
	require.EqualValues(t, 100, ready(1))
	require.EqualValues(t, 2, ready(2), "these schedules do not wait for the other namespace's backlog")

	require.True(t, wake(midnight, &internalv1.NamespaceTerms{NamespaceId: 1}), "the remaining schedules have not been given a turn yet")
	require.EqualValues(t, 100, ready(1))
	for more := true; more; {
		more = wake(midnight, &internalv1.NamespaceTerms{NamespaceId: 1, Turns: 1000, Runs: 1000})
	}
	require.EqualValues(t, many-198, ready(1), "198 schedules were postponed")
	require.False(t, wake(midnight+499))
	require.EqualValues(t, many-198, ready(1))
	require.False(t, wake(midnight+600), "the next schedule is not due yet")
	require.EqualValues(t, many-198+11, ready(1), "one schedule runs every 10 ms")
	for more := true; more; {
		more = wake(midnight + 20_000)
	}
	require.EqualValues(t, many, ready(1), "no run is lost")
}

// The shard remembers the last version number of a deleted configuration document. That record must not count as stored data, or the
// namespace would never be empty again.
func TestDeletedDocumentsUseNoQuota(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.at(50*yearMS, 0, raise(machine.Level))
	publish := &flotillav1.PublishConfigRequest{Name: "app", ContentType: "text/plain", Body: []byte("x")}
	require.NoError(t, s.at(50*yearMS, 0, callOf(t, 1, publish)).Err)
	require.Positive(t, s.state(1).Keys)
	require.NoError(t, s.at(50*yearMS, 0, callOf(t, 1, &flotillav1.DeleteConfigRequest{Name: "app"})).Err)
	require.Zero(t, s.state(1).Keys)
	require.Zero(t, s.state(1).LiveBytes)
}

// After an outage, schedules must catch up gradually. No single command may send all missed messages, and one namespace must not
// wait for the backlog of another. Every missed run must be sent exactly once.
func TestMissedRunsOfSchedulesAreSpreadOverSeveralCommands(t *testing.T) {
	t.Parallel()
	const now, missed = 50 * yearMS, 100
	for name, it := range map[string]struct {
		level                 uint32
		namespaces, schedules int
		// The "first" field is the number of messages that the first command sends. firstNamespaces is the number of different namespaces
		// that those messages belong to.
		first, firstNamespaces int
	}{
		"many schedules":          {level: 11, namespaces: 2, schedules: 5, first: 200, firstNamespaces: 2},
		"many namespaces":         {level: 11, namespaces: 22, schedules: 1, first: 2000, firstNamespaces: 20},
		"as older replicas do it": {level: 9, namespaces: 2, schedules: 5, first: 1000, firstNamespaces: 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShard(t)
			s.at(now, 0, raise(it.level))
			for i := range it.namespaces * it.schedules {
				require.NoError(t, s.at(now, 0, callOf(t, uint64(1+i/it.schedules), &flotillav1.PutScheduleRequest{Schedule: &flotillav1.Schedule{
					Name: fmt.Sprint(i), When: &flotillav1.Schedule_Cron{Cron: "* * * * *"}, Queue: "q",
					Overlap: flotillav1.Overlap_OVERLAP_ALLOW, CatchUp: new(uint32(missed)),
				}})).Err)
			}

			total := 0
			for command, more := 0, true; more; command++ {
				require.Less(t, command, 10)
				woken := s.at(now+missed*minuteMS, 0, &internalv1.Command{Operation: &internalv1.Command_ExpireLeases{
					ExpireLeases: &internalv1.ExpireLeases{LeasesMax: 1000, KeysMax: 10},
				}})
				require.NoError(t, woken.Err)
				response, _ := woken.Response.(*internalv1.ExpireLeasesResponse)
				for _, sent := range response.GetSent() {
					total += len(sent.GetBytes())
				}
				if more = response.GetMore(); command == 0 {
					require.Equal(t, it.first, total)
					require.Len(t, response.GetSent(), it.firstNamespaces)
				}
			}
			require.Equal(t, it.namespaces*it.schedules*missed, total)
		})
	}
}

func TestSchedulesResumeWhenTheTimeIsSetBack(t *testing.T) {
	t.Parallel()
	const now, schedules = 50 * yearMS, 300 // too many schedules to recompute in one step
	for level, want := range map[uint32][]uint64{10: {1, 1, 1, 1, 1, 2}, 11: {1, 1, 2, 3, 3, 4}} {
		s := newShard(t)
		s.at(now, 0, raise(level))
		for i := range schedules {
			put := callOf(t, 1, &flotillav1.PutScheduleRequest{Schedule: &flotillav1.Schedule{
				Name: fmt.Sprint("s", i), When: &flotillav1.Schedule_Every{Every: durationpb.New(time.Hour)}, Queue: "q", Overlap: flotillav1.Overlap_OVERLAP_ALLOW,
			}})
			require.NoError(t, s.at(now, 0, put).Err)
		}
		wake := &internalv1.Command{Operation: &internalv1.Command_ExpireLeases{ExpireLeases: &internalv1.ExpireLeases{LeasesMax: 1000, KeysMax: 10}}}
		for i, hour := range []uint64{3, 0, 1, 2, 3, 4} {
			for range 3 {
				require.NoError(t, s.at(now+hour*hourMS, s.machine.Clock()+1, wake).Err)
				s.load()
			}
			got, _ := s.ask(1, &flotillav1.GetQueueRequest{Queue: "q"}).(*flotillav1.GetQueueResponse)
			require.Equal(t, want[i]*schedules, got.GetQueue().GetReady(), "level %d, step %d", level, i)
		}
	}
}

func TestSchedulePastItsEndTimeResumesWhenTheClockIsSetBack(t *testing.T) {
	t.Parallel()
	const now = 50 * yearMS
	hourly, end := &flotillav1.Schedule_Every{Every: durationpb.New(time.Hour)}, timestamppb.New(time.UnixMilli(now+3*hourMS+1))
	once := &flotillav1.Schedule_At{At: timestamppb.New(time.UnixMilli(now + hourMS))}
	hours := []uint64{9, 6, 0, 1, 2, 3, 4} // after the first step back, the time is still past the schedule's end
	for name, test := range map[string]struct {
		level    uint32
		schedule *flotillav1.Schedule
		sent     []uint64
	}{
		"hourly":             {12, &flotillav1.Schedule{When: hourly, EndsAt: end}, []uint64{1, 1, 1, 2, 3, 3, 3}},
		"hourly at level 11": {11, &flotillav1.Schedule{When: hourly, EndsAt: end}, []uint64{1, 1, 1, 1, 1, 1, 1}},
		"one-off that ran":   {12, &flotillav1.Schedule{When: once}, []uint64{1, 1, 1, 1, 1, 1, 1}},
		"missed one-off":     {12, &flotillav1.Schedule{When: once, CatchUp: new(uint32(0))}, []uint64{0, 0, 0, 1, 1, 1, 1}},
	} {
		s := newShard(t)
		s.at(now, 0, raise(test.level))
		test.schedule.Name, test.schedule.Queue, test.schedule.Overlap = "s", "q", flotillav1.Overlap_OVERLAP_ALLOW
		require.NoError(t, s.at(now, 0, callOf(t, 1, &flotillav1.PutScheduleRequest{Schedule: test.schedule})).Err)
		wake := &internalv1.Command{Operation: &internalv1.Command_ExpireLeases{ExpireLeases: &internalv1.ExpireLeases{LeasesMax: 1000, KeysMax: 10}}}
		var sent []uint64
		for _, hour := range hours {
			for range 3 {
				require.NoError(t, s.at(now+hour*hourMS, s.machine.Clock()+1, wake).Err)
				s.load()
			}
			got, _ := s.ask(1, &flotillav1.GetQueueRequest{Queue: "q"}).(*flotillav1.GetQueueResponse)
			sent = append(sent, got.GetQueue().GetReady())
		}
		require.Equal(t, test.sent, sent, name)
	}
}
