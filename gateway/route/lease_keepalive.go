package route

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/catalog"
	"github.com/flotillakv/flotilla/gateway/intercept"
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
	mu   sync.Mutex
	byNS map[tenancy.NamespaceID]*renewalQueue
}

// renewalQueue holds a namespace's renewals while a command is in flight.
type renewalQueue struct {
	waiting []*renewal
	ids     int // the number of lease IDs in waiting
}

// renewal is one caller's request.
type renewal struct {
	ids   []int64
	route catalog.Route
	// answered is closed when response or err is set.
	answered chan struct{}
	response *flotillav1.KeepAliveResponse
	err      error
}

// keepAlive renews leases for one caller.
func (e *Executor) keepAlive(ctx context.Context, a *admitted, req *flotillav1.KeepAliveRequest) (*flotillav1.KeepAliveResponse, error) {
	r := &renewal{ids: req.GetIds(), route: a.route, answered: make(chan struct{})}
	first, err := e.renewals.join(r)
	if err != nil {
		return nil, err
	}
	if first {
		// Canceling this caller must not cancel the other renewals.
		go e.renew(context.WithoutCancel(ctx), a.tenant, r.route.Namespace, []*renewal{r})
	}
	select {
	case <-r.answered:
		return r.response, r.err
	case <-ctx.Done():
		return nil, fmt.Errorf("keep leases alive: %w: %w", shards.ErrOutcomeUnknown, context.Cause(ctx))
	}
}

// join queues a renewal. If no command is in flight, it returns true instead, and the caller must run it.
func (rs *renewals) join(r *renewal) (first bool, err error) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	queue, ok := rs.byNS[r.route.Namespace]
	if !ok {
		if rs.byNS == nil {
			rs.byNS = make(map[tenancy.NamespaceID]*renewalQueue)
		}
		rs.byNS[r.route.Namespace] = &renewalQueue{}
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
func (rs *renewals) next(ns tenancy.NamespaceID) []*renewal {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	queue := rs.byNS[ns]
	if len(queue.waiting) == 0 {
		delete(rs.byNS, ns)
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

// renew runs commands until the namespace's queue is empty. If a command is slow, another goroutine takes over the queue.
func (e *Executor) renew(ctx context.Context, tenant tenancy.TenantID, ns tenancy.NamespaceID, callers []*renewal) {
	for ; len(callers) > 0; callers = e.renewals.next(ns) {
		takeOver := time.AfterFunc(renewalOverlapAfter, func() { e.renew(ctx, tenant, ns, e.renewals.next(ns)) })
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
	route := callers[len(callers)-1].route // the newest route
	ctx, cancel := context.WithTimeout(ctx, renewalTimeout)
	defer cancel()
	result, err := e.router.Propose(ctx, route.Shard, tenant, &internalv1.Command{
		NamespaceId: uint64(route.Namespace), Epoch: route.Epoch,
		Operation: &internalv1.Command_KeepAlive{KeepAlive: &flotillav1.KeepAliveRequest{Ids: ids}},
	})
	if err != nil {
		return nil, err
	}
	response, ok := result.(*flotillav1.KeepAliveResponse)
	if !ok || len(response.GetLeases()) != len(ids) {
		return nil, fmt.Errorf("the renewal of %d leases returned a %T with a different count", len(ids), result)
	}
	return response, nil
}
