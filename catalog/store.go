package catalog

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/shards"
)

// store reads, caches and writes the records on the system shard. All components share one store.
type store struct {
	host      Host
	directory *Directory
	now       func() time.Time
	log       *slog.Logger
	cache     *cache
	freshness freshness
	// mark is the newest backup mark that this node has read. commit reloads it if it is stale.
	mark atomic.Pointer[knownMark]
}

// systemEpoch is the ownership epoch of the system namespace, which never moves.
const systemEpoch = 1

// recordsCachedMax bounds the records kept in memory, of about 300 bytes each: those of
// 100,000 tenants.
const recordsCachedMax = 393_216

func (st *store) nowMS() uint64 { return uint64(st.now().UnixMilli()) }

// lookup finds a record in memory, or loads it. A record that it returns may be
// as old as K2 allows.
func (st *store) lookup(ctx context.Context, key string, load func(context.Context, shards.Consistency) (any, error)) (any, error) {
	f := st.cache.get(key)
	if st.freshness.usable(f) {
		return f.value, nil
	}
	if st.freshness.unreachable.Load() {
		// It is not kept: the watch may have shown a change of it already (K1).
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
		return f.value, nil // it cannot be reached, so K2 lets the old one be used
	}
	return nil, err
}

// find finds what a record says, mostly without leaving memory, or returns missing if there is no such record.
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
