package flotilla

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// AddOptions configures KV.Add. Set at most one of IfRevision, IfExists and IfAbsent. See PutOptions for the
// other fields.
type AddOptions struct {
	IfRevision         uint64
	IfExists, IfAbsent bool
	Fence              *Fence
	RequestID          string
	// TTL makes a key that this call creates expire after this time, rounded up to whole seconds. An existing key
	// keeps its expiry time.
	TTL time.Duration
}

// AddResult is the result of KV.Add.
type AddResult struct {
	// Revision is the namespace's revision: the key's new ModRevision.
	Revision uint64
	// Value is the key's new value.
	Value int64
}

// Add atomically increments a key's decimal value, such as "-7", and returns the sum. A missing key is treated
// as 0 and created. Concurrent calls never conflict. On ErrNotANumber or ErrNumberOverflow, the key is
// unchanged.
func (k *KV) Add(ctx context.Context, key string, delta int64, opts *AddOptions) (*AddResult, error) {
	opts = orZero(opts)
	req := addRequest(key, delta, opts)
	req.Namespace, req.RequestId = k.namespace, k.client.ids.or(opts.RequestID)
	response := &flotillav1.AddResponse{}
	if err := k.client.operate(ctx, k.namespace, req, response); err != nil {
		return nil, err
	}
	return addResult(response), nil
}

func addRequest(key string, delta int64, opts *AddOptions) *flotillav1.AddRequest {
	req := &flotillav1.AddRequest{
		Key: []byte(key), Delta: delta, Precondition: precondition(opts.IfRevision, opts.IfExists, opts.IfAbsent), Fence: opts.Fence.proto(),
	}
	if opts.TTL != 0 {
		req.Key, req.TtlKey, req.Ttl = nil, req.GetKey(), durationpb.New(opts.TTL)
	}
	return req
}

func addResult(r *flotillav1.AddResponse) *AddResult {
	return &AddResult{Revision: r.GetRevision(), Value: r.GetValue()}
}

// OpAdd increments a counter. It ignores opts.RequestID.
func OpAdd(key string, delta int64, opts *AddOptions) Op {
	opts = orZero(opts)
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Add{Add: addRequest(key, delta, opts)}}, bytes: len(key)}
}
