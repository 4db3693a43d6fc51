package flotilla

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// KV is a namespace's multi-version key-value store. Keys are 1 byte to 4 KiB, sorted in byte order. Values can
// be up to 1.5 MiB.
type KV struct {
	client    *Client
	namespace string
	// deferrable lets operations wait briefly to be batched with others. See pipeline.
	deferrable bool
}

// KeyValue is one version of a key.
type KeyValue struct {
	Key   string
	Value []byte
	// CreateRevision is the revision at which the key was created.
	CreateRevision uint64
	// ModRevision is the revision of this version.
	ModRevision uint64
	// Version counts the writes since the key was created, from 1.
	Version uint64
	// Lease is the lease that the key is attached to; 0 for none. A key with a TTL has its own lease, whose ID
	// changes when the key is recreated.
	Lease int64
}

func keyValue(kv *flotillav1.KeyValue) *KeyValue {
	if kv == nil {
		return nil
	}
	return &KeyValue{
		Key: string(kv.GetKey()), Value: kv.GetValue(),
		CreateRevision: kv.GetCreateRevision(), ModRevision: kv.GetModRevision(),
		Version: kv.GetVersion(), Lease: kv.GetLease(),
	}
}

// Fence makes a write fail unless the token still holds the lock.
type Fence struct {
	Lock  string
	Token uint64
}

func (f *Fence) proto() *flotillav1.Fence {
	if f == nil {
		return nil
	}
	return &flotillav1.Fence{Lock: f.Lock, Token: f.Token}
}

// GetOptions configures KV.Get. The zero value is a linearizable read of the latest version.
type GetOptions struct {
	// Revision is the revision to read at. It defaults to the latest.
	Revision uint64
	// Serializable allows a cheaper read from any replica, which may be stale.
	Serializable bool
}

// Get reads a key. It returns ErrKeyNotFound if the key does not exist.
func (k *KV) Get(ctx context.Context, key string, opts *GetOptions) (*KeyValue, error) {
	opts = orZero(opts)
	req := &flotillav1.GetRequest{
		Namespace: k.namespace, Key: []byte(key), Revision: opts.Revision, Serializable: opts.Serializable,
	}
	result, err := k.do(ctx, &flotillav1.Operation{Operation: &flotillav1.Operation_Get{Get: req}}, len(key))
	if err != nil {
		return nil, err
	}
	if kv := result.GetGet().GetKv(); kv != nil {
		return keyValue(kv), nil
	}
	return nil, notFound(key)
}

// PutOptions configures KV.Put. Set at most one of IfRevision, IfExists and IfAbsent.
type PutOptions struct {
	// IfRevision, if set, must equal the key's ModRevision, or the write fails with ErrRevisionMismatch.
	IfRevision uint64
	// IfExists makes the write fail with ErrKeyNotFound if the key does not exist.
	IfExists bool
	// IfAbsent makes the write fail with ErrKeyExists if the key exists.
	IfAbsent bool
	// Lease attaches the key to a lease.
	Lease int64
	// TTL makes the key expire after this time, rounded up to whole seconds. Each successful write
	// resets the timer. It cannot be combined with Lease or KeepLease.
	TTL time.Duration
	// KeepValue changes only the TTL or lease; the value must be nil.
	KeepValue bool
	// KeepLease keeps the key's current lease, or its TTL and deadline.
	KeepLease bool
	// PrevKV requests the key's previous version.
	PrevKV bool
	// Fence, if set, rejects the request unless the lock is still held.
	Fence *Fence
	// RequestID is an idempotency key. Set it to make your own retries safe, even across restarts. A different
	// write with the same ID fails with ErrRequestIDReused. By default, each call gets a new ID.
	RequestID string
}

// PutResult is the result of KV.Put.
type PutResult struct {
	// Revision is the namespace's revision: the key's new ModRevision.
	Revision uint64
	// PrevKV is the previous version, if it was requested and the key existed.
	PrevKV *KeyValue
}

// Put writes a key.
func (k *KV) Put(ctx context.Context, key string, value []byte, opts *PutOptions) (*PutResult, error) {
	opts = orZero(opts)
	if err := opts.checkTTL(); err != nil {
		return nil, err
	}
	req := putRequest(key, value, opts)
	req.Namespace, req.RequestId = k.namespace, k.client.ids.or(opts.RequestID)
	result, err := k.do(ctx, &flotillav1.Operation{Operation: &flotillav1.Operation_Put{Put: req}}, len(key)+len(value))
	if err != nil {
		return nil, err
	}
	return putResult(result.GetPut()), nil
}

func (o *PutOptions) checkTTL() error {
	if o.TTL < 0 || o.TTL > 0 && (o.Lease != 0 || o.KeepLease) {
		return invalid("ttl", "must be positive, and cannot be combined with Lease or KeepLease")
	}
	return nil
}

func putRequest(key string, value []byte, opts *PutOptions) *flotillav1.PutRequest {
	req := &flotillav1.PutRequest{
		Key: []byte(key), Value: value,
		Lease: opts.Lease, PrevKv: opts.PrevKV, IgnoreValue: opts.KeepValue, IgnoreLease: opts.KeepLease,
		Precondition: precondition(opts.IfRevision, opts.IfExists, opts.IfAbsent), Fence: opts.Fence.proto(),
	}
	if opts.TTL != 0 {
		req.Key, req.TtlKey, req.Ttl = nil, req.GetKey(), durationpb.New(opts.TTL)
	}
	return req
}

func putResult(r *flotillav1.PutResponse) *PutResult {
	return &PutResult{Revision: r.GetRevision(), PrevKV: keyValue(r.GetPrevKv())}
}

func precondition(revision uint64, exists, absent bool) *flotillav1.Precondition {
	if revision == 0 && !exists && !absent {
		return nil
	}
	p := &flotillav1.Precondition{MustExist: exists, MustNotExist: absent}
	if revision != 0 {
		p.ModRevision = &revision
	}
	return p
}

// DeleteOptions configures KV.Delete and KV.DeleteRange.
type DeleteOptions struct {
	// IfRevision, if set, must equal the key's ModRevision, or the call fails with ErrRevisionMismatch. It is not
	// supported for ranges.
	IfRevision uint64
	// IfExists makes the call fail with ErrKeyNotFound if the key is missing. It is not supported for ranges.
	IfExists bool
	// PrevKV requests the deleted versions.
	PrevKV bool
	// Fence, if set, rejects the request unless the lock is still held.
	Fence *Fence
	// RequestID is an idempotency key. See PutOptions.RequestID.
	RequestID string
}

// DeleteResult is the result of a deletion.
type DeleteResult struct {
	// Revision is the namespace's revision after the operation.
	Revision uint64
	// Deleted is the number of keys deleted.
	Deleted uint64
	// PrevKVs contains the deleted versions in key order, if requested.
	PrevKVs []*KeyValue
}

// Delete deletes a key. Deleting a missing key is not an error.
func (k *KV) Delete(ctx context.Context, key string, opts *DeleteOptions) (*DeleteResult, error) {
	opts = orZero(opts)
	return k.delete(ctx, deleteKey(key, opts), opts, len(key))
}

// DeleteRange removes all keys of a range in one revision, up to 100,000.
func (k *KV) DeleteRange(ctx context.Context, keys KeyRange, opts *DeleteOptions) (*DeleteResult, error) {
	opts = orZero(opts)
	return k.delete(ctx, deleteRange(keys, opts), opts, keys.size())
}

func deleteKey(key string, opts *DeleteOptions) *flotillav1.DeleteRequest {
	return &flotillav1.DeleteRequest{
		Target: &flotillav1.DeleteRequest_Key{Key: []byte(key)}, PrevKv: opts.PrevKV,
		Precondition: precondition(opts.IfRevision, opts.IfExists, false), Fence: opts.Fence.proto(),
	}
}

func deleteRange(keys KeyRange, opts *DeleteOptions) *flotillav1.DeleteRequest {
	return &flotillav1.DeleteRequest{
		Target: &flotillav1.DeleteRequest_Range{Range: keys.proto()}, PrevKv: opts.PrevKV,
		Precondition: precondition(opts.IfRevision, opts.IfExists, false), Fence: opts.Fence.proto(),
	}
}

func (k *KV) delete(ctx context.Context, req *flotillav1.DeleteRequest, opts *DeleteOptions, bytes int) (*DeleteResult, error) {
	req.Namespace, req.RequestId = k.namespace, k.client.ids.or(opts.RequestID)
	result, err := k.do(ctx, &flotillav1.Operation{Operation: &flotillav1.Operation_Delete{Delete: req}}, bytes)
	if err != nil {
		return nil, err
	}
	return deleteResult(result.GetDelete()), nil
}

func deleteResult(r *flotillav1.DeleteResponse) *DeleteResult {
	result := &DeleteResult{Revision: r.GetRevision(), Deleted: r.GetDeleted()}
	for _, kv := range r.GetPrevKvs() {
		result.PrevKVs = append(result.PrevKVs, keyValue(kv))
	}
	return result
}

// Compact discards the history before a revision.
func (k *KV) Compact(ctx context.Context, revision uint64) error {
	req := &flotillav1.CompactRequest{Namespace: k.namespace, RequestId: k.client.ids.next(), Revision: revision}
	_, err := callWithRetry(ctx, k.client, req, k.client.kv.Compact)
	return err
}

// clearUnknownIfRead clears the unknown-outcome flag if op is a read.
func clearUnknownIfRead(op *flotillav1.Operation, err error) error {
	if reads(op) {
		return clearUnknown(err)
	}
	return err
}

// reads reports whether op is read-only.
func reads(op *flotillav1.Operation) bool {
	if call := op.GetCall(); call != nil {
		return call.MessageIs((*flotillav1.GetWithTTLRequest)(nil)) || call.MessageIs((*flotillav1.GetRateLimitRequest)(nil))
	}
	return op.GetGet() != nil || op.GetRange() != nil
}

// mayLag reports whether op is a serializable read, which even a partitioned node can serve.
func mayLag(op *flotillav1.Operation) bool {
	return op.GetGet().GetSerializable() || op.GetRange().GetSerializable()
}

// operationOverheadBytes is the estimated encoding overhead per operation.
const operationOverheadBytes = 64

// defaultNamespace is used by requests that do not specify a namespace.
const defaultNamespace = "default"

// do sends an operation through the leader's pipeline, with retries.
func (k *KV) do(ctx context.Context, op *flotillav1.Operation, bytes int) (*flotillav1.OperationResult, error) {
	var result *flotillav1.OperationResult
	deadline := k.client.deadline(ctx)
	tracker := attemptTracker{all: k.client.endpoints}
	err := k.client.retry(ctx, deadline, reads(op), func(ctx context.Context) (err error) {
		// Each attempt needs its own envelope, because an abandoned attempt may still be being encoded.
		attempt := &flotillav1.Operation{Operation: op.GetOperation(), TraceParent: k.client.cfg.Tracing.parent(ctx)}
		index := k.client.endpoints.leader(cmp.Or(k.namespace, defaultNamespace))
		if mayLag(op) { // any replica can serve it, so spare the leader
			index = k.client.endpoints.serving(k.namespace)
		}
		tracker.start(index)
		p := k.client.pipelines[index]
		call, err := p.start(deadline, attempt, bytes+operationOverheadBytes, k.deferrable)
		if err == nil {
			result, err = p.wait(ctx, call, k.client.hedgeDelay(deadline))
		}
		if errors.Is(err, errSlow) {
			result, err = k.hedge(ctx, tracker, call)
			return err
		}
		if err != nil || !mayLag(op) {
			tracker.ended(err)
		}
		return err
	})
	if err != nil {
		return nil, k.explainRejection(ctx, op, clearUnknownIfRead(op, err))
	}
	if result.GetResult() == nil {
		return nil, &Error{Message: fmt.Sprintf("the server returned no result for operation %d", result.GetId())}
	}
	return result, nil
}

// hedge completes an attempt that is slow. Only then does a call need goroutines.
func (k *KV) hedge(ctx context.Context, tracker attemptTracker, slow *pending) (*flotillav1.OperationResult, error) {
	first := k.client.pipelines[tracker.index]
	return hedge[*flotillav1.OperationResult]{
		client: k.client, tracker: &tracker, namespace: k.namespace, reads: reads(slow.operation), after: k.client.hedgeDelay(slow.deadline),
		first: func(ctx context.Context) (*flotillav1.OperationResult, error) { return first.wait(ctx, slow, 0) },
		send: func(ctx context.Context, index int) (*flotillav1.OperationResult, error) {
			p := k.client.pipelines[index]
			// The copy may be encoded after the call has returned, when the caller can reuse its buffers.
			call, err := p.start(slow.deadline, proto.CloneOf(slow.operation), slow.bytes, false)
			if err != nil {
				return nil, err
			}
			return p.wait(ctx, call, 0)
		},
	}.run(ctx, 0)
}
