package route

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// throttledReadMax is how long a large read waits for its tenant's byte rate before it is rejected. Rejecting it at once
// would let a client that retries in a loop use up the tenant's request rate too.
const throttledReadMax = 5 * time.Second

// AdmitAs admits the call of ctx in a class other than that of its first operation, such as a renewal that begins with a lookup.
func (e *Executor) AdmitAs(ctx context.Context, class meter.Class) error {
	principal, ok := tenancy.FromContext(ctx)
	if !ok {
		return tenancy.ErrUnauthenticated
	}
	_, err := e.meter.AdmitRequest(ctx, principal, meter.Request{Class: class, Count: 1})
	return err
}

// endRewrite frees the request's place among its API key's concurrent rewrites, if it still has one.
func (a *admitted) endRewrite() {
	if a.rewriting {
		a.rewriting = false
		a.counted.EndRewrite()
	}
}

// probesRange reports whether a range must stop as soon as it is known to be large. A sorted range cannot stop early.
func (a *admitted) probesRange() bool {
	req, ok := a.request.(*flotillav1.RangeRequest)
	return ok && a.counted.Provisional() && req.GetSortTarget() <= flotillav1.SortTarget_SORT_TARGET_KEY
}

// unaffordable returns 0 if a result may be sent. Otherwise, the caller must discard it, and may repeat the read after
// awaitBytes with the returned size.
func (a *admitted) unaffordable(response proto.Message, err error) (bytes int) {
	if err != nil || !a.counted.MustAfford() {
		return 0
	}
	bytes = meter.CostOf(a.op, a.request, response, nil).Bytes
	var ok bool
	if a.truncated(response) {
		bytes = max(bytes, meter.SmallBytesMax+1)
	} else if a.counted, ok = a.counted.Afford(bytes); ok {
		return 0
	}
	a.counted.Discard(bytes)
	return bytes
}

// truncated reports whether a probe has stopped before the end of its range and before the caller's limit.
func (a *admitted) truncated(response proto.Message) bool {
	req, _ := a.request.(*flotillav1.RangeRequest)
	page, _ := response.(*flotillav1.RangeResponse)
	return a.probesRange() && page.GetMore() && uint64(len(page.GetKvs())) != req.GetLimit()
}

// awaitBytes waits until the tenant can afford a response, or returns a *tenancy.QuotaError. It leaves the caller half of
// its time, to repeat the read or to receive the error.
func (a *admitted) awaitBytes(ctx context.Context, bytes int) (err error) {
	wait := throttledReadMax
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	a.counted, err = a.counted.Await(ctx, bytes)
	return err
}
