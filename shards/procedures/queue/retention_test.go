package queue_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

const retention = 100 * time.Second

func withRetention(t *testing.T, fifo bool) *namespace {
	t.Helper()
	return newTracked(t, &flotillav1.QueueSettings{Retention: durationpb.New(retention), Fifo: fifo})
}

// requireExpiresIn requires that the queue's only message expires after exactly the given time.
func (n *namespace) requireExpiresIn(left time.Duration) {
	n.t.Helper()
	n.pass(left - time.Millisecond)
	require.Equal(n.t, "1 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
	n.pass(time.Millisecond)
	require.Equal(n.t, "0 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
}

// passInSteps lets timers fire at the times for which they were set, if those are multiples of ten seconds.
func (n *namespace) passInSteps(d time.Duration) {
	for range d / (10 * time.Second) {
		n.pass(10 * time.Second)
	}
}

func TestPausedTimeDoesNotCountTowardRetention(t *testing.T) {
	t.Parallel()
	send := func(n *namespace) { n.send(of("g", "a")...) }
	sendDelayed := func(delay time.Duration) func(*namespace) {
		return func(n *namespace) { n.send(&flotillav1.NewMessage{Group: "g", Delay: durationpb.New(delay)}) }
	}
	var held []*flotillav1.Message
	receive := func(n *namespace) { send(n); held = n.receive("q", 1) }
	nothing := func(*namespace) {}
	// Each pause begins 20 s after `before`, and lasts 300 s.
	for name, c := range map[string]struct {
		before, during func(*namespace)
		left           time.Duration
	}{
		"ready":                   {send, nothing, 80 * time.Second},
		"sent during the pause":   {nothing, send, retention},
		"timed out":               {receive, nothing, 80 * time.Second},
		"nacked":                  {receive, func(n *namespace) { n.nack(0, false, held...) }, 80 * time.Second},
		"nacked with a delay":     {receive, func(n *namespace) { n.nack(200*time.Second, false, held...) }, 80 * time.Second},
		"retried as it ends":      {receive, func(n *namespace) { n.nack(300*time.Second, false, held...) }, 80 * time.Second},
		"retried during it":       {func(n *namespace) { receive(n); n.nack(200*time.Second, false, held...) }, nothing, 80 * time.Second},
		"due during the pause":    {sendDelayed(50 * time.Second), nothing, retention},
		"due after the pause":     {sendDelayed(330 * time.Second), nothing, retention + 10*time.Second},
		"replaced during a pause": {func(n *namespace) { n.send(replacing()) }, func(n *namespace) { n.send(replacing()) }, retention},
	} {
		for kind, group := range bothPauses() {
			t.Run(name+"/"+kind, func(t *testing.T) {
				n := withRetention(t, false)
				c.before(n)
				n.pass(20 * time.Second)
				n.pause(group)
				c.during(n)
				n.passInSteps(300 * time.Second)
				n.unpause(group)
				n.pass(10 * time.Second)
				n.requireExpiresIn(c.left - 10*time.Second)
				n.requireNothingLeft()
			})
		}
	}
}

func replacing() *flotillav1.NewMessage {
	return &flotillav1.NewMessage{Group: "g", UniqueKey: "k", UniqueUntil: flotillav1.UniqueUntil_UNIQUE_UNTIL_BEGUN, Replace: true}
}

func TestOverlappingPausesCountOnce(t *testing.T) {
	t.Parallel()
	group := new("g")
	for _, order := range [][4]*string{{nil, group, nil, group}, {nil, group, group, nil}, {group, nil, nil, group}, {group, nil, group, nil}} {
		n := withRetention(t, false)
		n.send(of("g", "a")...)
		for range 2 {
			n.pass(10 * time.Second)
			n.pause(order[0])
			n.pass(time.Hour)
			n.pause(order[1])
			n.pass(time.Hour)
			n.unpause(order[2])
			n.pass(time.Hour)
			require.Empty(t, n.Timers, "no timer fires again and again")
			n.unpause(order[3])
		}
		// The lane is deleted during this delay, and the message must not lose its paused time with it.
		n.nack(30*time.Second, false, n.receive("q", 1)...)
		n.requireExpiresIn(80 * time.Second)
	}
}

func TestPauseOfAGroupDoesNotKeepOtherMessages(t *testing.T) {
	t.Parallel()
	n := withRetention(t, false)
	n.pause(new("g"))
	n.send(text("other")...)
	n.requireExpiresIn(retention)

	ids := n.send(of("g", "canceled", "kept")...)
	n.pass(time.Hour)
	require.NoError(t, n.cancel(ids[0].GetId()))
	n.unpause(new("g"))
	require.Equal(t, "kept", bodies(n.receive("q", 9)))
}

func TestSnoozeUsesNeitherRetentionNorAnAttempt(t *testing.T) {
	t.Parallel()
	for _, fifo := range []bool{false, true} {
		n := withRetention(t, fifo)
		id := n.send(text("a")...)[0].GetId()
		for _, reason := range []string{"", "rate limited"} {
			n.pass(10 * time.Second)
			do[*flotillav1.NackMessagesResponse](n, &flotillav1.NackMessagesRequest{
				Queue: "q", Receipts: receipts(n.receive("q", 1)...), Untried: true, Delay: durationpb.New(time.Hour), Reason: reason,
			})
			n.pass(time.Hour)
		}
		require.Zero(t, n.job(id).GetAttempts())
		require.Empty(t, n.job(id).GetFailures())
		n.requireExpiresIn(80 * time.Second)
	}
}
