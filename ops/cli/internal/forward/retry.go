package forward

import (
	"cmp"
	"math/rand/v2"
	"time"

	"github.com/flotillakv/flotilla/internal/webhook"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// afterFailure decides how a message returns to the queue. It follows the rules in shards/queue/push_health.go.
func afterFailure(s *flotilla.PushSettings, attempt int, result webhook.Result, down bool) flotilla.NackOptions {
	delay, waited := min(s.BackoffMin, s.BackoffMax), time.Duration(0)
	for i := 1; i < attempt && waited < s.RetryPeriod; i++ {
		delay, waited = min(2*delay, s.BackoffMax), waited+delay
	}
	delay = min(time.Duration(float64(delay)*(0.8+0.4*rand.Float64())), webhook.DelayMax) //nolint:gosec // jitter
	nack := flotilla.NackOptions{Reason: result.Reason}
	switch outcome := result.Outcome; {
	case outcome == webhook.Gone, outcome == webhook.Unreachable, outcome == webhook.Canceled:
		nack.Untried = true
	case down: // the delay lets the next probes use other messages, in case all suspects are poison
		nack.Untried, nack.Delay = true, max(result.RetryAfter, 2*suspectsMax*probeEvery)
	case outcome == webhook.Rejected, waited >= s.RetryPeriod:
		nack.DeadLetter = true
	case outcome == webhook.Failed:
		nack.Delay = cmp.Or(result.RetryAfter, delay)
	default:
		nack.Delay = max(result.RetryAfter, delay)
	}
	return nack
}
