package catalog

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// A namespace sleeps on its shard (shards/machine/sleep.go), and its record says so, for lists and for the next request.
//
// Z1: the record says so before the shard is told, and until the shard has woken it. So whoever stops halfway leaves a
// namespace that is awake and listed as asleep, which the next request corrects, and never one that nobody wakes.

const (
	// wakesAtOnce is how many namespaces a node wakes at a time, and wakesOfTenant how many of one tenant. The others
	// wait in the order in which they came.
	wakesAtOnce   = 128
	wakesOfTenant = 32
	// sleepRetryDelay is how long a step waits for a namespace that is between two shards.
	sleepRetryDelay = 20 * time.Millisecond
)

// Sleep puts a namespace to sleep until its next request. It returns tenancy.ErrNamespaceNotFound or an *ElsewhereError.
func (c *namespaceCatalog) Sleep(ctx context.Context, tenant tenancy.TenantID, name string) error {
	err := retryConflicts(ctx, func() error {
		if err := c.RequireLevel(ctx, machine.LevelSleep); err != nil {
			return err
		}
		r, err := c.requireServed(ctx, tenant, name)
		if err != nil {
			return err
		}
		r.message.Asleep, r.message.Sleeps = true, r.message.GetSleeps()+1
		var t change
		t.replace(namespaceKey(tenant, name), r.revision, r.message)
		return c.commitForTenant(ctx, &t, tenant, name, "put to sleep")
	})
	if err == nil {
		_, err = c.takeSleepStep(ctx, tenant, name, internalv1.MoveStep_MOVE_STEP_SLEEP)
	}
	return err
}

// Wake wakes a namespace for an operator. Its errors are those of Sleep.
func (c *namespaceCatalog) Wake(ctx context.Context, tenant tenancy.TenantID, name string) error {
	if _, err := c.wakeNow(ctx, tenant, name); err != nil {
		return err
	}
	return c.commitForTenant(ctx, &change{}, tenant, name, "woken")
}

// wake wakes a namespace once for all requests that find it asleep at a time, and returns its route.
func (c *namespaceCatalog) wake(ctx context.Context, tenant tenancy.TenantID, name string) (Route, error) {
	woken := c.shared(ctx, "wake "+namespaceKey(tenant, name), func(ctx context.Context) (any, error) {
		leave, err := c.wakes.acquire(ctx, tenant)
		if err != nil {
			return nil, err
		}
		defer leave()
		return c.wakeNow(ctx, tenant, name)
	})
	select {
	case got := <-woken:
		route, _ := got.Val.(Route)
		return route, got.Err
	case <-ctx.Done():
		return Route{}, fmt.Errorf("wake a namespace: %w", context.Cause(ctx))
	}
}

func (c *namespaceCatalog) wakeNow(ctx context.Context, tenant tenancy.TenantID, name string) (route Route, err error) {
	err = retryConflicts(ctx, func() error {
		r, err := c.takeSleepStep(ctx, tenant, name, internalv1.MoveStep_MOVE_STEP_WAKE)
		if route = routeOf(r.message); err != nil || !r.message.GetAsleep() {
			return err
		}
		r.message.Asleep = false
		return c.commitOne(ctx, namespaceKey(tenant, name), r.revision, r.message)
	})
	return route, err
}

// takeSleepStep has the shard of a namespace take a step if the record says that it sleeps, and returns that record.
func (c *namespaceCatalog) takeSleepStep(
	ctx context.Context, tenant tenancy.TenantID, name string, step internalv1.MoveStep,
) (record[*internalv1.NamespaceRecord], error) {
	for {
		r, err := c.requireServed(ctx, tenant, name)
		if err != nil || !r.message.GetAsleep() {
			return r, err
		}
		at := routeOf(r.message)
		response, err := responseAs[*internalv1.MoveNamespaceResponse](c.client.proposeAt(ctx, at, &internalv1.Command{
			Level:     machine.LevelSleep,
			Operation: &internalv1.Command_MoveNamespace{MoveNamespace: &internalv1.MoveNamespace{Step: step, Sleep: r.message.GetSleeps()}},
		}))
		if err == nil && !response.GetNotYet() {
			return r, nil
		}
		_, moves := errors.AsType[*machine.WrongEpochError](err)
		if _, busy := errors.AsType[*shards.BusyError](err); err != nil && !moves && !busy || ctx.Err() != nil {
			return r, fmt.Errorf("%s namespace %d on shard %d: %w", verbOf(step), at.Namespace, at.Shard, errors.Join(err, ctx.Err()))
		}
		pause(ctx, sleepRetryDelay)
	}
}

// wakeLimiter bounds the namespaces that are being woken. The zero value is ready for use.
type wakeLimiter struct {
	mu      sync.Mutex
	all     chan struct{}
	tenants map[tenancy.TenantID]*tenantWakes
}

// tenantWakes are the turns of a tenant, and how many wakes have one or wait for it.
type tenantWakes struct {
	slots chan struct{}
	users int
}

// acquire waits for a turn of the tenant's, and then for one of the node's: so a tenant with many namespaces never fills the line.
func (w *wakeLimiter) acquire(ctx context.Context, tenant tenancy.TenantID) (leave func(), err error) {
	w.mu.Lock()
	if w.all == nil {
		w.all, w.tenants = make(chan struct{}, wakesAtOnce), make(map[tenancy.TenantID]*tenantWakes)
	}
	own := w.tenants[tenant]
	if own == nil {
		own = &tenantWakes{slots: make(chan struct{}, wakesOfTenant)}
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
