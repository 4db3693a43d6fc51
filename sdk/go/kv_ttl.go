package flotilla

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// TTLResult is a key with its remaining time.
type TTLResult struct {
	KeyValue
	// Expires is true if the key has a TTL or a lease.
	Expires bool
	// RemainingTTL is the time until the key expires. It is 0 if the key is about to be deleted, or does not expire.
	RemainingTTL time.Duration
}

// GetWithTTL reads a key and its remaining time. It returns ErrKeyNotFound if the key does not exist.
func (k *KV) GetWithTTL(ctx context.Context, key string) (*TTLResult, error) {
	response := &flotillav1.GetWithTTLResponse{}
	if err := k.operate(ctx, &flotillav1.GetWithTTLRequest{Namespace: k.namespace, Key: []byte(key)}, response); err != nil {
		return nil, err
	}
	return ttlResult(key, response.GetKv(), response.GetRemainingTtl())
}

// checkHadNoLease returns ErrKeyNotFound if a missing key had a TTL or a lease. A 0.5.0 server cannot tell.
func (k *KV) checkHadNoLease(ctx context.Context, key string) error {
	response := &flotillav1.GetWithTTLResponse{}
	err := k.operate(ctx, &flotillav1.GetWithTTLRequest{Namespace: k.namespace, Key: []byte(key)}, response)
	if response.GetHadLease() {
		return fmt.Errorf("%w: it had a TTL or a lease, so set a TTL or use Put to create it again", notFound(key))
	}
	return err
}

// ExtendTTLOptions configures KV.ExtendTTL.
type ExtendTTLOptions struct {
	// TTL is the new TTL, counted from now and rounded up to whole seconds. It defaults to the key's current TTL.
	TTL time.Duration
	// Fence, if set, rejects the request unless the lock is still held.
	Fence *Fence
}

// ExtendTTL reads a key and restarts its TTL. It never shortens the remaining time, and does not change the key's
// revision or notify watches. A key without a TTL of its own is only read. It returns the same errors as GetWithTTL.
func (k *KV) ExtendTTL(ctx context.Context, key string, opts *ExtendTTLOptions) (*TTLResult, error) {
	opts = orZero(opts)
	req := &flotillav1.ExtendTTLRequest{Namespace: k.namespace, RequestId: k.client.ids.next(), Key: []byte(key), Fence: opts.Fence.proto()}
	if opts.TTL != 0 {
		req.Ttl = durationpb.New(opts.TTL)
	}
	response := &flotillav1.ExtendTTLResponse{}
	if err := k.operate(ctx, req, response); err != nil {
		return nil, err
	}
	return ttlResult(key, response.GetKv(), response.GetRemainingTtl())
}

// TTLOptions configures KV.SetTTL and KV.RemoveTTL. See PutOptions for the fields.
type TTLOptions struct {
	IfRevision uint64
	Fence      *Fence
	RequestID  string
}

// SetTTL makes a key expire after ttl, rounded up to whole seconds, in place of its current TTL or lease. It is a
// write that keeps the value. It returns ErrKeyNotFound if the key does not exist.
func (k *KV) SetTTL(ctx context.Context, key string, ttl time.Duration, opts *TTLOptions) (*PutResult, error) {
	if ttl <= 0 {
		return nil, invalid("ttl", "must be positive")
	}
	return k.replaceTTL(ctx, key, ttl, orZero(opts))
}

// RemoveTTL removes a key's TTL or detaches it from its lease, so that it no longer expires. It is a write that keeps
// the value. It returns ErrKeyNotFound if the key does not exist.
func (k *KV) RemoveTTL(ctx context.Context, key string, opts *TTLOptions) (*PutResult, error) {
	return k.replaceTTL(ctx, key, 0, orZero(opts))
}

func (k *KV) replaceTTL(ctx context.Context, key string, ttl time.Duration, opts *TTLOptions) (*PutResult, error) {
	return k.Put(ctx, key, nil, &PutOptions{KeepValue: true, TTL: ttl, IfRevision: opts.IfRevision, Fence: opts.Fence, RequestID: opts.RequestID})
}

func ttlResult(key string, kv *flotillav1.KeyValue, remaining *durationpb.Duration) (*TTLResult, error) {
	if kv == nil {
		return nil, notFound(key)
	}
	return &TTLResult{KeyValue: *keyValue(kv), Expires: remaining != nil, RemainingTTL: remaining.AsDuration()}, nil
}
