package flotilla

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/flotillakv/flotilla/sdk/go/internal/jsonvalue"
)

// TypedKV stores values of type T as JSON. Its reads return the decoded value, followed by the result of the KV
// method with the same name. If a stored value does not fit T, the error wraps the error from encoding/json.
type TypedKV[T any] struct{ kv *KV }

// JSON returns a view of kv whose values have type T.
func JSON[T any](kv *KV) *TypedKV[T] { return &TypedKV[T]{kv: kv} }

// Get is KV.Get for a typed value.
func (t *TypedKV[T]) Get(ctx context.Context, key string, opts *GetOptions) (value T, read *KeyValue, err error) {
	if read, err = t.kv.Get(ctx, key, opts); err == nil {
		err = decodeValue(read, &value)
	}
	return value, read, err
}

// GetWithTTL is KV.GetWithTTL for a typed value.
func (t *TypedKV[T]) GetWithTTL(ctx context.Context, key string) (value T, read *TTLResult, err error) {
	if read, err = t.kv.GetWithTTL(ctx, key); err == nil {
		err = decodeValue(&read.KeyValue, &value)
	}
	return value, read, err
}

// ExtendTTL is KV.ExtendTTL for a typed value.
func (t *TypedKV[T]) ExtendTTL(ctx context.Context, key string, opts *ExtendTTLOptions) (value T, read *TTLResult, err error) {
	if read, err = t.kv.ExtendTTL(ctx, key, opts); err == nil {
		err = decodeValue(&read.KeyValue, &value)
	}
	return value, read, err
}

// Put is KV.Put for a typed value. It fails if the value would not be read back equal, such as a string with invalid UTF-8.
func (t *TypedKV[T]) Put(ctx context.Context, key string, value T, opts *PutOptions) (*PutResult, error) {
	encoded, err := jsonvalue.Encode(&value) // the pointer finds MarshalJSON methods with either kind of receiver
	if err != nil {
		return nil, fmt.Errorf("flotilla: encode the value of key %q: %w", key, err)
	}
	return t.kv.Put(ctx, key, encoded, opts)
}

// UpdateOptions configures TypedKV.Update.
type UpdateOptions struct {
	// TTL, if set, starts a new TTL. By default, an existing key keeps its lease or its TTL and deadline, and a new
	// key does not expire.
	TTL time.Duration
	// IfExists makes the update fail with ErrKeyNotFound instead of creating the key.
	IfExists bool
	// Fence, if set, rejects the write unless the lock is still held.
	Fence *Fence
}

// Update reads a key, calls change to modify its value, writes the value and returns it. A missing key starts as the
// zero value. If change returns an error, Update returns that error and writes nothing. Whatever change leaves alone
// keeps its stored text, including the fields that T does not have. If that is not possible, Update fails.
//
// Update does not recreate a key that had a TTL or a lease as a permanent key. Unless opts sets a TTL, it returns
// ErrKeyNotFound for as long as the namespace's history has that key.
//
// If another client changes the key first, Update backs off and starts again, so change can run several times. It
// gives up at the context's deadline, or else after Config.Timeout.
func (t *TypedKV[T]) Update(ctx context.Context, key string, change func(value *T, exists bool) error, opts *UpdateOptions) (T, error) {
	ctx, cancel := context.WithDeadline(ctx, t.kv.client.deadline(ctx))
	defer cancel()
	var zero T
	own := *orZero(opts)
	for attempt := 1; ; attempt++ {
		value, conflict, err := t.tryUpdate(ctx, key, change, &own)
		switch {
		case err == nil:
			return value, nil
		case !conflict:
			return zero, err
		case !t.kv.client.backOff(ctx, backoff(attempt)):
			return zero, givenUp(ctx, err, false)
		}
	}
}

// tryUpdate makes one attempt. conflict is true if the key changed after the read, and the write can never be applied.
// It sets opts.IfExists if a later attempt would recreate an expiring key as a permanent key.
func (t *TypedKV[T]) tryUpdate(ctx context.Context, key string, change func(*T, bool) error, opts *UpdateOptions) (value T, conflict bool, err error) {
	value, read, err := t.Get(ctx, key, nil)
	exists := err == nil
	if !exists && (opts.IfExists || !errors.Is(err, ErrKeyNotFound)) {
		return value, false, err
	}
	if !exists && opts.TTL == 0 {
		if err := t.kv.checkHadNoLease(ctx, key); err != nil {
			return value, false, err
		}
	}
	if err := change(&value, exists); err != nil {
		return value, false, err
	}

	put := &PutOptions{IfAbsent: !exists, TTL: opts.TTL, Fence: opts.Fence}
	if exists {
		put.IfRevision, put.KeepLease = read.ModRevision, opts.TTL == 0 && read.Lease != 0
		opts.IfExists = opts.IfExists || put.KeepLease
		var merged []byte
		if merged, err = jsonvalue.Update(read.Value, &value); err != nil {
			return value, false, fmt.Errorf("flotilla: update the value of key %q: %w", key, err)
		}
		_, err = t.kv.Put(ctx, key, merged, put)
	} else {
		_, err = t.Put(ctx, key, value, put)
	}
	if errors.Is(err, ErrKeyExists) {
		return value, !OutcomeUnknown(err), err // a delayed attempt could still succeed if the key is deleted
	}
	return value, errors.Is(err, ErrRevisionMismatch) || errors.Is(err, ErrKeyNotFound), err
}

func decodeValue(kv *KeyValue, into any) error {
	if err := jsonvalue.Decode(kv.Value, into); err != nil {
		return fmt.Errorf("flotilla: decode the value of key %q: %w", kv.Key, err)
	}
	return nil
}
