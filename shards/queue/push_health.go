package queue

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// A timeout or a 502 can be caused by the target or by the message. The target is blamed only after several different
// messages fail that way with no regular response in between, so a poison message never suspends it. A failure to
// connect is always the target's fault, and any other response shows that it is up.

const (
	// suspectsMax is the number of different messages after which a target is considered down.
	suspectsMax = 3
	probeMinMS  = 1000
	probeMaxMS  = 5 * 60 * 1000
	// attemptsKept is the length of each list of recent attempts.
	attemptsKept = 10

	pushAcked       = flotillav1.PushOutcome_PUSH_OUTCOME_ACKNOWLEDGED
	pushDeferred    = flotillav1.PushOutcome_PUSH_OUTCOME_DEFERRED
	pushRejected    = flotillav1.PushOutcome_PUSH_OUTCOME_REJECTED
	pushThrottled   = flotillav1.PushOutcome_PUSH_OUTCOME_THROTTLED
	pushGone        = flotillav1.PushOutcome_PUSH_OUTCOME_GONE
	pushNoResponse  = flotillav1.PushOutcome_PUSH_OUTCOME_NO_RESPONSE
	pushUnreachable = flotillav1.PushOutcome_PUSH_OUTCOME_UNREACHABLE
)

// pushLimit returns how many requests may run at once. It is 0 if there is no target.
func pushLimit(p *internalv1.PushStatus) uint32 {
	switch {
	case p.GetPaused() != 0 || p.GetDisabled():
		return 0
	case p.GetProbe() > 0:
		return 1
	}
	return cmp.Or(p.GetWindow(), p.GetConcurrency())
}

func heldUntil(p *internalv1.PushStatus) uint64 { return max(p.GetProbeMs(), p.GetHoldMs()) }

func resetHealth(p *internalv1.PushStatus) {
	p.Window, p.Suspects, p.Probe, p.ProbeMs, p.HoldMs, p.HeldBy, p.NextAttemptMs = 0, nil, 0, 0, 0, 0, 0
}

// observe updates the target's health and history.
func (q *queue) observe(results []*internalv1.PushResult) {
	p := q.GetPush()
	if p == nil || len(results) == 0 {
		return
	}
	q.change()
	var successes, failures []*flotillav1.PushAttempt
	for _, result := range results {
		switch attempt := result.GetAttempt(); {
		case attempt == nil:
			continue
		case attempt.GetOutcome() == pushAcked, attempt.GetOutcome() == pushDeferred:
			successes, p.LastSuccessMs = append(successes, attempt), q.tx.TimeMS()
			p.Succeeded++
		default:
			failures, p.LastFailureMs = append(failures, attempt), q.tx.TimeMS()
			p.Failed++
		}
		if result.GetVersion() == q.pushTarget().GetVersion() { // an earlier version may have had another URL
			q.updateHealth(result)
		}
	}
	p.NextAttemptMs = 0
	if until := heldUntil(p); until > q.tx.ClockMS() {
		p.NextAttemptMs = q.tx.TimeMS() + until - q.tx.ClockMS()
	}
	q.recordAttempts(successRows, successes)
	q.recordAttempts(failureRows, failures)
}

func (q *queue) updateHealth(result *internalv1.PushResult) {
	p, id := q.GetPush(), result.GetAttempt().GetMessageId()
	switch result.GetAttempt().GetOutcome() {
	case pushGone:
		p.Disabled = true
	case pushUnreachable:
		q.scheduleProbe()
	case pushThrottled, pushNoResponse:
		if result.GetDelayMs() > 0 && p.GetHeldBy() != id { // one message must not hold the others repeatedly
			p.HoldMs, p.HeldBy = max(p.GetHoldMs(), q.tx.ClockMS()+result.GetDelayMs()), id
		}
		if len(p.GetSuspects()) < suspectsMax && !slices.Contains(p.GetSuspects(), id) {
			p.Suspects, p.Window = append(p.Suspects, id), (cmp.Or(p.GetWindow(), p.GetConcurrency())+1)/2
		}
		if len(p.GetSuspects()) == suspectsMax {
			q.scheduleProbe()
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

// scheduleProbe marks the target as down. Requests that fail together lengthen the interval only once.
func (q *queue) scheduleProbe() {
	if p, now := q.GetPush(), q.tx.ClockMS(); p.GetProbeMs() <= now {
		p.ProbeMs = now + doubled(probeMinMS, p.GetProbe(), probeMaxMS)
		p.Probe++
	}
}

// recordAttempts appends to a list. Failures have their own list, so that successes do not displace them.
func (q *queue) recordAttempts(kind byte, attempts []*flotillav1.PushAttempt) {
	if len(attempts) == 0 {
		return
	}
	if len(attempts) < attemptsKept {
		attempts = append(q.attempts(kind), attempts...)
	}
	row := &internalv1.PushAttempts{Attempts: attempts[max(0, len(attempts)-attemptsKept):]}
	if old, _ := q.tx.Row(q.pushKey(kind)); procedure.FitsRemark(q.tx, proto.Size(row)-len(old)) {
		procedure.WriteRow(q.tx, q.pushKey(kind), row)
	}
}

func (q *queue) attempts(kind byte) []*flotillav1.PushAttempt {
	return procedure.ReadRow[internalv1.PushAttempts](q.rows, q.pushKey(kind)).GetAttempts()
}

// afterFailure decides how the message of a failed or canceled request returns to the queue.
func (q *queue) afterFailure(result *internalv1.PushResult, priority uint32) comeback {
	attempt, p := result.GetAttempt(), q.GetPush()
	why := comeback{reason: attempt.GetError(), delayMS: result.GetDelayMs()}
	switch outcome := attempt.GetOutcome(); {
	case outcome == pushRejected:
		why.dies = true
	case attempt == nil, p == nil, outcome == pushGone, outcome == pushUnreachable:
		why.untried, why.delayMS = true, 0
	case outcome != pushThrottled && outcome != pushNoResponse:
		why.delayMS = cmp.Or(why.delayMS, q.retryDelayMS(attempt))
	case p.GetProbe() == 0:
		why.delayMS, why.throttled = max(why.delayMS, q.retryDelayMS(attempt)), outcome == pushThrottled
	default: // the next probe uses another message, in case all suspects are poison
		why.untried, why.yields = true, true
		if priority > 0 { // only a delay lets lower priorities go first
			why.delayMS = max(why.delayMS, 2*suspectsMax*doubled(probeMinMS, p.GetProbe(), probeMaxMS))
		}
	}
	return why
}

// excuse exempts a throttled attempt from deliveries_max, unless the target has accepted another message between two
// such attempts. A lone message or FIFO group cannot show that the target is down. The attempt still counts toward the
// backoff and the retry period, so a poison message is dead-lettered eventually.
func (q *queue) excuse(m *internalv1.QueueMessage, throttled bool) {
	previous := m.GetThrottledAt()
	if m.ThrottledAt = 0; !throttled {
		return
	}
	m.ThrottledAt = q.GetPush().GetSucceeded() + 1
	if previous == 0 || previous == m.GetThrottledAt() {
		m.Excused++
	}
}

// backoffMS returns the delay after a failed attempt, without jitter.
func (q *queue) backoffMS(attempt uint32) uint64 {
	settings := q.pushTarget().GetSettings()
	return doubled(ms(settings.GetBackoffMin()), attempt-1, ms(settings.GetBackoffMax()))
}

// retryDelayMS adds up to 20% of jitter in either direction. A hash makes it the same on every replica.
func (q *queue) retryDelayMS(attempt *flotillav1.PushAttempt) uint64 {
	hash := (attempt.GetMessageId() + uint64(attempt.GetAttempt())<<20) * 0x9e3779b97f4a7c15
	return q.backoffMS(attempt.GetAttempt()) * (800 + hash>>32%401) / 1000
}

// retryPeriodOver reports whether a message's backoffs add up to the retry period. Unlike elapsed time, that sum does
// not grow while the target is paused or down.
func (q *queue) retryPeriodOver(m *internalv1.QueueMessage) bool {
	if q.GetPush() == nil {
		return false
	}
	const doublingsMax = 32
	retries := m.GetMessage().GetDeliveries() - 1
	growing := min(retries, doublingsMax)
	total := uint64(retries-growing) * q.backoffMS(doublingsMax)
	for i := range growing {
		total += q.backoffMS(i + 1)
	}
	return total >= ms(q.pushTarget().GetSettings().GetRetryPeriod())
}
