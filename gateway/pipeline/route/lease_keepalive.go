package route

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// renewalTimeout is the timeout of a renewal command.
	renewalTimeout = 10 * time.Second
	// renewalOverlapAfter is how long a command holds up the next. On slow disks, waiting for two commits in a row would use
	// up most of a TTL.
	renewalOverlapAfter = 500 * time.Millisecond
	// renewalsWaitingMax limits the queued lease renewals per namespace. Further renewals are rejected.
	renewalsWaitingMax = 1_000_000
)

// renewals batches concurrent lease renewals by namespace. While one command is in flight, new renewals wait for
// the next. Thousands of callers therefore need few log entries, and a single caller never waits. Only namespaces
// with pending renewals use memory.
type renewals struct {
	mu     sync.Mutex
	queues map[renewalBatch]*renewalQueue
}

// renewalBatch identifies the renewals that can share a command.
type renewalBatch struct {
	namespace tenancy.NamespaceID
	// ofKeys is set for the leases of keys with a TTL. Renewing them writes the keys again, so the byte rate can reject it. That must
	// not affect other leases.
	ofKeys bool
}

// renewalQueue holds a namespace's renewals while a command is in flight.
type renewalQueue struct {
	waiting []*renewal
	ids     int // the number of lease IDs in waiting
}

// renewal is one caller's request.
type renewal struct {
	ids   []int64
	route namespaces.Route
	// counted pays for the keys that are written again. rewriteRate is the shards.Call.RewriteRate.
	counted     meter.Operation
	rewriteRate uint64
	// answered is closed when response or err is set.
	answered chan struct{}
	response *flotillav1.KeepAliveResponse
	err      error
}

// keepAlive renews leases for one caller.
func (e *Executor) keepAlive(ctx context.Context, a *admitted, req *flotillav1.KeepAliveRequest) (*flotillav1.KeepAliveResponse, error) {
	r := &renewal{ids: req.GetIds(), route: a.route, counted: a.counted, answered: make(chan struct{})}
	batch := renewalBatch{a.route.Namespace, slices.ContainsFunc(r.ids, machine.MayBeKeyLease)}
	if batch.ofKeys {
		r.rewriteRate = uint64(a.limits.BytesPerSecond)
	}
	first, err := e.renewals.join(batch, r)
	if err != nil {
		return nil, err
	}
	if first {
		// Canceling this caller must not cancel the other renewals.
		go e.renew(context.WithoutCancel(ctx), a.tenant, batch, []*renewal{r})
	}
	select {
	case <-r.answered:
		return r.response, r.err
	case <-ctx.Done():
		return nil, fmt.Errorf("keep leases alive: %w: %w", shards.ErrOutcomeUnknown, context.Cause(ctx))
	}
}

// join queues a renewal. If no command is in flight, it returns true instead, and the caller must run it.
func (rs *renewals) join(batch renewalBatch, r *renewal) (first bool, err error) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	queue, ok := rs.queues[batch]
	if !ok {
		if rs.queues == nil {
			rs.queues = make(map[renewalBatch]*renewalQueue)
		}
		rs.queues[batch] = &renewalQueue{}
		return true, nil
	}
	if queue.ids+len(r.ids) > renewalsWaitingMax {
		return false, &shards.BusyError{Shard: r.route.Shard, Queue: "lease renewals", RetryAfter: 100 * time.Millisecond}
	}
	queue.waiting = append(queue.waiting, r)
	queue.ids += len(r.ids)
	return false, nil
}

// next dequeues as many renewals as fit in one command. If the queue is empty, it is deleted.
func (rs *renewals) next(batch renewalBatch) []*renewal {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	queue := rs.queues[batch]
	if len(queue.waiting) == 0 {
		delete(rs.queues, batch)
		return nil
	}
	n, ids := 0, 0
	for n < len(queue.waiting) && (n == 0 || ids+len(queue.waiting[n].ids) <= machine.KeepAliveIDsMax) {
		ids += len(queue.waiting[n].ids)
		n++
	}
	taken := queue.waiting[:n:n]
	queue.waiting, queue.ids = queue.waiting[n:], queue.ids-ids
	return taken
}

// renew runs commands until their queue is empty. If a command is slow, another goroutine takes over the queue.
func (e *Executor) renew(ctx context.Context, tenant tenancy.TenantID, batch renewalBatch, callers []*renewal) {
	for ; len(callers) > 0; callers = e.renewals.next(batch) {
		takeOver := time.AfterFunc(renewalOverlapAfter, func() { e.renew(ctx, tenant, batch, e.renewals.next(batch)) })
		response, err := e.renewOnce(ctx, tenant, callers)
		first := 0
		for _, r := range callers {
			r.err = err
			if err == nil {
				r.response = &flotillav1.KeepAliveResponse{
					Revision: response.GetRevision(), Leases: response.GetLeases()[first : first+len(r.ids)],
				}
				first += len(r.ids)
			}
			close(r.answered)
		}
		if !takeOver.Stop() {
			return
		}
	}
}

func (e *Executor) renewOnce(ctx context.Context, tenant tenancy.TenantID, callers []*renewal) (_ *flotillav1.KeepAliveResponse, err error) {
	defer intercept.Recovered(&err) // this is not the call's goroutine
	ids := callers[0].ids
	if len(callers) > 1 {
		ids = nil
		for _, r := range callers {
			ids = append(ids, r.ids...)
		}
	}
	newest := callers[len(callers)-1]
	route, t := newest.route, timing{rewriteRate: newest.rewriteRate}
	ctx, cancel := context.WithTimeout(ctx, renewalTimeout)
	defer cancel()
	result, err := e.router.propose(ctx, route.Shard, tenant, &internalv1.Command{
		NamespaceId: uint64(route.Namespace), Epoch: route.Epoch,
		Operation: &internalv1.Command_KeepAlive{KeepAlive: &flotillav1.KeepAliveRequest{Ids: ids}},
	}, &t)
	if err := retry.Conclude(err, t.unknown); err != nil {
		return nil, err
	}
	if rewritten := t.call.RewrittenBytes(); rewritten > 0 {
		for _, r := range callers {
			r.counted.Rewrote(rewritten * len(r.ids) / len(ids))
		}
	}
	response, ok := result.(*flotillav1.KeepAliveResponse)
	if !ok || len(response.GetLeases()) != len(ids) {
		return nil, fmt.Errorf("the renewal of %d leases returned a %T with a different count", len(ids), result)
	}
	return response, nil
}
