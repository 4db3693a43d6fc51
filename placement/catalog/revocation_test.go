package catalog_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// revocable is a fake system shard with one revocable API key, "k". It runs on the fake clock.
type revocable struct {
	mu       sync.Mutex
	revision uint64
	revoked  uint64 // the revision of the revocation, or 0 while the key is valid
	delay    time.Duration
	down     error
	hang     bool          // makes current and new watches hang
	late     time.Duration // the delay of watch events
	reads    int           // the number of reads of the key
	watches  int           // the number of watches started
	changed  chan struct{}
}

// change calls f to modify the shard's state.
func (r *revocable) change(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
	close(r.changed)
	r.changed = make(chan struct{})
}

// revoke revokes the key.
func (r *revocable) revoke() {
	r.change(func() {
		r.revision++
		r.revoked = r.revision
	})
}

// keyReads returns the number of times that the API key was read.
func (r *revocable) keyReads() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.reads
}

// Query implements catalog.Host. The result reflects the start of the call, and may be stale when it returns.
func (r *revocable) Query(ctx context.Context, _ shards.ShardID, _ tenancy.NamespaceID, _ shards.Consistency, request proto.Message) (proto.Message, error) {
	r.mu.Lock()
	delay, revision, revoked := r.delay, r.revision, r.revoked
	r.mu.Unlock()
	select {
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case <-time.After(delay):
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.down != nil {
		return nil, r.down
	}
	get, ok := request.(*flotillav1.GetRequest)
	if !ok {
		return &flotillav1.RangeResponse{Revision: revision}, nil
	}
	response := &flotillav1.GetResponse{Revision: revision}
	if string(get.GetKey()) != "keys/k" {
		return response, nil
	}
	r.reads++
	if revoked == 0 {
		record, err := proto.Marshal(&internalv1.APIKeyRecord{Tenant: "t"})
		response.Kv = &flotillav1.KeyValue{Key: get.GetKey(), Value: record, ModRevision: 2}
		return response, err
	}
	return response, nil
}

// Propose implements catalog.Host.
func (r *revocable) Propose(context.Context, shards.ShardID, tenancy.TenantID, *internalv1.Command) (proto.Message, error) {
	return nil, errors.New("nothing is to be changed")
}

// Watch implements catalog.Host.
func (r *revocable) Watch(ctx context.Context, _ shards.ShardID, _ watch.Owner, spec watch.Spec) iter.Seq2[watch.Answer, error] {
	return func(yield func(watch.Answer, error) bool) {
		r.mu.Lock()
		r.watches++
		shown := r.revision
		r.mu.Unlock()
		if spec.From > 0 {
			shown = uint64(spec.From) - 1
		}
		if !yield(watch.Answer{Created: true, Revision: mvcc.Revision(shown)}, nil) {
			return
		}
		for {
			r.mu.Lock()
			changed, late, now := r.changed, r.late, r.revision
			if r.hang {
				now = shown
			}
			revoked := r.revoked > shown && r.revoked <= now
			r.mu.Unlock()
			if now > shown {
				<-time.After(late)
				answer := watch.Answer{Revision: mvcc.Revision(now)}
				if revoked {
					answer.Events = []*watch.Event{{Key: []byte("keys/k")}}
				}
				if !yield(answer, nil) {
					return
				}
				shown = now
				continue
			}
			select {
			case <-ctx.Done():
				yield(watch.Answer{}, context.Cause(ctx))
				return
			case <-changed:
			}
		}
	}
}

// followRevocable returns a catalog that watches a revocable shard and has cached its key.
func followRevocable(t *testing.T) (*catalog.Catalog, *revocable) {
	t.Helper()
	r := &revocable{revision: 5, changed: make(chan struct{})}
	c := follow(t, r, catalog.Config{}).Catalog
	<-time.After(10 * time.Second)
	require.NoError(t, keyHolds(t, c))
	before := r.keyReads()
	require.NoError(t, keyHolds(t, c))
	require.Equal(t, before, r.keyReads(), "the key is cached")
	return c, r
}

func keyHolds(t *testing.T, c *catalog.Catalog) error {
	t.Helper()
	_, err := c.APIKey(t.Context(), "k")
	return err
}

// Even if the catalog's watch on the system shard hangs, a revoked API key is rejected within 1 s, so that its streams close within 2 s
// (invariant K3 in internal/store/freshness.go).
func TestRevokedAPIKeyIsRejectedWhileTheCatalogWatchHangs(t *testing.T) {
	t.Parallel()
	const streamsAsk = time.Second // how often the gateway rechecks a stream's key
	for _, delay := range []time.Duration{0, time.Millisecond, 100 * time.Millisecond, 140 * time.Millisecond} {
		for after := time.Duration(1); after < 500*time.Millisecond; after += 61 * time.Millisecond {
			t.Run(fmt.Sprintf("%s after a poll, with a read latency of %s", after, delay), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					c, r := followRevocable(t)
					r.change(func() { r.delay, r.hang = delay, true })
					<-time.After(time.Second + after)
					r.revoke()
					began := time.Now()
					for keyHolds(t, c) == nil {
						<-time.After(time.Millisecond)
					}
					ended := time.Since(began)
					// A stream may have checked its key just before the catalog saw the revocation, so add one recheck interval.
					require.LessOrEqual(t, ended+streamsAsk, 2*time.Second)
					for range 500 { // the key stays rejected, whatever the watches do
						require.ErrorIs(t, keyHolds(t, c), tenancy.ErrUnauthenticated)
						<-time.After(10 * time.Millisecond)
					}
					synctest.Wait() // let a starting watch block before reading r.watches without the mutex
					require.Greater(t, r.watches, 2, "the catalog keeps replacing the hung watch")
				})
			})
		}
	}
}

// The catalog polls the system shard's revision to detect a hung watch. A poll that gets no response must not block later polls, or a
// revocation would go unnoticed.
func TestRevokedAPIKeyIsRejectedWhileARevisionPollHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, r := followRevocable(t)
		r.change(func() { r.delay, r.hang = time.Hour, true })
		<-time.After(501 * time.Millisecond)
		r.change(func() { r.delay = 0 })
		r.revoke()
		<-time.After(710 * time.Millisecond)
		require.ErrorIs(t, keyHolds(t, c), tenancy.ErrUnauthenticated)
	})
}

// The cache is bypassed while the watch hangs, and is used again once the watch catches up.
func TestCacheIsUsedAgainAfterAHungWatchRecovers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, r := followRevocable(t)
		r.change(func() { r.hang = true })
		r.change(func() { r.revision++ })
		<-time.After(900 * time.Millisecond) // too short for the hung watch to be replaced
		before := r.keyReads()
		require.NoError(t, keyHolds(t, c))
		require.NoError(t, keyHolds(t, c))
		require.Equal(t, before+2, r.keyReads(), "it is read each time")
		r.change(func() { r.hang = false })
		synctest.Wait()
		require.NoError(t, keyHolds(t, c))
		require.Equal(t, before+2, r.keyReads())
	})
}

// The catalog's cache must stay enabled if the system shard is briefly slow, as during an election, or if the watch on that shard lags
// slightly.
func TestCacheStaysEnabledDuringBriefSlowness(t *testing.T) {
	t.Parallel()
	for name, slow := range map[string]func(r *revocable){
		"its leader changes": func(r *revocable) {
			r.change(func() { r.delay = 1500 * time.Millisecond })
			<-time.After(1500 * time.Millisecond)
			r.change(func() { r.delay = 0 })
		},
		"its leader changes, with a change at the end and a late watch": func(r *revocable) {
			r.change(func() { r.delay, r.late = 1500*time.Millisecond, 190*time.Millisecond })
			<-time.After(1499 * time.Millisecond)
			r.change(func() { r.delay, r.revision = 0, r.revision+1 })
		},
		"all reads take long": func(r *revocable) {
			r.change(func() { r.delay = 1900 * time.Millisecond })
		},
		"changes all the time, and a watch that lags": func(r *revocable) {
			r.change(func() { r.late = 90 * time.Millisecond })
			for range 200 {
				r.change(func() { r.revision++ })
				<-time.After(17 * time.Millisecond)
			}
		},
		"each other read fails": func(r *revocable) {
			for range 20 {
				r.change(func() { r.down = errors.New("no leader") })
				<-time.After(500 * time.Millisecond)
				r.change(func() { r.down = nil })
				<-time.After(500 * time.Millisecond)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, r := followRevocable(t)
				before := r.keyReads()
				over := make(chan struct{})
				go func() { slow(r); close(over) }()
				for range 1000 {
					require.NoError(t, keyHolds(t, c))
					require.Equal(t, before, r.keyReads())
					<-time.After(10 * time.Millisecond)
				}
				<-over
			})
		})
	}
}

// A hung watch disables the catalog's cache. While the system shard is unreachable, however, the cache is used anyway.
func TestCacheIsUsedInAnOutageDespiteAHungWatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, r := followRevocable(t)
		r.change(func() { r.hang, r.revision = true, r.revision+1 })
		<-time.After(time.Second)
		require.NoError(t, keyHolds(t, c))
		r.change(func() { r.down = errors.New("no quorum") })
		before := r.keyReads()
		for range 10 {
			<-time.After(time.Minute)
			require.NoError(t, keyHolds(t, c))
		}
		require.Equal(t, before, r.keyReads())
		r.revoke()
		require.NoError(t, keyHolds(t, c))
		r.change(func() { r.down = nil })
		<-time.After(time.Second)
		require.ErrorIs(t, keyHolds(t, c), tenancy.ErrUnauthenticated)
	})
}
