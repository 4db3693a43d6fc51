package flotilla

import (
	"context"
	"iter"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Leases manages a namespace's leases, which keys can be attached to with PutOptions.Lease. A lease that is not
// renewed expires within a second after its TTL, never earlier, and its keys are deleted in one revision. Use
// Hold for automatic renewal.
type Leases struct {
	client    *Client
	namespace string
}

// GrantOptions configures Leases.Grant and Leases.Hold.
type GrantOptions struct {
	// ID is a positive lease ID. By default, the server chooses one.
	ID int64
	// RequestID is an idempotency key. See PutOptions.RequestID.
	RequestID string
}

// GrantResult describes a new lease.
type GrantResult struct {
	// ID is the lease ID.
	ID int64
	// TTL is the granted time to live, in whole seconds.
	TTL time.Duration
	// Revision is the namespace's revision.
	Revision uint64
}

// Grant creates a lease with a TTL of 1 s to 9,000,000,000 s, rounded up to whole seconds. It returns
// ErrLeaseExists if the ID is in use.
func (l *Leases) Grant(ctx context.Context, ttl time.Duration, opts *GrantOptions) (*GrantResult, error) {
	opts = orZero(opts)
	req := &flotillav1.GrantLeaseRequest{
		Namespace: l.namespace, RequestId: l.client.ids.or(opts.RequestID), Id: opts.ID, Ttl: durationpb.New(ttl),
	}
	response, err := callWithRetry(ctx, l.client, req, l.client.leases.GrantLease)
	if err != nil {
		return nil, err
	}
	return &GrantResult{ID: response.GetId(), TTL: response.GetTtl().AsDuration(), Revision: response.GetRevision()}, nil
}

// keepAliveIDsMax is how many leases one request renews.
const keepAliveIDsMax = 10_000

// KeepAlive renews leases once. It returns their TTLs in the order of ids, with 0 for a lease that no longer
// exists.
func (l *Leases) KeepAlive(ctx context.Context, ids ...int64) ([]time.Duration, error) {
	ttls := make([]time.Duration, 0, len(ids))
	for len(ids) > 0 {
		n := min(len(ids), keepAliveIDsMax)
		req := &flotillav1.KeepAliveRequest{Namespace: l.namespace, Ids: ids[:n]}
		response, err := callWithRetry(ctx, l.client, req, l.client.leases.KeepAlive)
		if err != nil {
			return nil, err
		}
		for _, kept := range response.GetLeases() {
			ttls = append(ttls, kept.GetTtl().AsDuration())
		}
		ids = ids[n:]
	}
	return ttls, nil
}

// RevokeResult is the result of Leases.Revoke.
type RevokeResult struct {
	// Revision is the namespace's revision after the operation.
	Revision uint64
	// Deleted is the number of keys deleted.
	Deleted uint64
}

// Revoke revokes a lease and deletes its keys. It returns ErrLeaseNotFound if the lease does not exist.
func (l *Leases) Revoke(ctx context.Context, id int64) (*RevokeResult, error) {
	req := &flotillav1.RevokeLeaseRequest{Namespace: l.namespace, RequestId: l.client.ids.next(), Id: id}
	response, err := callWithRetry(ctx, l.client, req, l.client.leases.RevokeLease)
	if err != nil {
		return nil, err
	}
	return &RevokeResult{Revision: response.GetRevision(), Deleted: response.GetDeleted()}, nil
}

// LeaseInfo describes a lease.
type LeaseInfo struct {
	// ID is the lease ID.
	ID int64
	// GrantedTTL is the granted time to live, in whole seconds.
	GrantedTTL time.Duration
	// RemainingTTL is the time until the lease expires. It is never negative.
	RemainingTTL time.Duration
	// Keys lists the attached keys in byte order, if requested.
	Keys []string
	// Revision is the namespace's revision.
	Revision uint64
}

// GetLeaseOptions configures Leases.Get.
type GetLeaseOptions struct {
	// Keys requests the attached keys.
	Keys bool
}

// Get returns a lease's state, or ErrLeaseNotFound.
func (l *Leases) Get(ctx context.Context, id int64, opts *GetLeaseOptions) (*LeaseInfo, error) {
	opts = orZero(opts)
	req := &flotillav1.GetLeaseRequest{Namespace: l.namespace, Id: id, Keys: opts.Keys}
	response, err := readWithRetry(ctx, l.client, req, l.client.leases.GetLease)
	if err != nil {
		return nil, err
	}
	info := &LeaseInfo{
		ID: response.GetId(), GrantedTTL: response.GetGrantedTtl().AsDuration(),
		RemainingTTL: response.GetRemainingTtl().AsDuration(), Revision: response.GetRevision(),
	}
	for _, key := range response.GetKeys() {
		info.Keys = append(info.Keys, string(key))
	}
	return info, nil
}

// List iterates over the lease IDs in ascending order. It is not a snapshot. Iteration stops after an error.
func (l *Leases) List(ctx context.Context) iter.Seq2[int64, error] {
	return list(func(after int64) (*flotillav1.ListLeasesResponse, error) {
		req := &flotillav1.ListLeasesRequest{Namespace: l.namespace, AfterId: after}
		return readWithRetry(ctx, l.client, req, l.client.leases.ListLeases)
	}, (*flotillav1.ListLeasesResponse).GetIds, func(id int64) int64 { return id })
}
