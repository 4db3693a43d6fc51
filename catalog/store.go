package catalog

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/internal/secrets"
	"github.com/flotillakv/flotilla/shards"
)

// store reads, caches and writes the records on the system shard. All components share one store.
type store struct {
	host      Host
	directory *Directory
	now       func() time.Time
	clock     *clustertime.Clock // nil if now is always trusted
	monitor   ShardMonitor       // may be nil
	rootKeys  *secrets.RootKeys  // may be nil
	log       *slog.Logger
	cache     *cache
	freshness freshness
	// manyDue holds a token after a bulk deletion. See ManyTenantsDue.
	manyDue chan struct{}
	// mark is the newest backup mark that this node has read. commit reloads it if it is stale.
	mark atomic.Pointer[knownMark]
}

// systemEpoch is the ownership epoch of the system namespace, which never moves.
const systemEpoch = 1

// cacheBytesMax limits the memory of the cached records. It is enough for 100,000 active tenants, each with an API key and a
// namespace.
const cacheBytesMax = 192 << 20

func (st *store) nowMS() uint64 { return uint64(st.now().UnixMilli()) }

// mayDelete reports whether the deadline of an automatic deletion has passed on a clock that can be trusted.
func (st *store) mayDelete(deadlineMS uint64) bool {
	return deadlineMS <= st.nowMS() && !st.clock.Defers(time.UnixMilli(int64(deadlineMS)))
}

// lookup returns a cached record or loads it. K2 limits how stale the result can be.
func (st *store) lookup(ctx context.Context, key string, load func(context.Context, shards.Consistency) (any, error)) (any, error) {
	f := st.cache.get(key)
	if st.freshness.usable(f) {
		return f.value, nil
	}
	if st.freshness.unreachable.Load() {
		// Do not cache the result: the watch may already have delivered a newer version (K1).
		if value, err := load(ctx, shards.Serializable); err == nil {
			return value, nil
		}
	}
	value, err := load(ctx, shards.Linearizable)
	if err == nil {
		st.cache.fill(key, value, f.generation)
		return value, nil
	}
	if f.known && f.value != nil {
		return f.value, nil // K2 allows a stale record while the shard is unreachable
	}
	return nil, err
}

// find looks up and decodes a record, using the cache. It returns missing if the record does not exist. decode must
// copy a string that it takes from a credential, or the cache would keep the request's whole header alive without counting it.
func find[T, R any, M pointer[R]](ctx context.Context, st *store, key string, missing error, decode func(M) (T, error)) (T, error) {
	value, err := st.lookup(ctx, key, func(ctx context.Context, as shards.Consistency) (any, error) {
		r, err := readAs(ctx, st, as, key, M(new(R)))
		if err != nil || !r.exists() {
			return nil, err
		}
		return decode(r.message)
	})
	found, ok := value.(T)
	if err == nil && !ok {
		err = missing
	}
	return found, err
}
