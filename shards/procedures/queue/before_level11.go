package queue

import (
	"cmp"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/queue/pushrules"
)

// predatesPushRules reports whether push targets follow the rules in this file instead of those in package pushrules. In
// addition, the message of a canceled request returns at once, supplying the current signing secret again ends the use of the
// previous secret, resuming ignores if_version, and no message is marked as having an unverified schedule attribute.
func predatesPushRules(tx procedure.Tx) bool { return tx.Level() < 11 }

const (
	// suspectsMax is the number of different messages that must be throttled or get no response before the target is considered
	// down.
	suspectsMax = 3
	probeMinMS  = 1000
	probeMaxMS  = 5 * 60 * 1000
)

// pushLimitLevel10 returns how many requests may run at once. It is 0 if there is no target.
func pushLimitLevel10(p *internalv1.PushStatus) uint32 {
	switch {
	case p.GetPaused() != 0 || p.GetDisabled():
		return 0
	case p.GetProbe() > 0:
		return 1
	}
	return cmp.Or(p.GetWindow(), p.GetConcurrency())
}

func heldUntilLevel10(p *internalv1.PushStatus) uint64 { return max(p.GetProbeMs(), p.GetHoldMs()) }

func (q *queue) updateHealthLevel10(result *internalv1.PushResult) {
	p, id := q.GetPush(), result.GetAttempt().GetMessageId()
	switch result.GetAttempt().GetOutcome() {
	case pushGone:
		p.Disabled = true
	case pushUnreachable:
		q.scheduleProbeLevel10()
	case pushThrottled, pushNoResponse:
		// A Retry-After delay pauses the whole target. The same message may not cause that pause twice in a row, because it could
		// otherwise hold up all other messages.
		if result.GetDelayMs() > 0 && p.GetHeldBy() != id {
			p.HoldMs, p.HeldBy = max(p.GetHoldMs(), q.tx.ClockMS()+result.GetDelayMs()), id
		}
		if len(p.GetSuspects()) < suspectsMax && !slices.Contains(p.GetSuspects(), id) {
			p.Suspects, p.Window = append(p.Suspects, id), (cmp.Or(p.GetWindow(), p.GetConcurrency())+1)/2
		}
		if len(p.GetSuspects()) == suspectsMax {
			q.scheduleProbeLevel10()
		} else {
			p.Probe, p.ProbeMs = 0, 0
		}
	default:
		p.Suspects, p.Probe, p.ProbeMs = nil, 0, 0
		if p.GetWindow() > 0 {
			p.Window++
		}
		if p.GetWindow() >= p.GetConcurrency() {
			p.Window = 0
		}
	}
}

// scheduleProbeLevel10 marks the target as down, and schedules the next probe with a doubled interval. If several requests fail
// at the same time, the interval is doubled only once.
func (q *queue) scheduleProbeLevel10() {
	if p, now := q.GetPush(), q.tx.ClockMS(); p.GetProbeMs() <= now {
		p.ProbeMs = now + doubled(probeMinMS, p.GetProbe(), probeMaxMS)
		p.Probe++
	}
}

// afterFailureLevel10 decides how the message of a failed or canceled request returns to the queue.
func (q *queue) afterFailureLevel10(result *internalv1.PushResult, priority uint32) redelivery {
	attempt, p := result.GetAttempt(), q.GetPush()
	why := redelivery{reason: reason{text: attempt.GetError()}, delayMS: result.GetDelayMs()}
	backoffMS := q.retryPolicy().DelayMS(pushrules.Result{MessageID: attempt.GetMessageId(), Attempt: attempt.GetAttempt()})
	switch outcome := attempt.GetOutcome(); {
	case outcome == pushRejected:
		why.dies = true
	case attempt == nil, p == nil, outcome == pushGone, outcome == pushUnreachable:
		why.untried, why.delayMS = true, 0
	case outcome != pushThrottled && outcome != pushNoResponse:
		why.delayMS = cmp.Or(why.delayMS, backoffMS)
	case p.GetProbe() == 0:
		why.delayMS, why.throttled = max(why.delayMS, backoffMS), outcome == pushThrottled
	default:
		// The target is considered down. The next request to it (a probe) uses another message, in case the failures were
		// caused by the messages and not by the target.
		why.untried, why.yields = true, true
		// Messages of a lower priority can go first only if this message is delayed.
		if priority > 0 {
			why.delayMS = max(why.delayMS, 2*suspectsMax*doubled(probeMinMS, p.GetProbe(), probeMaxMS))
		}
	}
	return why
}

// excuseLevel10 decides whether a throttled attempt counts toward deliveries_max. Normally the attempt does not count, because
// the target may be down. A single message or FIFO group cannot cause enough different failures for the target to be marked as
// down. The attempt does count if the target has accepted another message since this message's previous throttled attempt. Every
// attempt still counts toward the backoff and the retry period, so a message that always fails is dead-lettered eventually.
func (q *queue) excuseLevel10(m *internalv1.QueueMessage, throttled bool) {
	previous := m.GetThrottledAt()
	if m.ThrottledAt = 0; !throttled {
		return
	}
	m.ThrottledAt = q.GetPush().GetSucceeded() + 1
	if previous == 0 || previous == m.GetThrottledAt() {
		m.Excused++
	}
}

// retryPeriodOverLevel10 reports whether a message's backoffs add up to the retry period. Unlike elapsed time, that sum does
// not grow while the target is paused or down.
func (q *queue) retryPeriodOverLevel10(m *internalv1.QueueMessage) bool {
	if q.GetPush() == nil {
		return false
	}
	const doublingsMax = 32
	retries := m.GetMessage().GetDeliveries() - 1
	growing := min(retries, doublingsMax)
	total := uint64(retries-growing) * q.retryPolicy().BackoffMS(doublingsMax)
	for i := range growing {
		total += q.retryPolicy().BackoffMS(i + 1)
	}
	return total >= ms(q.pushTarget().GetSettings().GetRetryPeriod())
}

// freeRequestsLevel10 returns how many more requests a sender may start now.
func (q *queue) freeRequestsLevel10(running uint32) uint32 {
	if heldUntilLevel10(q.GetPush()) > q.tx.ClockMS() {
		return 0
	}
	limit := pushLimitLevel10(q.GetPush())
	return limit - min(limit, max(running, q.GetPushing()))
}
