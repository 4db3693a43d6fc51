package flotilla

import "time"

const (
	// regroupMax is the largest group that is kept together. Larger batches form by themselves.
	regroupMax = 16
	// regroupMissesMax limits the backoff to one attempt in about a thousand responses.
	regroupMissesMax = 10
)

// A regrouper keeps the calls of a busy queue worker in one commit. If a response completes a receive together with
// acks or sends, their successors usually follow within microseconds. Sending the first at once would make the others
// wait for a second sync, so it waits for them, for at most deferMax. If they take longer than half a round trip, the
// regrouper backs off exponentially. The pipeline's mutex guards it.
type regrouper struct {
	// expected is the number of calls that should be queued by the time until.
	expected int
	until    time.Time
	// holding is true while calls are waiting for others.
	holding bool
	// misses sets the backoff, and skip is the number of responses that remain of it.
	misses, skip int
}

const (
	sendURL    = "type.googleapis.com/flotilla.v1.SendMessagesRequest"
	receiveURL = "type.googleapis.com/flotilla.v1.ReceiveMessagesRequest"
	ackURL     = "type.googleapis.com/flotilla.v1.AckMessagesRequest"
)

func (c *pending) movesMessages() bool {
	url := c.operation.GetCall().GetTypeUrl()
	return url == sendURL || url == receiveURL || url == ackURL
}

// completed notes the calls of one response. Abandoned calls are nil.
func (r *regrouper) completed(calls []*pending) {
	if r.holding || len(calls) > regroupMax {
		return
	}
	var receivedAt time.Time
	count := 0
	for _, call := range calls {
		if call == nil || !call.movesMessages() {
			continue
		}
		if count++; call.operation.GetCall().GetTypeUrl() == receiveURL {
			receivedAt = call.sentAt
		}
	}
	switch {
	case count < 2 || receivedAt.IsZero():
	case r.skip > 0:
		r.skip--
	default:
		r.expected, r.until = count, time.Now().Add(min(time.Since(receivedAt)/2, deferMax))
	}
}

// holds reports whether a call should wait for more. queued includes the call.
func (r *regrouper) holds(call *pending, queued int) bool {
	if r.expected == 0 {
		return false
	}
	inTime := time.Now().Before(r.until)
	if inTime && queued < r.expected && call.movesMessages() && (queued == 1 || r.holding) {
		r.holding = true
		return true
	}
	r.end(inTime)
	return false
}

// end stops waiting for a group.
func (r *regrouper) end(inTime bool) {
	if r.holding && inTime {
		r.misses = max(r.misses-1, 0)
	} else if r.holding {
		r.skip, r.misses = 1<<r.misses-1, min(r.misses+1, regroupMissesMax)
	}
	r.expected, r.holding = 0, false
}
