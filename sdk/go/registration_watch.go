package flotilla

import (
	"context"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// watch detects when another process replaces or deregisters the instance.
func (r *Registration) watch(lease *Lease, token uint64) {
	registered, stop := r.held.context(context.Background()) //nolint:forbidigo // it runs until the registration ends
	defer stop()
	ctx, cancel := lease.Context(registered)
	defer cancel()
	ended, err := r.awaitEnd(ctx, token)
	if err != nil {
		return // the lease or client has ended, which is handled elsewhere, or the wait is not allowed
	}
	c := r.registry.client
	lives := false
	err = c.persist(ctx, c.cfg.Timeout, c.newRetryLoop(true), func(ctx context.Context) (err error) {
		lives, err = r.leaseLives(ctx, lease)
		return err
	})
	if err != nil || !lives {
		return // losing the lease triggers re-registration
	}
	r.held.end(instanceEnded(r.Instance(), ended.GetReplaced()))
	r.mu.Lock()
	r.forget() // the caller's lease may outlive the registration
	r.mu.Unlock()
	r.revokeOwnLease(registered, lease)
}

// awaitEnd returns once the registration with a token has ended.
func (r *Registration) awaitEnd(ctx context.Context, token uint64) (ended *flotillav1.AwaitInstanceResponse, err error) {
	c, instance := r.registry.client, r.Instance()
	err = follow(ctx, c, c.newRetryLoop(true), func(wait *durationpb.Duration) *flotillav1.AwaitInstanceRequest {
		return &flotillav1.AwaitInstanceRequest{Namespace: r.registry.namespace, Service: instance.Service, Id: instance.ID, Token: token, Wait: wait}
	}, func(ctx context.Context, req *flotillav1.AwaitInstanceRequest) (*flotillav1.AwaitInstanceResponse, error) {
		if req.GetWait() == nil {
			return &flotillav1.AwaitInstanceResponse{}, nil // just registered, so skip the initial read
		}
		return c.services.AwaitInstance(ctx, req)
	}, func(response *flotillav1.AwaitInstanceResponse) bool {
		ended = response
		return !response.GetEnded()
	})
	return ended, err
}

// leaseLives checks a lease by renewing it, and notifies its holders if it is gone.
func (r *Registration) leaseLives(ctx context.Context, lease *Lease) (bool, error) {
	asked := time.Now()
	ttls, err := r.leases().KeepAlive(ctx, lease.ID())
	if err != nil {
		return false, err
	}
	r.registry.client.renewer.renewed(lease, asked, ttls[0])
	return ttls[0] > 0, nil
}

// instanceEnded returns the error for a registration that another client ended.
func instanceEnded(instance Instance, replaced bool) error {
	if replaced {
		return &Error{
			Code: connect.CodeAlreadyExists, Reason: flotillav1.Reason_REASON_NAME_TAKEN,
			Message: "another process has registered instance " + instance.ID + " of service " + instance.Service,
		}
	}
	return &Error{
		Code: connect.CodeNotFound, Reason: flotillav1.Reason_REASON_INSTANCE_NOT_FOUND,
		Message: "another client has deregistered instance " + instance.ID + " of service " + instance.Service,
	}
}
