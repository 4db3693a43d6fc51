package flotilla

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// A client cannot tell a broken endpoint from a slow cluster. So a slow request keeps running, and is also sent to
// the other endpoints, one by one. The endpoint that responds first then serves the namespace.
const (
	// hedgeAfter is the delay before the first hedged request. It is longer than a write takes with 400 ms syncs.
	hedgeAfter = 2 * time.Second
	// hedgeEvery is the delay between further ones. It is shorter, because several endpoints fail together when a region is lost.
	hedgeEvery = 500 * time.Millisecond
	// hedgeAfterMin limits how far a short deadline reduces the delay.
	hedgeAfterMin = 250 * time.Millisecond
	// hedgeFor is how long an attempt sends hedged requests. The server remembers their request ID for much longer.
	hedgeFor = time.Minute
)

// hedgeDelay returns the delay before the first hedged request of a call, or 0 if it makes none.
func (c *Client) hedgeDelay(deadline time.Time) time.Duration {
	if len(c.endpoints.urls) == 1 || c.cfg.AttemptsMax == 1 {
		return 0
	}
	return max(hedgeAfterMin, min(hedgeAfter, time.Until(deadline)/2))
}

// A hedge is one attempt of an idempotent call, with at most one request in flight per endpoint.
type hedge[T any] struct {
	client *Client
	// tracker has the endpoint of the first request.
	tracker   *attemptTracker
	namespace string
	reads     bool
	// after is the result of hedgeDelay.
	after time.Duration
	// first returns the outcome of the first request, and send makes another.
	first func(context.Context) (T, error)
	send  func(ctx context.Context, index int) (T, error)
}

// hedgeOutcome is the outcome of the request to one endpoint.
type hedgeOutcome[T any] struct {
	index    int
	response T
	err      error
}

// run sends the first hedged request after a delay, and returns the outcome of the attempt.
//
// The server stores a request ID only if the write is applied. After a rejection, a request that was sent later can
// therefore still succeed, so run waits for it. A request that was sent earlier counts as timed out.
func (h hedge[T]) run(ctx context.Context, delay time.Duration) (T, error) {
	ctx, cancel := context.WithCancel(ctx)
	all, from := h.client.endpoints, h.tracker.index
	outcomes := make(chan hedgeOutcome[T], len(all.urls))
	var running []int // endpoints, oldest request first
	start := func(index int, send func(context.Context) (T, error)) {
		running = append(running, index)
		go func() {
			response, err := send(ctx)
			outcomes <- hedgeOutcome[T]{index, response, err}
		}()
	}
	defer func() {
		cancel()
		for range running { // they may still read the caller's request
			<-outcomes
		}
	}()
	start(from, h.first)
	began, timer := time.Now(), time.NewTimer(delay)
	defer timer.Stop()

	var result hedgeOutcome[T]
	var responded, unknown bool
	for n, overtaken := 0, 0; len(running) > overtaken; {
		select {
		case <-timer.C:
			if time.Since(began) < hedgeFor {
				timer.Reset(min(h.after, hedgeEvery))
			}
			for range all.urls {
				index := all.alternative(h.namespace, from, n)
				if n++; slices.Contains(running, index) {
					continue
				}
				if h.client.budget.fill(); index == all.serving(h.namespace) || h.client.budget.spend(nil) {
					start(index, func(ctx context.Context) (T, error) { return h.send(ctx, index) })
				}
				break
			}
		case o := <-outcomes:
			position := slices.Index(running, o.index)
			running = slices.Delete(running, position, position+1)
			if position < overtaken {
				overtaken--
			}
			h.tracker.start(o.index)
			h.tracker.ended(o.err)
			unknown = unknown || OutcomeUnknown(o.err)
			if !isResponse(o.err) {
				if !responded {
					result = o
				}
				continue
			}
			if !responded {
				responded, result, overtaken = true, o, position
				timer.Stop()
				all.detour(h.namespace, from, o.index)
			}
			if h.reads || o.err == nil && !receivedNothing(o.response) {
				return o.response, o.err
			}
		}
	}
	return result.response, markUnknown(result.err, unknown || len(running) > 0)
}

// isResponse reports whether a request has succeeded, or was rejected by the server for a reason that is not temporary.
func isResponse(err error) bool {
	e, ok := errors.AsType[*Error](err)
	_, again := retryable(err)
	return !ok || !again && !e.unknown && e.Reason != flotillav1.Reason_REASON_UNSPECIFIED
}

// receivedNothing reports whether a response is that of an empty queue. As with a rejection, its request ID is not stored.
func receivedNothing(response any) bool {
	result, _ := response.(*flotillav1.OperationResult)
	var received flotillav1.ReceiveMessagesResponse
	return result.GetCall().MessageIs(&received) && result.GetCall().UnmarshalTo(&received) == nil && len(received.GetMessages()) == 0
}

// isRepeatable reports whether a write can arrive twice, in any order with later writes.
func isRepeatable(request any) bool {
	if r, ok := request.(interface{ GetRequestId() string }); ok {
		return r.GetRequestId() != ""
	}
	_, ok := request.(*flotillav1.KeepAliveRequest)
	return ok
}

// namespaceOf returns a request's namespace. Requests about the whole tenant are routed like the default namespace.
func namespaceOf(request any) string {
	if r, ok := request.(interface{ GetNamespace() string }); ok {
		return r.GetNamespace()
	}
	return ""
}

// waitOf returns how long the server may hold a long poll.
func waitOf(request any) time.Duration {
	if r, ok := request.(interface{ GetWait() *durationpb.Duration }); ok {
		return r.GetWait().AsDuration()
	}
	return 0
}

// withoutWait returns a copy of a long poll that gets an immediate response.
func withoutWait[Req any](request Req) Req {
	original, _ := any(request).(proto.Message)
	m := proto.Clone(original).ProtoReflect()
	m.Clear(m.Descriptor().Fields().ByName("wait"))
	copied, _ := any(m.Interface()).(Req)
	return copied
}
