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
	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tenancy"
)

// In these tests, the noisy tenant has the namespaces up to noisyNamespaces, and its neighbor has the next.
const noisyNamespaces, neighbor = 100, noisyNamespaces + 1

// ofTenants marks commands with the tenants of their namespaces.
func ofTenants(commands ...*internalv1.Command) []*internalv1.Command {
	for _, c := range commands {
		if c.Tenant = uint64(machine.TenantKeyOf("noisy")); c.GetNamespaceId() == neighbor {
			c.Tenant = uint64(machine.TenantKeyOf("neighbor"))
		}
	}
	return commands
}

func TestTimersTakeTurnsByTenant(t *testing.T) {
	t.Parallel()
	const now = 50 * yearMS
	const due = now + hourMS
	s := levelled(t)
	delay := func(ns uint64, count int, atMS int64) {
		send := &flotillav1.SendMessagesRequest{Queue: "q"}
		for range count {
			send.Messages = append(send.Messages, &flotillav1.NewMessage{At: timestamppb.New(time.UnixMilli(atMS))})
		}
		require.NoError(t, s.entry(now, ofTenants(callOf(t, ns, send))...)[0].Err)
	}
	for ns := range uint64(noisyNamespaces) {
		delay(ns+1, 300, due)
	}
	delay(neighbor, 1000, due+200)
	require.NoError(t, s.entry(now, ofTenants(callOf(t, neighbor, &flotillav1.PutScheduleRequest{Schedule: &flotillav1.Schedule{
		Name: "s", When: &flotillav1.Schedule_At{At: timestamppb.New(time.UnixMilli(due + 201))}, Queue: "scheduled",
	}}))...)[0].Err)

	s.expire(due+300, 1000, 1000)
	view := s.rows.NewView()
	found, err := machine.DueSchedulesOf(view, due+300, due+300, 2)
	require.NoError(t, errors.Join(err, view.Close()))
	require.Equal(t, []machine.DueSchedules{{Namespace: neighbor, Timers: 1, Runs: 1}}, found, "the leader finds the schedules of the next turns")

	commands := 1
	for ; s.ready(neighbor) < 1000; commands++ {
		s.expire(due+300, 1000, 1000)
		s.load()
	}
	require.Less(t, commands, 8, "the neighbor gets half of the turns")
	for range noisyNamespaces / 3 {
		s.expire(due+300, 1000, 1000)
	}
	for ns := range tenancy.NamespaceID(noisyNamespaces) {
		require.NotZero(t, s.ready(ns+1), "each of a tenant's namespaces gets a turn")
	}
	s.fireTimers(due + 300)
	require.EqualValues(t, 300, s.ready(noisyNamespaces))
}

func TestLeasesExpireInTurnsByTenant(t *testing.T) {
	t.Parallel()
	const keys = 20 // too many to expire out of turn
	s := levelled(t)
	for ns := uint64(1); ns <= neighbor; ns++ {
		for lease := int64(1); lease <= 2; lease++ {
			commands := []*internalv1.Command{grant(ns, lease, time.Second)}
			for i := range keys {
				commands = append(commands, putOn(ns, lease, fmt.Sprint(lease, "/", i)))
			}
			s.entry(1, ofTenants(commands...)...)
		}
	}
	expireOne := func() {
		require.EqualValues(t, 1, s.expire(5000, 1000, keys).GetLeases())
		s.load()
	}
	for range 4 {
		expireOne()
	}
	require.Zero(t, s.state(neighbor).Keys)
	for range noisyNamespaces - 2 {
		expireOne()
	}
	for ns := range tenancy.NamespaceID(noisyNamespaces) {
		require.EqualValues(t, keys, s.state(ns+1).Keys, "each of a tenant's namespaces has had one turn")
	}
}

func TestResponsesAreEvictedByTenant(t *testing.T) {
	t.Parallel()
	s := smallShard(t, 200)
	s.entry(1000, put(neighbor, 1, "k", "v", "before its tenant is known"))
	for i := range 50 {
		s.entry(1000, ofTenants(put(neighbor, 1, "k", "v", fmt.Sprint(i)))...)
	}
	for round := range 10 {
		var commands []*internalv1.Command
		for ns := range uint64(noisyNamespaces) {
			commands = append(commands, put(ns+1, 1, "k", "v", fmt.Sprint(round)))
		}
		s.entry(2000, ofTenants(commands...)...)
		index := s.machine.AnswersIndex()
		s.load()
		require.Equal(t, index, s.machine.AnswersIndex())
	}
	require.Len(t, s.machine.KeptAnswers()[neighbor], 51)
}

// spreadBacklog gives the noisy tenant timers of all kinds at many different times in the three seconds after startMS.
func (s *shard) spreadBacklog(nowMS, startMS uint64) {
	s.t.Helper()
	for ns := range uint64(noisyNamespaces) {
		var commands []*internalv1.Command
		for i := range uint64(30) {
			atMS := startMS + 100*i + ns
			commands = append(commands, delayedBy(s.t, ns+1, fmt.Sprint("delay", i), atMS-nowMS), scheduledAt(s.t, ns+1, fmt.Sprint("at", i), atMS))
		}
		commands = append(commands, expiringAfter(ns+1, startMS-nowMS))
		for _, result := range s.entry(nowMS, ofTenants(commands...)...) {
			require.NoError(s.t, result.Err)
		}
	}
}

func delayedBy(t *testing.T, ns uint64, queue string, delayMS uint64) *internalv1.Command {
	t.Helper()
	message := &flotillav1.NewMessage{Delay: durationpb.New(time.Duration(delayMS) * time.Millisecond)}
	return callOf(t, ns, &flotillav1.SendMessagesRequest{Queue: queue, Messages: []*flotillav1.NewMessage{message}})
}

func scheduledAt(t *testing.T, ns uint64, name string, atMS uint64) *internalv1.Command {
	t.Helper()
	return callOf(t, ns, &flotillav1.PutScheduleRequest{Schedule: &flotillav1.Schedule{
		Name: name, When: &flotillav1.Schedule_At{At: timestamppb.New(time.UnixMilli(int64(atMS)))}, Queue: "q",
	}})
}

func expiringAfter(ns, ttlMS uint64) *internalv1.Command {
	return &internalv1.Command{NamespaceId: ns, Epoch: 1, Level: machine.LevelServing, Operation: &internalv1.Command_Put{Put: &flotillav1.PutRequest{
		Key: []byte("ttl"), Ttl: durationpb.New(time.Duration(ttlMS) * time.Millisecond),
	}}}
}

func TestTimersAtManyTimesDoNotDelayAnotherTenant(t *testing.T) {
	t.Parallel()
	const now = 50 * yearMS
	const start, later = now + hourMS, hourMS + 4000
	hasMessage := func(s *shard) bool { return s.ready(neighbor) == 1 }
	hasNoKeys := func(s *shard) bool { return s.state(neighbor).Keys == 0 }
	for name, c := range map[string]struct {
		level   uint32
		set     []*internalv1.Command
		fired   func(*shard) bool
		entries int
	}{
		"message": {machine.Level, []*internalv1.Command{delayedBy(t, neighbor, "q", later)}, hasMessage, 1},
		"key":     {machine.Level, []*internalv1.Command{expiringAfter(neighbor, later)}, hasNoKeys, 1},
		"lease":   {machine.Level, []*internalv1.Command{grant(neighbor, 1, later*time.Millisecond), putOn(neighbor, 1, "k")}, hasNoKeys, 1},
		// The first entry finds the schedule, and the second has its tenant's limits.
		"schedule":                        {machine.Level, []*internalv1.Command{scheduledAt(t, neighbor, "s", now+later)}, hasMessage, 2},
		"message from before the upgrade": {machine.LevelTenants - 1, []*internalv1.Command{delayedBy(t, neighbor, "q", later)}, hasMessage, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShard(t)
			s.entry(1, raise(c.level))
			s.spreadBacklog(now, start)
			for _, result := range s.entry(now, ofTenants(c.set...)...) {
				require.NoError(t, result.Err)
			}
			s.entry(now, raise(machine.Level))
			for ns := range uint64(noisyNamespaces) { // a namespace from before the upgrade learns its tenant
				s.entry(now, ofTenants(put(ns+1, 1, "k", "v", ""))...)
			}
			s.fireTimers(now)
			s.load()

			s.expire(start+3000, 1000, 1000)
			require.False(t, c.fired(s))
			for range c.entries {
				require.True(t, s.expire(now+later+1000, 1000, 1000).GetMore())
				cost := s.machine.EntryCost()
				require.Less(t, cost.Units(), 3*work.BackgroundUnits)
			}
			require.True(t, c.fired(s))
		})
	}
}

func TestTimerIndexIsEmptyWithoutTimers(t *testing.T) {
	t.Parallel()
	const now = 50 * yearMS
	s := levelled(t)
	s.entry(now, ofTenants(scheduledAt(t, 1, "fired", now+1000), scheduledAt(t, 1, "canceled", now+yearMS), delayedBy(t, 2, "q", 1000))...)
	s.entry(now, callOf(t, 1, &flotillav1.DeleteScheduleRequest{Name: "canceled"}))
	rows := func(table machine.Table) (count int) {
		view := s.rows.NewView()
		it := view.Rows(table, 0, nil, nil)
		for it.Next() {
			count++
		}
		require.NoError(t, errors.Join(it.Close(), view.Close()))
		return count
	}
	require.Positive(t, rows(machine.TableTimerIndex))
	require.Equal(t, rows(machine.TableTimers), rows(machine.TableTimerIndex))
	s.fireTimers(now + 2000)
	s.fireTimers(now + yearMS/2)
	require.Zero(t, rows(machine.TableTimerIndex))
}

func TestHistoryIsPurgedInTurnsByTenant(t *testing.T) {
	t.Parallel()
	s := levelled(t)
	for ns := uint64(1); ns <= neighbor; ns++ {
		var last uint64
		for range 25 {
			last = revision(t, s.entry(1, ofTenants(put(ns, 1, "k", "v", ""))...)[0])
		}
		compact := compactTo(last)
		compact.NamespaceId = ns
		require.NoError(t, s.entry(1, compact)[0].Err)
	}
	var after uint64
	served := make(map[uint64]int)
	for range 6 {
		purge := &internalv1.PurgeSlice{EventsMax: 5, AfterNamespaceId: after}
		response, _ := s.entry(1, &internalv1.Command{Operation: &internalv1.Command_PurgeSlice{PurgeSlice: purge}})[0].Response.(*internalv1.PurgeSliceResponse)
		after = response.GetLastNamespaceId()
		served[after]++
		s.expire(1, 1000, 1000)
		s.load()
	}
	require.Equal(t, map[uint64]int{1: 1, 2: 1, 3: 1, neighbor: 3}, served)
}
