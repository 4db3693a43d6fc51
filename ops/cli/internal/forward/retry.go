package forward

import (
	"time"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/shards/procedures/queue/pushrules"
)

// historiesMax limits the failed messages that are remembered. A forgotten message starts a new retry period.
const historiesMax = 100_000

// history is the state that the cluster would store in a pushed message.
type history struct {
	pushrules.Retries
	// excused is the number of attempts that are missing from the queue's delivery count.
	excused int
}

// observe applies the push rules to a result. It returns how to nack the message, or nil after a success.
func (f *forwarder) observe(m *flotilla.Message, result webhook.Result) *flotilla.NackOptions {
	if result.Outcome == webhook.Canceled || result.Outcome == webhook.Gone {
		return &flotilla.NackOptions{Reason: result.Reason, Untried: true, Delay: result.Remaining}
	}
	r := pushrules.Result{
		Kind: kindOf(result), MessageID: m.ID, Attempt: uint32(m.Deliveries), DurationMS: ms(result.Duration), RetryAfterMS: ms(result.RetryAfter),
	}
	health := f.throttle.observe(r)
	if r.Kind == pushrules.Unreachable {
		return &flotilla.NackOptions{Reason: result.Reason, Untried: true}
	}
	if r.Kind == pushrules.Success {
		f.histories.Remove(m.ID)
		return nil
	}
	policy := pushrules.Policy{BackoffMinMS: ms(f.Settings.BackoffMin), BackoffMaxMS: ms(f.Settings.BackoffMax), PeriodMS: ms(f.Settings.RetryPeriod)}
	h, _ := f.histories.Get(m.ID)
	counts, delayMS := h.Counts(r.Kind, &health), min(policy.DelayMS(r), ms(webhook.DelayMax))
	if result.Outcome == webhook.Rejected || h.Fail(f.throttle.now(), r.Kind, delayMS, policy) {
		f.histories.Remove(m.ID)
		return &flotilla.NackOptions{Reason: result.Reason, DeadLetter: true}
	}
	if !counts {
		h.excused++
	}
	f.histories.Add(m.ID, h)
	return &flotilla.NackOptions{Reason: result.Reason, Untried: !counts, Delay: time.Duration(delayMS) * time.Millisecond}
}

// restoreAttempts adds the excused attempts to a received message's delivery count.
func (f *forwarder) restoreAttempts(m *flotilla.Message) {
	if m.Deliveries == 1 && m.Reason == "" { // it is new, or was redriven
		f.histories.Remove(m.ID)
	}
	h, _ := f.histories.Get(m.ID)
	m.Deliveries += h.excused
}

func kindOf(result webhook.Result) pushrules.Kind {
	switch result.Outcome {
	case webhook.Acked, webhook.Deferred:
		return pushrules.Success
	case webhook.Throttled:
		return pushrules.Throttled(result.Status)
	case webhook.NoResponse:
		return pushrules.NoResponse
	case webhook.Unreachable:
		return pushrules.Unreachable
	default:
		return pushrules.Failure
	}
}
