package flotilla

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"reflect"
	"sync"
	"time"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/sdk/go/internal/pacing"
)

// RegisterOptions configures Registry.Register.
type RegisterOptions struct {
	// TTL is how long the registration lasts without a heartbeat, in whole seconds. It defaults to 15 s.
	TTL time.Duration
	// Lease attaches the instance to an existing lease. This disables automatic re-registration.
	Lease *Lease
	// Wait makes Register retry outages and temporary errors until its context is done, like Locks.Acquire.
	Wait bool
}

// Register registers an instance until the process exits or you call Deregister. If the lease is lost, such as
// in a long outage, the instance re-registers with its latest state. The initial call fails immediately if the
// server rejects it, unless RegisterOptions.Wait is set.
//
//	instance, err := ns.Registry.Register(ctx, flotilla.Instance{Service: "orders", Address: address, Port: 8080}, nil)
//	if err != nil {
//		return err
//	}
//	defer instance.Deregister(context.WithoutCancel(ctx))
//
// Register replaces any instance with the same ID. Use Registration.Done to detect that your instance was
// replaced or deregistered.
func (r *Registry) Register(ctx context.Context, instance Instance, opts *RegisterOptions) (*Registration, error) {
	opts = orZero(opts)
	if opts.Lease != nil && opts.TTL != 0 {
		return nil, invalid("lease", "cannot be combined with TTL")
	}
	instance.ID = cmp.Or(instance.ID, rand.Text())
	registered := &Registration{registry: r, opts: *opts, held: newHolding(), instance: instance}
	if opts.Wait {
		if err := registered.persist(ctx, false); err != nil {
			return nil, err
		}
		return registered, nil
	}
	lease := opts.Lease
	if lease == nil {
		var err error
		if lease, err = registered.hold(ctx); err != nil {
			return nil, err
		}
	}
	registered.mu.Lock()
	defer registered.mu.Unlock()
	if err := registered.begin(ctx, lease, r.client.ids.next(), instance); err != nil {
		registered.revokeOwnLease(ctx, lease)
		return nil, err
	}
	return registered, nil
}

// A Registration is an instance that this process has registered. It is safe for concurrent use.
type Registration struct {
	registry *Registry
	opts     RegisterOptions
	// held ends when the instance is deregistered or fails permanently.
	held *holding

	mu sync.Mutex // serializes requests, so that the last update wins
	// instance is the latest state to register.
	instance Instance
	token    uint64
	lease    *Lease
	forget   func()
}

// Instance returns the instance as last set by this process.
func (r *Registration) Instance() Instance {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.instance
}

// Done returns a channel that is closed when the registration ends and will not be retried: the instance was
// deregistered or replaced, or a permanent error occurred.
func (r *Registration) Done() <-chan struct{} { return r.held.lost }

// Err returns why Done was closed: nil after Deregister, ErrInstanceNotFound if another client deregistered the
// instance, or ErrNameTaken if another process took its ID.
func (r *Registration) Err() error { return r.held.reason() }

// hold grants a dedicated lease.
func (r *Registration) hold(ctx context.Context) (*Lease, error) {
	return r.leases().Hold(ctx, cmp.Or(r.opts.TTL, claimTTLDefault), nil)
}

// resumeOrHold is like hold, but prefers the previous lease. The server keeps it through an outage that the client cannot tell from
// a partition, and the instance then continues without a change for its watchers.
func (r *Registration) resumeOrHold(ctx context.Context) (*Lease, error) {
	r.mu.Lock()
	previous := r.lease
	r.mu.Unlock()
	if previous != nil {
		if lease, err := r.leases().Resume(ctx, previous.ID()); !errors.Is(err, ErrLeaseNotFound) {
			return lease, err
		}
	}
	return r.hold(ctx)
}

// revokeOwnLease revokes the lease unless the caller supplied it. On failure, the lease will expire.
func (r *Registration) revokeOwnLease(ctx context.Context, lease *Lease) {
	if r.opts.Lease != nil {
		return
	}
	ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveMax)
	defer cancel()
	_ = lease.Revoke(ending)
}

func (r *Registration) leases() *Leases {
	return &Leases{client: r.registry.client, namespace: r.registry.namespace}
}

// begin registers the instance with a request ID, and monitors it and its lease. The caller must hold r.mu.
func (r *Registration) begin(ctx context.Context, lease *Lease, id string, initial Instance) error {
	response, err := r.send(ctx, &flotillav1.RegisterInstanceRequest{RequestId: id, Instance: initial.proto(), Lease: lease.ID(), FormerToken: r.token})
	if err != nil {
		return err
	}
	if !reflect.DeepEqual(initial, r.instance) { // it was changed since the first attempt
		err := r.update(ctx, lease, response.GetToken())
		if err != nil && !errors.Is(err, ErrInstanceNotFound) { // watch handles a missing instance
			return err
		}
	}
	r.token, r.lease = response.GetToken(), lease
	r.forget = lease.held.onEnd(func(why error) {
		if why == nil || r.opts.Lease != nil || errors.Is(why, ErrClosed) {
			r.held.end(why)
			return
		}
		go r.reregister()
	})
	go r.watch(lease, r.token) //nolint:gosec // it runs until the registration ends
	return nil
}

// update sends the instance's current state. The caller must hold r.mu.
func (r *Registration) update(ctx context.Context, lease *Lease, token uint64) error {
	_, err := r.send(ctx, &flotillav1.RegisterInstanceRequest{RequestId: r.registry.client.ids.next(), Instance: r.instance.proto(), Lease: lease.ID(), Token: token})
	return err
}

func (r *Registration) send(ctx context.Context, req *flotillav1.RegisterInstanceRequest) (*flotillav1.RegisterInstanceResponse, error) {
	req.Namespace = r.registry.namespace
	return callWithRetry(ctx, r.registry.client, req, r.registry.client.services.RegisterInstance)
}

// reregister registers the instance again after its lease was lost.
func (r *Registration) reregister() {
	ctx, cancel := r.held.context(context.Background()) //nolint:forbidigo // it runs until the registration ends
	defer cancel()
	if err := r.persist(ctx, true); err != nil {
		r.held.end(err)
	}
}

// persist registers the instance, retrying through outages. worked is true if it was registered before.
func (r *Registration) persist(ctx context.Context, worked bool) error {
	for n := 1; ; n++ {
		err := r.registerOnLease(ctx, worked)
		lost := r.opts.Lease == nil && errors.Is(err, ErrLeaseNotFound) // the new lease has already expired
		if !lost || !pacing.Sleep(ctx, backoffFirst+backoff(n)) {
			return r.registry.client.stopped(ctx, err)
		}
	}
}

// registerOnLease registers on a new lease or the caller's lease. All attempts send the same request. Otherwise, an
// attempt with a lost response would look like another process with the same ID.
func (r *Registration) registerOnLease(ctx context.Context, worked bool) error {
	c, lease := r.registry.client, r.opts.Lease
	if lease == nil {
		err := c.persist(ctx, c.cfg.Timeout, c.newRetryLoop(worked), func(ctx context.Context) (err error) {
			lease, err = r.resumeOrHold(ctx)
			return err
		})
		if err != nil {
			return err
		}
	}
	id, initial := c.ids.next(), r.Instance()
	err := c.persist(ctx, c.cfg.Timeout, c.newRetryLoop(worked), func(ctx context.Context) error {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.held.over() {
			return context.Canceled // never register after Deregister
		}
		return r.begin(ctx, lease, id, initial)
	})
	if err != nil {
		r.revokeOwnLease(ctx, lease)
	}
	return err
}

// Update modifies the registered instance. Changes to Service and ID are ignored.
func (r *Registration) Update(ctx context.Context, change func(*Instance)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	before, changed := r.instance, r.instance
	changed.Metadata = maps.Clone(before.Metadata)
	change(&changed)
	changed.Service, changed.ID = before.Service, before.ID
	r.instance = changed
	return r.changed(ctx, r.update(ctx, r.lease, r.token), before)
}

// SetHealth sets the instance's health status, with an explanatory note.
func (r *Registration) SetHealth(ctx context.Context, health Health, note string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := r.instance
	r.instance.Health, r.instance.HealthNote = health, note
	err := r.registry.setHealth(ctx, &flotillav1.SetHealthRequest{Service: before.Service, Id: before.ID, Token: r.token, Health: health, Note: note})
	return r.changed(ctx, err, before)
}

// changed handles an update's outcome. If the lease was lost, the update is applied on re-registration.
func (r *Registration) changed(ctx context.Context, err error, before Instance) error {
	switch {
	case err == nil:
		return nil
	case r.opts.Lease == nil && !r.held.over() && (errors.Is(err, ErrInstanceNotFound) || errors.Is(err, ErrLeaseNotFound)):
		if lives, failed := r.leaseLives(ctx, r.lease); !lives {
			return markUnknown(failed, true)
		}
	case OutcomeUnknown(err):
		return err
	}
	r.instance = before
	return err
}

// Deregister permanently removes the instance. If the call fails, the instance expires after its TTL.
func (r *Registration) Deregister(ctx context.Context) error {
	if r.held.over() {
		return nil
	}
	r.held.end(nil)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forget()
	if r.opts.Lease == nil {
		defer func() { _ = r.lease.Revoke(ctx) }() // also rejects delayed requests
	}
	_, err := r.registry.deregister(ctx, &flotillav1.DeregisterInstanceRequest{Service: r.instance.Service, Id: r.instance.ID, Token: r.token})
	return err
}
