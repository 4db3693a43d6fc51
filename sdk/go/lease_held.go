package flotilla

import (
	"context"
	"fmt"
	"time"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Hold grants a lease and renews it until it is revoked or released, or the client is closed. All of a client's
// leases are renewed over one stream.
//
//	lease, err := ns.Leases.Hold(ctx, 15*time.Second, nil)
//	if err != nil {
//		return err
//	}
//	defer lease.Revoke(context.WithoutCancel(ctx))
//	ns.KV.Put(ctx, "workers/7", address, &flotilla.PutOptions{Lease: lease.ID()})
//	select {
//	case <-lease.Lost():
//		return lease.Err() // stop acting as the owner
//	...
func (l *Leases) Hold(ctx context.Context, ttl time.Duration, opts *GrantOptions) (*Lease, error) {
	return l.grantAndHold(ctx, ttl, 0, opts)
}

func (l *Leases) grantAndHold(ctx context.Context, ttl, notice time.Duration, opts *GrantOptions) (*Lease, error) {
	asked := time.Now()
	granted, err := l.Grant(ctx, ttl, opts)
	if err != nil {
		return nil, err
	}
	return l.hold(granted.ID, granted.TTL, notice, asked)
}

// Resume is like Hold for an existing lease, such as after a restart. It returns ErrLeaseNotFound if the lease
// does not exist.
func (l *Leases) Resume(ctx context.Context, id int64) (*Lease, error) {
	asked := time.Now()
	ttls, err := l.KeepAlive(ctx, id)
	if err != nil {
		return nil, err
	}
	if ttls[0] == 0 {
		return nil, leaseLost(id, "does not exist or has expired", nil)
	}
	return l.hold(id, ttls[0], 0, asked)
}

func (l *Leases) hold(id int64, ttl, notice time.Duration, asked time.Time) (*Lease, error) {
	lease := &Lease{leases: l, id: id, ttl: ttl, notice: notice, held: newHolding()}
	return lease, l.client.renewer.add(lease, asked)
}

// A Lease is a lease that the client renews automatically. It is safe for concurrent use.
type Lease struct {
	leases *Leases
	id     int64
	ttl    time.Duration
	// notice is how long before expiration the lease is reported as lost.
	notice time.Duration
	held   *holding

	// Owned by the leaseRenewer.
	renewal renewalState
}

// ID returns the lease ID, for use in PutOptions.Lease.
func (l *Lease) ID() int64 { return l.id }

// TTL returns the lease's time to live.
func (l *Lease) TTL() time.Duration { return l.ttl }

// Lost returns a channel that is closed when the lease ends on the server, cannot be renewed within its TTL, or
// is released. After that, other clients may own the resources that it protected.
func (l *Lease) Lost() <-chan struct{} { return l.held.lost }

// LostBy returns the time at which Lost will be closed unless the lease is renewed. An external watchdog can
// use it in case this process is paused.
func (l *Lease) LostBy() time.Time { return l.leases.client.renewer.lostBy(l) }

// Err returns ErrLeaseNotFound if the lease was lost. It is nil while held, and after Revoke or Release.
func (l *Lease) Err() error { return l.held.reason() }

// Context returns a context that is canceled when the lease is lost, with Err as its cause. You must call the
// cancel function.
func (l *Lease) Context(parent context.Context) (context.Context, context.CancelFunc) {
	return l.held.context(parent)
}

// Revoke revokes the lease and deletes its keys. Renewal stops even if the call fails. It returns
// ErrLeaseNotFound if the lease has already expired.
func (l *Lease) Revoke(ctx context.Context) error {
	l.Release()
	_, err := l.leases.Revoke(ctx, l.id)
	return err
}

// Release stops renewing the lease. It expires after its TTL, unless another process resumes it.
func (l *Lease) Release() {
	l.leases.client.renewer.remove(l)
	l.end(nil)
}

func (l *Lease) end(err error) { l.held.end(err) }

// leaseLost returns the error for a lost lease.
func leaseLost(id int64, why string, cause error) error {
	message := fmt.Sprintf("the lease %d %s", id, why)
	if cause != nil {
		message += fmt.Sprintf(": %v", cause)
	}
	return &Error{
		Code: connect.CodeNotFound, Reason: flotillav1.Reason_REASON_LEASE_NOT_FOUND, Message: message, cause: cause,
	}
}
