package queue

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedures/queue/pushrules"
)

// afterFailure decides how the message of a failed or unsent request returns to the queue.
func (q *queue) afterFailure(result *internalv1.PushResult, priority uint32) redelivery {
	if predatesPushRules(q.tx) {
		return q.afterFailureLevel10(result, priority)
	}
	attempt := result.GetAttempt()
	why := redelivery{reason: reason{text: attempt.GetError()}}
	switch outcome := attempt.GetOutcome(); {
	case outcome == pushRejected:
		why.dies = true
	case attempt == nil, q.GetPush() == nil, outcome == pushGone, outcome == pushUnreachable:
		why.untried = true
	default:
		why.request = new(resultOf(result))
		why.delayMS = q.retryPolicy().DelayMS(*why.request)
	}
	return why
}

// countFailure records a failed delivery, and reports whether the message has used up its deliveries or its retry period.
func (q *queue) countFailure(m *internalv1.QueueMessage, pushed bool, why redelivery) bool {
	m.Message.Deliveries++
	if predatesPushRules(q.tx) {
		q.excuseLevel10(m, why.throttled)
		return q.exhausted(m) || pushed && q.retryPeriodOverLevel10(m)
	}
	if !pushed || q.GetPush() == nil {
		return q.exhausted(m)
	}
	// A target can nack a message through the API, or defer it and then fail to acknowledge it in time. Such a message may be
	// retried without a delay. The failure must still use up part of the retry period, so at least the normal backoff is counted
	// for it.
	policy, stored := q.retryPolicy(), m.GetRetries()
	kind, delayMS := pushrules.Failure, max(why.delayMS, policy.BackoffMS(m.GetMessage().GetDeliveries()))
	if why.request != nil {
		kind, delayMS = why.request.Kind, why.delayMS
	}
	r := pushrules.Retries{SpentMS: stored.GetSpentMs(), FailedMS: stored.GetFailedMs(), DelayMS: stored.GetDelayMs(), Unavailable: stored.GetUnavailable()}
	if !r.Counts(kind, healthOf(q.GetPush())) {
		m.Excused++
	}
	spent := r.Fail(q.pushClockMS(), kind, delayMS, policy)
	m.Retries = &internalv1.PushRetries{SpentMs: r.SpentMS, FailedMs: r.FailedMS, DelayMs: r.DelayMS, Unavailable: r.Unavailable}
	return spent || q.exhausted(m)
}

func (q *queue) retryPolicy() pushrules.Policy {
	s := q.pushTarget().GetSettings()
	return pushrules.Policy{BackoffMinMS: ms(s.GetBackoffMin()), BackoffMaxMS: ms(s.GetBackoffMax()), PeriodMS: ms(s.GetRetryPeriod())}
}
