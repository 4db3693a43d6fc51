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
)

// RegisterOptions says how to register an instance.
type RegisterOptions struct {
	// TTL is after how long without a sign of this process the instance is gone, in whole seconds.
	// Default 15 s.
	TTL time.Duration
	// Lease is one that is held, for the registration to go with. Default one of its own: only then does
	// the instance register again by itself when the lease was lost.
	Lease *Lease
	// Wait makes Register go on trying for as long as its context lasts, as Locks.Acquire does: over an outage, and
	// over refusals that pass, as while the tenant is suspended or has reached a limit.
	Wait bool
}

// Register registers an instance for as long as this process lives, or until Deregister. If its lease is
// lost, as over a long outage or while the tenant was suspended, it registers again by itself, with what it said
// last. Register itself fails at once if the server refuses, unless RegisterOptions.Wait is set.
//
//	instance, err := ns.Registry.Register(ctx, flotilla.Instance{Service: "orders", Address: address, Port: 8080}, nil)
//	if err != nil {
//		return err
//	}
//	defer instance.Deregister(context.WithoutCancel(ctx))
//
// An instance that another process has registered under the same id is replaced, and that process is told by
// Registration.Done. So it is when somebody deregisters the instance.
func (r *Registry) Register(ctx context.Context, instance Instance, opts *RegisterOptions) (*Registration, error) {
	opts = orNone(opts)
	if opts.Lease != nil && opts.TTL != 0 {
		return nil, invalid("lease", "has a TTL of its own: leave TTL out")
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
		registered.letGo(ctx, lease)
		return nil, err
	}
	return registered, nil
}

// A Registration is an instance that this process has registered. Safe for concurrent use.
type Registration struct {
	registry *Registry
	opts     RegisterOptions
	// held ends when it is deregistered, or cannot go on.
	held *holding

	mu sync.Mutex // one request after the other, so that the last one holds
	// instance is what it says of itself.
	instance Instance
	token    uint64
	lease    *Lease
	forget   func()
}

// Instance is what the process says of itself.
func (r *Registration) Instance() Instance {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.instance
}

// Done is closed when the instance is not registered any more, and does not register again by itself: it was
// deregistered, another process has taken its id, or the server refuses it for good, as with a credential that has
// been unknown for minutes.
func (r *Registration) Done() <-chan struct{} { return r.held.lost }

// Err is why Done is closed: nil after Deregister, ErrInstanceNotFound if somebody else has deregistered it, and
// ErrNameTaken if another process has its id.
func (r *Registration) Err() error { return r.held.reason() }

// hold begins a lease that the registration has for itself.
func (r *Registration) hold(ctx context.Context) (*Lease, error) {
	return r.leases().Hold(ctx, cmp.Or(r.opts.TTL, claimTTLDefault), nil)
}

// letGo ends such a lease, with what may have been registered on it; or it ends by itself.
func (r *Registration) letGo(ctx context.Context, lease *Lease) {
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

// begin registers what the instance said on a lease, after which the end of both is looked after. The id names the
// request. It needs mu.
func (r *Registration) begin(ctx context.Context, lease *Lease, id string, said Instance) error {
	response, err := r.send(ctx, &flotillav1.RegisterInstanceRequest{RequestId: id, Instance: said.proto(), Lease: lease.ID(), FormerToken: r.token})
	if err != nil {
		return err
	}
	if !reflect.DeepEqual(said, r.instance) { // it was changed since the first attempt
		err := r.update(ctx, lease, response.GetToken())
		if err != nil && !errors.Is(err, ErrInstanceNotFound) { // if it has ended since, that is found out below
			return err
		}
	}
	r.token, r.lease = response.GetToken(), lease
	r.forget = lease.held.onEnd(func(why error) {
		if why == nil || r.opts.Lease != nil || errors.Is(why, ErrClosed) {
			r.held.end(why)
			return
		}
		go r.again()
	})
	go r.watch(lease, r.token) //nolint:gosec // it goes on for as long as the registration does
	return nil
}

// update has a registration say what the instance says now. It needs mu.
func (r *Registration) update(ctx context.Context, lease *Lease, token uint64) error {
	_, err := r.send(ctx, &flotillav1.RegisterInstanceRequest{RequestId: r.registry.client.ids.next(), Instance: r.instance.proto(), Lease: lease.ID(), Token: token})
	return err
}

func (r *Registration) send(ctx context.Context, req *flotillav1.RegisterInstanceRequest) (*flotillav1.RegisterInstanceResponse, error) {
	req.Namespace = r.registry.namespace
	return tryAgain(ctx, r.registry.client, req, r.registry.client.services.RegisterInstance)
}

// again registers the instance anew after its lease was lost, over any outage.
func (r *Registration) again() {
	ctx, cancel := r.held.context(context.Background()) //nolint:forbidigo // it goes on for as long as the registration does
	defer cancel()
	if err := r.persist(ctx, true); err != nil {
		r.held.end(err)
	}
}

// persist registers the instance over any outage. worked says that it was registered before: see lasting.
func (r *Registration) persist(ctx context.Context, worked bool) error {
	for n := 1; ; n++ {
		err := r.anew(ctx, worked)
		lost := r.opts.Lease == nil && errors.Is(err, ErrLeaseNotFound) // the new lease has ended meanwhile
		if !lost || !sleep(ctx, time.Now().Add(time.Hour), backoffFirst+backoff(n)) {
			return r.registry.client.stopped(ctx, err)
		}
	}
}

// anew registers the instance on a new lease, or on the caller's. All attempts are the same request: else one whose answer
// was lost would look like another process that has the id.
func (r *Registration) anew(ctx context.Context, worked bool) error {
	c, lease := r.registry.client, r.opts.Lease
	if lease == nil {
		err := c.persist(ctx, c.cfg.Timeout, c.newLasting(worked), func(ctx context.Context) (err error) {
			lease, err = r.hold(ctx)
			return err
		})
		if err != nil {
			return err
		}
	}
	id, said := c.ids.next(), r.Instance()
	err := c.persist(ctx, c.cfg.Timeout, c.newLasting(worked), func(ctx context.Context) error {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.held.over() {
			return context.Canceled // Deregister is not to be followed by this
		}
		return r.begin(ctx, lease, id, said)
	})
	if err != nil {
		r.letGo(ctx, lease)
	}
	return err
}

// Update changes what the instance says of itself, but for its service and id.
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

// SetHealth changes how the instance says that it is, and why.
func (r *Registration) SetHealth(ctx context.Context, health Health, note string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := r.instance
	r.instance.Health, r.instance.HealthNote = health, note
	err := r.registry.setHealth(ctx, &flotillav1.SetHealthRequest{Service: before.Service, Id: before.ID, Token: r.token, Health: health, Note: note})
	return r.changed(ctx, err, before)
}

// changed concludes a change. If the lease was lost meanwhile it is made when the instance registers again.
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

// Deregister removes the instance, and nothing brings it back. If it fails the instance is gone after the
// TTL.
func (r *Registration) Deregister(ctx context.Context) error {
	if r.held.over() {
		return nil
	}
	r.held.end(nil)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forget()
	if r.opts.Lease == nil {
		defer func() { _ = r.lease.Revoke(ctx) }() // what comes late is refused with it
	}
	_, err := r.registry.deregister(ctx, &flotillav1.DeregisterInstanceRequest{Service: r.instance.Service, Id: r.instance.ID, Token: r.token})
	return err
}
