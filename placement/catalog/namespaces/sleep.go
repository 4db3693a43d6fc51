package namespaces

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// The shard puts a namespace to sleep (shards/machine/sleep.go). The record mirrors that state, for listings and
// for the next request.
//
// Z1: the record is marked before the namespace sleeps, and cleared after it wakes. An interruption can leave an
// awake namespace marked as asleep, which the next request corrects, but never the reverse.

const (
	// wakesAtOnce limits concurrent wake-ups per node. Others wait in FIFO order.
	wakesAtOnce = 128
	// WakesOfTenant is the same limit for each tenant.
	WakesOfTenant = 32
	// sleepRetryDelay is the delay before a step is retried on a moving namespace.
	sleepRetryDelay = 20 * time.Millisecond
	// triggersWait is how long Sleep waits for the namespace's triggers.
	triggersWait = 3 * time.Second
)

var errTriggersBehind = &refusal.Error{
	Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition, Metadata: refusal.Metadata{"state": "triggers behind"},
	Message: "the namespace's triggers still have changes to send", Advice: "try again later, or ask the tenant to pause them",
}

// Sleep puts a namespace to sleep until its next request. It returns tenancy.ErrNamespaceNotFound or an *ElsewhereError.
// It first waits for the namespace's triggers, and fails with WRONG_STATE if they do not catch up.
func (c *Table) Sleep(ctx context.Context, tenant tenancy.TenantID, name string) error {
	err := store.RetryConflicts(ctx, func() error {
		r, err := RequireServed(ctx, c.store, tenant, name)
		if err != nil {
			return err
		}
		if err := c.awaitTriggers(ctx, RouteOf(r.Message)); err != nil {
			return err
		}
		r.Message.Asleep, r.Message.Sleeps = true, r.Message.GetSleeps()+1
		var t store.Txn
		t.Replace(store.NamespaceKey(tenant, name), r.Revision, r.Message)
		return c.audit.CommitForTenant(ctx, &t, tenant, name, "put to sleep")
	})
	if err == nil {
		_, err = c.takeSleepStep(ctx, tenant, name, internalv1.MoveStep_MOVE_STEP_SLEEP)
	}
	return err
}

// awaitTriggers waits until a namespace's triggers have nothing to send, because their next batch would wake it. A change that
// arrives after this check is not lost, since the shard keeps unsent history.
func (c *Table) awaitTriggers(ctx context.Context, at Route) error {
	for range int(triggersWait / sleepRetryDelay) {
		// If the namespace is moving or unavailable, takeSleepStep waits for it or reports that.
		if state, _ := c.client.StateOf(ctx, at.Shard, at.Namespace); !state.GetTriggersBehind() {
			return ctx.Err()
		}
		pacing.Sleep(ctx, sleepRetryDelay)
	}
	return errTriggersBehind
}

// Wake wakes a namespace for an operator. Its errors are those of Sleep.
func (c *Table) Wake(ctx context.Context, tenant tenancy.TenantID, name string) error {
	if _, err := c.WakeNow(ctx, tenant, name); err != nil {
		return err
	}
	return c.audit.CommitForTenant(ctx, &store.Txn{}, tenant, name, "woken")
}

// wake wakes a namespace and returns its route. Concurrent requests share one wake-up.
func (c *Table) wake(ctx context.Context, tenant tenancy.TenantID, name string) (Route, error) {
	woken := c.shared(ctx, "wake "+store.NamespaceKey(tenant, name), func(ctx context.Context) (any, error) {
		leave, err := c.wakes.acquire(ctx, tenant)
		if err != nil {
			return nil, err
		}
		defer leave()
		return c.WakeNow(ctx, tenant, name)
	})
	select {
	case got := <-woken:
		route, _ := got.Val.(Route)
		return route, got.Err
	case <-ctx.Done():
		return Route{}, fmt.Errorf("wake a namespace: %w", context.Cause(ctx))
	}
}

// WakeNow wakes a namespace without waiting for one of the slots for wake-ups.
func (c *Table) WakeNow(ctx context.Context, tenant tenancy.TenantID, name string) (route Route, err error) {
	err = store.RetryConflicts(ctx, func() error {
		r, err := c.takeSleepStep(ctx, tenant, name, internalv1.MoveStep_MOVE_STEP_WAKE)
		if route = RouteOf(r.Message); err != nil || !r.Message.GetAsleep() {
			return err
		}
		r.Message.Asleep = false
		return c.store.CommitOne(ctx, store.NamespaceKey(tenant, name), r.Revision, r.Message)
	})
	return route, err
}

// takeSleepStep applies a step on the namespace's shard if its record is marked as asleep. It returns the record.
func (c *Table) takeSleepStep(
	ctx context.Context, tenant tenancy.TenantID, name string, step internalv1.MoveStep,
) (store.Record[*internalv1.NamespaceRecord], error) {
	for {
		r, err := RequireServed(ctx, c.store, tenant, name)
		if err != nil || !r.Message.GetAsleep() {
			return r, err
		}
		at := RouteOf(r.Message)
		response, err := store.ResponseAs[*internalv1.MoveNamespaceResponse](c.client.ProposeAt(ctx, at, &internalv1.Command{
			Operation: &internalv1.Command_MoveNamespace{MoveNamespace: &internalv1.MoveNamespace{Step: step, Sleep: r.Message.GetSleeps()}},
		}))
		if err == nil && !response.GetNotYet() {
			return r, nil
		}
		_, moves := errors.AsType[*machine.WrongEpochError](err)
		if _, busy := errors.AsType[*shards.BusyError](err); err != nil && !moves && !busy || ctx.Err() != nil {
			return r, fmt.Errorf("%s namespace %d on shard %d: %w", verbOf(step), at.Namespace, at.Shard, errors.Join(err, ctx.Err()))
		}
		pacing.Sleep(ctx, sleepRetryDelay)
	}
}

// wakeLimiter limits concurrent wake-ups. The zero value is ready to use.
type wakeLimiter struct {
	mu      sync.Mutex
	all     chan struct{}
	tenants map[tenancy.TenantID]*tenantWakes
}

// tenantWakes has a tenant's slots, and counts the wake-ups that hold or await one.
type tenantWakes struct {
	slots chan struct{}
	users int
}

// acquire takes a tenant slot before a node slot, so that one tenant cannot fill the node's queue.
func (w *wakeLimiter) acquire(ctx context.Context, tenant tenancy.TenantID) (leave func(), err error) {
	w.mu.Lock()
	if w.all == nil {
		w.all, w.tenants = make(chan struct{}, wakesAtOnce), make(map[tenancy.TenantID]*tenantWakes)
	}
	own := w.tenants[tenant]
	if own == nil {
		own = &tenantWakes{slots: make(chan struct{}, WakesOfTenant)}
		w.tenants[tenant] = own
	}
	own.users++
	w.mu.Unlock()
	var taken []chan struct{}
	leave = func() {
		for _, slots := range taken {
			<-slots
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		if own.users--; own.users == 0 {
			delete(w.tenants, tenant)
		}
	}
	for _, slots := range []chan struct{}{own.slots, w.all} {
		select {
		case slots <- struct{}{}:
			taken = append(taken, slots)
		case <-ctx.Done():
			leave()
			return nil, fmt.Errorf("wait for a slot to wake a namespace: %w", context.Cause(ctx))
		}
	}
	return leave, nil
}
