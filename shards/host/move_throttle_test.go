package host

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/fair"
	"github.com/flotillakv/flotilla/shards/raft/replica"
	"github.com/flotillakv/flotilla/tenancy"
)

// simulatedMove simulates a namespace move during which clients attempt 1,000 writes per second. Each write changes one row.
type simulatedMove struct {
	throttle moveThrottle
	progress copyProgress
	now      time.Time
}

// run simulates a minute, and returns the number of writes in its last second. The "copied" argument is the copy rate, and "unthrottled"
// is the rate of writes that bypass the throttle. Both are in rows per second.
func (m *simulatedMove) run(copied, unthrottled int64) (writes int64) {
	for range 60 {
		writes = 0
		for range 1000 {
			m.now = m.now.Add(time.Millisecond)
			if _, ok := m.throttle.admit(1, m.now); ok {
				writes++
			}
		}
		m.progress.copied[m.progress.pass] += copied
		m.progress.written[m.progress.pass] += writes + unthrottled
		m.throttle.observe(m.progress, int(copied), false, m.now)
	}
	return writes
}

func TestWriteThrottleAdaptsToTheCopySpeedOfANamespaceMove(t *testing.T) {
	t.Parallel()
	for pass := range passCount {
		m := simulatedMove{progress: copyProgress{pass: pass}}
		require.EqualValues(t, 1000, m.run(1600, 0), "a fast copy in pass %d", pass)
		require.InDelta(t, 250, m.run(500, 0), 2, "a slow copy in pass %d", pass)
		require.EqualValues(t, 1000, m.run(5000, 0), "a copy that has recovered in pass %d", pass)
	}
}

func TestThrottlingDuringANamespaceMoveIsSuspendedIfItDoesNotHelp(t *testing.T) {
	t.Parallel()
	m := simulatedMove{progress: copyProgress{pass: passChanges}}
	require.EqualValues(t, 1000, m.run(500, 600))
	m.now = m.now.Add(throttleSuspension)
	require.Less(t, m.run(500, 0), int64(500))
}

// The copying of a namespace to another shard can stall briefly, for example while the target shard elects a leader. One such stall does
// not mean that throttling writes is useless.
func TestThrottlingDuringANamespaceMoveContinuesAfterOneStall(t *testing.T) {
	t.Parallel()
	for _, stall := range []time.Duration{throttleWindow, throttleExpiry + 2*time.Second} {
		m := simulatedMove{progress: copyProgress{pass: passEvents}}
		require.InDelta(t, 1000>>halvingsMax, m.run(60, 0), 2)
		for range stall.Milliseconds() {
			m.now = m.now.Add(time.Millisecond)
			if _, ok := m.throttle.admit(1, m.now); ok {
				m.progress.written[passEvents]++
			}
		}
		require.InDelta(t, 1000>>halvingsMax, m.run(60, 0), 2, "after a stall of %v", stall)
	}
}

func TestOnlyWritesToTheNamespaceBeingMovedAreThrottled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := newWriteQueue(2, fair.Config{}, func() bool { return false }, nil)
		q.moves[7] = &moveThrottle{lastPart: time.Now(), interval: 100 * time.Millisecond, halvings: 1}
		sendHundred := func(tenant tenancy.TenantID, command *internalv1.Command) time.Duration {
			encoded, err := proto.Marshal(command)
			require.NoError(t, err)
			began := time.Now()
			for range 100 {
				require.NoError(t, q.push(&shards.Call{Tenant: tenant, Command: encoded}))
				calls, _ := q.take(nil, 1)
				q.finish(calls, nil, replica.Effort{})
			}
			return time.Since(began)
		}
		require.Zero(t, sendHundred("a", &internalv1.Command{NamespaceId: 8}), "another namespace")
		require.Zero(t, sendHundred(tenancy.SystemTenant, &internalv1.Command{NamespaceId: 7}), "the platform")
		require.Zero(t, sendHundred("a", &internalv1.Command{NamespaceId: 7, Operation: &internalv1.Command_KeepAlive{}}), "renewals")

		// At the throttled rate, these writes would take 20 s. The throttle expires first, because the move exports no more data, as if
		// it had been canceled.
		require.InDelta(t, throttleExpiry, sendHundred("a", &internalv1.Command{NamespaceId: 7}), float64(time.Second))
	})
}

func TestBacklogOfThrottledWritesIsBoundedAndIsReleasedWhenThrottlingEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q, began := newWriteQueue(2, fair.Config{}, func() bool { return false }, nil), time.Now()
		q.moves[7] = &moveThrottle{lastPart: began, interval: 100 * time.Millisecond, halvings: 1}
		command, err := proto.Marshal(&internalv1.Command{NamespaceId: 7})
		for err == nil {
			err = q.push(&shards.Call{Tenant: "a", Command: command})
		}
		require.ErrorAs(t, err, new(*shards.BusyError))
		calls, _ := q.take(nil, 100)
		require.Len(t, calls, 1)

		q.endThrottle(7)
		calls, _ = q.take(nil, 100)
		require.Len(t, calls, 5, "five writes per second for throttleDelayMax")
		require.Equal(t, throttlePoll, time.Since(began))
	})
}

func TestUrgentWriteIsQueuedInOrderEvenIfTheThrottledBacklogIsFull(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q, began := newWriteQueue(2, fair.Config{}, func() bool { return false }, nil), time.Now()
		q.moves[7] = &moveThrottle{lastPart: began, interval: 100 * time.Millisecond, halvings: 1}
		command, err := proto.Marshal(&internalv1.Command{NamespaceId: 7})
		require.NoError(t, err)
		accepted := 0
		for q.push(&shards.Call{Tenant: "a", Command: command}) == nil {
			accepted++
		}
		urgent := &shards.Call{Tenant: "a", Command: command, FreesSpace: true}
		require.NoError(t, q.push(urgent))

		var sent []*shards.Call
		for range accepted + 1 {
			calls, _ := q.take(nil, 1)
			sent = append(sent, calls[0].Call)
			q.finish(calls, nil, replica.Effort{})
		}
		require.Same(t, urgent, sent[accepted])
		require.LessOrEqual(t, time.Since(began), throttleDelayMax)
	})
}
