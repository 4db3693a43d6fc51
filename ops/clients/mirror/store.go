package mirror

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// A Store is the source or the destination of a mirror.
type Store interface {
	// Revision returns the store's current revision. To learn it, Revision reads a key under the prefix, because the caller may
	// lack permission for other keys.
	Revision(ctx context.Context, prefix string) (uint64, error)
	// Get reads a key. It returns nil if the key does not exist.
	Get(ctx context.Context, key string) (*flotilla.KeyValue, error)
	// Range yields the keys with the prefix at the given revision, in sorted order. If keysOnly is set, values are omitted but
	// metadata is still returned.
	Range(ctx context.Context, prefix string, revision uint64, keysOnly bool) iter.Seq2[*flotilla.KeyValue, error]
	// Watch yields the changes from the given revision onward. The events of one revision always arrive in the same batch. It
	// fails with errCompacted if some of the changes have been compacted.
	Watch(ctx context.Context, prefix string, from uint64) iter.Seq2[[]*flotilla.Event, error]
	// Write applies the changes in one transaction. It returns errNoLease if a change refers to a lease that does not exist.
	Write(ctx context.Context, changes []*flotilla.Event) error

	// Leases returns the IDs of all leases. It requires full access.
	Leases(ctx context.Context) ([]int64, error)
	// TTL returns the TTL that a lease was granted with, or 0 if the lease does not exist.
	TTL(ctx context.Context, id int64) (time.Duration, error)
	// Grant creates a lease with the given ID. It does nothing if the lease already exists.
	Grant(ctx context.Context, id int64, ttl time.Duration) error
	// KeepAlive renews the leases. It returns errNoLease if any of them does not exist.
	KeepAlive(ctx context.Context, ids []int64) error
}

var (
	errCompacted = errors.New("the pending changes have been compacted")
	errNoLease   = errors.New("a lease has expired or was revoked")
)

// anyKey returns a non-empty key that starts with the prefix. The key does not have to exist.
func anyKey(prefix string) string { return cmp.Or(prefix, "revision") }

// Namespace is a Store backed by a Flotilla namespace.
type Namespace struct{ *flotilla.Namespace }

// Revision implements Store.
func (n Namespace) Revision(ctx context.Context, prefix string) (uint64, error) {
	read, err := n.KV.Txn(ctx, flotilla.Txn{Then: []flotilla.Op{flotilla.OpGet(anyKey(prefix))}})
	if err != nil {
		return 0, err
	}
	return read.Revision, nil
}

// Get implements Store.
func (n Namespace) Get(ctx context.Context, key string) (*flotilla.KeyValue, error) {
	kv, err := n.KV.Get(ctx, key, nil)
	if errors.Is(err, flotilla.ErrKeyNotFound) {
		return nil, nil //nolint:nilnil // nil means that the key does not exist
	}
	return kv, err
}

// Range implements Store.
func (n Namespace) Range(ctx context.Context, prefix string, revision uint64, keysOnly bool) iter.Seq2[*flotilla.KeyValue, error] {
	return func(yield func(*flotilla.KeyValue, error) bool) {
		for kv, err := range n.KV.Range(ctx, flotilla.Prefix(prefix), &flotilla.RangeOptions{Revision: revision, KeysOnly: keysOnly}) {
			if !yield(kv, compactedOf(err)) {
				return
			}
		}
	}
}

func compactedOf(err error) error {
	if _, compacted := errors.AsType[*flotilla.CompactedError](err); compacted {
		return errCompacted
	}
	return err
}

// Watch implements Store.
func (n Namespace) Watch(ctx context.Context, prefix string, from uint64) iter.Seq2[[]*flotilla.Event, error] {
	return func(yield func([]*flotilla.Event, error) bool) {
		for batch, err := range n.KV.WatchBatches(ctx, flotilla.Prefix(prefix), &flotilla.WatchOptions{From: from}) {
			if err != nil {
				yield(nil, compactedOf(err))
				return
			}
			if len(batch.Events) > 0 && !yield(batch.Events, nil) {
				return
			}
		}
	}
}

// Write implements Store.
func (n Namespace) Write(ctx context.Context, changes []*flotilla.Event) error {
	ops := make([]flotilla.Op, 0, len(changes))
	for _, c := range changes {
		if c.Deleted {
			ops = append(ops, flotilla.OpDelete(c.KV.Key, nil))
		} else {
			ops = append(ops, flotilla.OpPut(c.KV.Key, c.KV.Value, &flotilla.PutOptions{Lease: c.KV.Lease}))
		}
	}
	_, err := n.KV.Txn(ctx, flotilla.Txn{Then: ops})
	if errors.Is(err, flotilla.ErrLeaseNotFound) {
		return errNoLease
	}
	return err
}

// Leases implements Store.
func (n Namespace) Leases(ctx context.Context) (ids []int64, err error) {
	for id, err := range n.Namespace.Leases.List(ctx) {
		if err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	return ids, nil
}

// TTL implements Store.
func (n Namespace) TTL(ctx context.Context, id int64) (time.Duration, error) {
	info, err := n.Namespace.Leases.Get(ctx, id, nil)
	if errors.Is(err, flotilla.ErrLeaseNotFound) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return info.GrantedTTL, nil
}

// Grant implements Store.
func (n Namespace) Grant(ctx context.Context, id int64, ttl time.Duration) error {
	_, err := n.Namespace.Leases.Grant(ctx, ttl, &flotilla.GrantOptions{ID: id})
	if errors.Is(err, flotilla.ErrLeaseExists) {
		return nil
	}
	return err
}

// KeepAlive implements Store.
func (n Namespace) KeepAlive(ctx context.Context, ids []int64) error {
	ttls, err := n.Namespace.Leases.KeepAlive(ctx, ids...)
	if slices.Contains(ttls, 0) {
		return errNoLease
	}
	return err
}
