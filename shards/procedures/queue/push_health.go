package queue

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/queue/pushrules"
)

const (
	// attemptsKept is how many recent successful attempts, and how many recent failed attempts, are stored for a push target.
	attemptsKept = 10

	pushAcked       = flotillav1.PushOutcome_PUSH_OUTCOME_ACKNOWLEDGED
	pushDeferred    = flotillav1.PushOutcome_PUSH_OUTCOME_DEFERRED
	pushRejected    = flotillav1.PushOutcome_PUSH_OUTCOME_REJECTED
	pushThrottled   = flotillav1.PushOutcome_PUSH_OUTCOME_THROTTLED
	pushGone        = flotillav1.PushOutcome_PUSH_OUTCOME_GONE
	pushNoResponse  = flotillav1.PushOutcome_PUSH_OUTCOME_NO_RESPONSE
	pushUnreachable = flotillav1.PushOutcome_PUSH_OUTCOME_UNREACHABLE
)

func healthOf(p *internalv1.PushStatus) *pushrules.Health {
	return &pushrules.Health{
		Concurrency: p.Concurrency, Window: p.Window, WindowUntilMS: p.WindowUntilMs, Suspects: p.Suspects, DownMS: p.DownMs,
		Probe: p.Probe, ProbeMS: p.ProbeMs, HoldMS: p.HoldMs, Failing: p.Failing, WorkedMS: p.WorkedMs,
	}
}

func setHealth(p *internalv1.PushStatus, h *pushrules.Health) {
	p.Window, p.WindowUntilMs, p.Suspects, p.DownMs = h.Window, h.WindowUntilMS, h.Suspects, h.DownMS
	p.Probe, p.ProbeMs, p.HoldMs, p.Failing, p.WorkedMs = h.Probe, h.ProbeMS, h.HoldMS, h.Failing, h.WorkedMS
}

func resetHealth(p *internalv1.PushStatus) {
	setHealth(p, &pushrules.Health{})
	p.HeldBy, p.NextAttemptMs = 0, 0
}

// pushes reports whether the queue has a target that is not disabled, and neither the queue nor the target is paused.
func (q *queue) pushes() bool {
	p := q.GetPush()
	return p != nil && p.GetPaused() == 0 && !p.GetDisabled() && !q.paused()
}

// pushClockMS returns the push target's own clock. It advances with the shard clock, but stops while the queue or the target
// is paused, or the target is disabled.
func (q *queue) pushClockMS() uint64 {
	now := cmp.Or(q.GetPush().GetPausedSinceMs(), q.tx.ClockMS())
	return now - min(now, q.GetPush().GetPausedMs())
}

// trackPause stops the push target's clock (see pushClockMS) if the target has been paused or disabled, and restarts the clock if
// the target has been resumed.
func (q *queue) trackPause() {
	switch p := q.GetPush(); {
	case p == nil || predatesPushRules(q.tx):
	case !q.pushes():
		p.PausedSinceMs = cmp.Or(p.GetPausedSinceMs(), q.tx.ClockMS())
	case p.GetPausedSinceMs() != 0:
		p.PausedMs += q.tx.ClockMS() - min(q.tx.ClockMS(), p.GetPausedSinceMs())
		p.PausedSinceMs = 0
	}
}

// freeRequests returns how many more requests a sender may start now.
func (q *queue) freeRequests(running uint32) uint32 {
	switch {
	case predatesPushRules(q.tx):
		return q.freeRequestsLevel10(running)
	case !q.pushes():
		return 0
	}
	return healthOf(q.GetPush()).Free(q.pushClockMS(), max(running, q.GetPushing()))
}

// nextRequestMS returns the shard clock time at which another push request may start. It returns false if no request can start
// merely because time passes, for example because the target is paused or at its concurrency limit.
func (q *queue) nextRequestMS(running uint32) (uint64, bool) {
	p := q.GetPush()
	if predatesPushRules(q.tx) {
		return heldUntilLevel10(p), running < pushLimitLevel10(p)
	}
	return healthOf(p).NextMS(q.pushClockMS(), running) + p.GetPausedMs(), q.pushes() && running < p.GetConcurrency()
}

func (q *queue) showNextAttempt() {
	q.Push.NextAttemptMs = 0
	if at, _ := q.nextRequestMS(0); at > q.tx.ClockMS() {
		q.Push.NextAttemptMs = q.tx.TimeMS() + at - q.tx.ClockMS()
	}
}

// startRequests updates the push target's health after a sender has received messages that it is about to push.
func (q *queue) startRequests() {
	if q.Push.Reminders = 0; predatesPushRules(q.tx) {
		return
	}
	h := healthOf(q.GetPush())
	h.Start(q.pushClockMS(), pushrules.ProbeMaxMS)
	setHealth(q.GetPush(), h)
	q.showNextAttempt()
}

// observe updates the push target's health and its lists of recent attempts with the results of finished requests.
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
		// Only results for the target's current version affect its health, because an earlier version may have had another URL.
		if result.GetVersion() == q.pushTarget().GetVersion() {
			q.updateHealth(result)
		}
	}

	q.showNextAttempt()
	q.recordAttempts(successRows, successes)
	q.recordAttempts(failureRows, failures)
}

func (q *queue) updateHealth(result *internalv1.PushResult) {
	switch {
	case predatesPushRules(q.tx):
		q.updateHealthLevel10(result)
	case result.GetAttempt().GetOutcome() == pushGone:
		q.Push.Disabled = true
	default:
		h := healthOf(q.GetPush())
		h.Observe(q.pushClockMS(), resultOf(result))
		setHealth(q.GetPush(), h)
	}
}

func resultOf(result *internalv1.PushResult) pushrules.Result {
	attempt := result.GetAttempt()
	r := pushrules.Result{
		MessageID: attempt.GetMessageId(), Attempt: attempt.GetAttempt(), RetryAfterMS: result.GetDelayMs(),
		DurationMS: uint64((attempt.GetDuration().AsDuration() + time.Millisecond - 1).Milliseconds()),
	}
	switch attempt.GetOutcome() {
	case pushAcked, pushDeferred:
		r.Kind = pushrules.Success
	case pushThrottled:
		r.Kind = pushrules.Throttled(int(attempt.GetStatus()))
	case pushNoResponse:
		r.Kind = pushrules.NoResponse
	case pushUnreachable:
		r.Kind = pushrules.Unreachable
	default:
		r.Kind = pushrules.Failure
	}
	return r
}

// recordAttempts appends attempts to the stored list of successes or of failures, depending on kind. Failures have their own
// list, so that successes do not displace them.
func (q *queue) recordAttempts(kind byte, attempts []*flotillav1.PushAttempt) {
	if len(attempts) == 0 {
		return
	}
	if len(attempts) < attemptsKept {
		attempts = append(q.attempts(kind), attempts...)
	}
	row := &internalv1.PushAttempts{Attempts: attempts[max(0, len(attempts)-attemptsKept):]}
	if old, _ := q.tx.Row(q.pushKey(kind)); procedure.FitsOptionalText(q.tx, proto.Size(row)-len(old)) {
		procedure.WriteRow(q.tx, q.pushKey(kind), row)
	}
}

func (q *queue) attempts(kind byte) []*flotillav1.PushAttempt {
	return procedure.ReadRow[internalv1.PushAttempts](q.rows, q.pushKey(kind)).GetAttempts()
}
