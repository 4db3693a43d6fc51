package store

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// Host sends requests to shards, on any node.
type Host interface {
	Propose(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, command *internalv1.Command) (proto.Message, error)
	Query(ctx context.Context, shard shards.ShardID, ns tenancy.NamespaceID, c shards.Consistency, request proto.Message) (proto.Message, error)
}

// Store reads, caches and writes the records on the system shard. It is safe for concurrent use.
type Store struct {
	// Cache and Freshness are kept up to date by the catalog's watch and probes.
	Cache     *Cache
	Freshness Freshness

	host  Host
	known func() uint64
	// mark is the newest backup mark that this node has read. Commit reloads it if it is stale.
	mark atomic.Pointer[knownMark]
}

// New creates a store. known returns the newest catalog revision that the node has seen. A serializable read must not be older.
// Cached records are used for freshFor on the clock now (K2).
func New(host Host, known func() uint64, freshFor time.Duration, cacheBytes int, now func() time.Time) *Store {
	st := &Store{Cache: NewCache(cacheBytes), host: host, known: known}
	st.Freshness.init(freshFor, now)
	st.mark.Store(&knownMark{})
	return st
}

// systemEpoch is the ownership epoch of the system namespace, which never moves.
const systemEpoch = 1

// CacheBytesMax limits the memory of the cached records. It is enough for 100,000 active tenants, each with an API key and a
// namespace.
const CacheBytesMax = 192 << 20

// Lookup returns a cached record or loads it. K2 limits how stale the result can be.
func (st *Store) Lookup(ctx context.Context, key string, load func(context.Context, shards.Consistency) (any, error)) (any, error) {
	f := st.Cache.Get(key)
	if st.Freshness.usable(f) {
		return f.Value, nil
	}
	if st.Freshness.Unreachable.Load() {
		// Do not cache the result: the watch may already have delivered a newer version (K1).
		if value, err := load(ctx, shards.Serializable); err == nil {
			return value, nil
		}
	}
	value, err := load(ctx, shards.Linearizable)
	if err == nil {
		st.Cache.Fill(key, value, f.Generation)
		return value, nil
	}
	if f.Known && f.Value != nil {
		return f.Value, nil // K2 allows a stale record while the shard is unreachable
	}
	return nil, err
}

// Find looks up and decodes a record, using the cache. It returns missing if the record does not exist. decode must
// copy a string that it takes from a credential, or the cache would keep the request's whole header alive without counting it.
func Find[T, R any, M Pointer[R]](ctx context.Context, st *Store, key string, missing error, decode func(M) (T, error)) (T, error) {
	value, err := st.Lookup(ctx, key, func(ctx context.Context, as shards.Consistency) (any, error) {
		r, err := ReadAs(ctx, st, as, key, M(new(R)))
		if err != nil || !r.Exists() {
			return nil, err
		}
		return decode(r.Message)
	})
	found, ok := value.(T)
	if err == nil && !ok {
		err = missing
	}
	return found, err
}
