package machine_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/timestamppb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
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
