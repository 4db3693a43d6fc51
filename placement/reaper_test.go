package placement

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/purge"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// deletions is a fake catalog of deleted tenants and namespaces.
type deletions struct {
	mu sync.Mutex
	// tenants and purges are maps. They hold the number of delete steps that each deleted tenant and each deleted namespace,
	// respectively, still needs. Listings return the tenants and namespaces in key order.
	tenants map[tenancy.TenantID]int
	purges  map[tenancy.NamespaceID]int
	// down is the set of unreachable shards. If the field named failing is set, all shards and all listings return errors.
	down    map[shards.ShardID]bool
	failing bool
	// keys is the number of deleted API keys whose last-use time is still stored.
	keys int
	// slices is the number of delete commands that each namespace has received.
	slices map[tenancy.NamespaceID]int
}

// stuckTenant is the name of a tenant that the fake catalog always fails to erase.
const stuckTenant = "stuck"

var errDown = errors.New("the shard cannot be reached")

func (d *deletions) DueTenants(_ context.Context, limit uint64) (list []tenancy.TenantID, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.failing {
		return nil, errDown
	}
	for tenant := range d.tenants {
		list = append(list, tenant)
	}
	slices.Sort(list)
	return list[:min(len(list), int(limit))], nil
}

func (d *deletions) EraseBatch(_ context.Context, tenants []tenancy.TenantID) (gone []tenancy.TenantID, _ []namespaces.Purge, _ error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, tenant := range tenants {
		if tenant == stuckTenant {
			return gone, nil, errDown
		}
		if d.tenants[tenant]--; d.tenants[tenant] <= 0 {
			delete(d.tenants, tenant)
			gone = append(gone, tenant)
		}
	}
	return gone, nil, nil
}

func (d *deletions) PurgedAll(_ context.Context, list []namespaces.Purge) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, p := range list {
		delete(d.purges, p.Namespace)
	}
	return nil
}

func (*deletions) SaveStoredUsage(context.Context, []namespaces.Purge) error { return nil }
func (*deletions) ManyTenantsDue() <-chan struct{}                           { return nil }
func (*deletions) Index(context.Context) (bool, error)                       { return false, nil }
func (*deletions) ForgetChanges(context.Context) (bool, error)               { return false, nil }

func (d *deletions) Purges(_ context.Context, limit uint64) (list []namespaces.Purge, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.failing {
		return nil, errDown
	}
	var ids []tenancy.NamespaceID
	for id := range d.purges {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	for _, id := range ids[:min(len(ids), int(limit))] {
		list = append(list, namespaces.Purge{Namespace: id, Shard: shardOf(id)})
	}
	return list, nil
}

// shardOf puts the first hundred namespaces on shard 2, the rest on shard 3.
func shardOf(id tenancy.NamespaceID) shards.ShardID {
	if id <= 100 {
		return 2
	}
	return 3
}

func (d *deletions) DropSlice(_ context.Context, p namespaces.Purge, rows uint32) (bool, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.down[p.Shard] || d.failing {
		return false, errDown
	}
	d.slices[p.Namespace]++
	d.purges[p.Namespace] = max(d.purges[p.Namespace], 1) - 1
	return d.purges[p.Namespace] > 0, nil
}

func (d *deletions) ForgetKeyUses(context.Context) (bool, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.failing {
		return false, errDown
	}
	d.keys = max(d.keys, 1) - 1
	return d.keys > 0, nil
}

func (d *deletions) ForgetUsage(context.Context) (bool, error) { return false, nil }

func (d *deletions) NumberTenants(context.Context) (bool, error) { return false, nil }

func (d *deletions) left() (tenants, namespaces int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.tenants), len(d.purges)
}

func (d *deletions) remaining(id tenancy.NamespaceID) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.purges[id]
}

// leading is a fake implementation of the Leaders interface. The test can change which node it reports as the leader.
type leading struct {
	mu   sync.Mutex
	node string
}

func (l *leading) Leader(shards.ShardID) (string, uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.node, 1
}

func (l *leading) set(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.node = node
}

func newDeletions(namespaces ...int) *deletions {
	d := &deletions{
		tenants: map[tenancy.TenantID]int{}, purges: map[tenancy.NamespaceID]int{},
		down: map[shards.ShardID]bool{}, slices: map[tenancy.NamespaceID]int{},
	}
	for i, slices := range namespaces {
		d.purges[tenancy.NamespaceID(i+1)] = slices
	}
	return d
}

// reap runs a reaper (the task that purges deleted tenants and namespaces) for each of the given nodes. It returns a function that stops
// all of them.
func reap(t *testing.T, l Leaders, d Deletions, nodes ...string) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	for _, node := range nodes {
		running.Go(func() {
			if err := NewReaper(node, l, d, slog.New(slog.DiscardHandler)).Run(ctx); err != nil {
				t.Errorf("reap: %v", err)
			}
		})
	}
	return func() { cancel(); running.Wait() }
}

// If leadership changes while deleted data is being purged, the new leader finishes the purge.
func TestPurgingResumesOnANewLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, d := &leading{node: "a"}, newDeletions(500, 3)
		d.tenants["acme"], d.tenants["beta"] = 3, 1
		d.keys = 5
		stop := reap(t, l, d, "a", "b")
		<-time.After(time.Second)
		_, namespaces := d.left()
		require.Equal(t, 1, namespaces, "the small namespace did not wait for the large one")
		require.Positive(t, d.remaining(1))
		l.set("b")
		<-time.After(20 * time.Second)
		synctest.Wait()
		tenants, namespaces := d.left()
		require.Zero(t, tenants+namespaces)
		require.Zero(t, d.keys)
		require.Equal(t, map[tenancy.NamespaceID]int{1: 500, 2: 3}, d.slices, "each slice is deleted once")
		stop()
	})
}

// Two reapers (the tasks that purge deleted data) can run concurrently, as happens when two nodes both believe that they lead. Everything
// is still removed.
func TestTwoNodesCanPurgeConcurrently(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newDeletions(20, 0, 7, 1)
		d.tenants["acme"] = 5
		stop := reap(t, &leading{node: "a"}, d, "a", "a")
		<-time.After(20 * time.Second)
		synctest.Wait()
		tenants, namespaces := d.left()
		require.Zero(t, tenants+namespaces)
		stop()
	})
}

// Even a large number of deleted namespaces on an unreachable shard does not block the purging of other shards.
func TestPurgingSkipsUnreachableShards(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		slices := make([]int, 120)
		d := newDeletions(slices...)
		d.down[2] = true
		stop := reap(t, &leading{node: "a"}, d, "a")
		<-time.After(time.Hour)
		synctest.Wait()
		_, namespaces := d.left()
		require.Equal(t, 100, namespaces)

		d.mu.Lock()
		d.down[2], d.failing = false, true
		d.mu.Unlock()
		<-time.After(10 * time.Second)
		d.mu.Lock()
		d.failing = false
		d.mu.Unlock()
		<-time.After(time.Minute)
		synctest.Wait()
		_, namespaces = d.left()
		require.Zero(t, namespaces)
		stop()
	})
}

// atomicErasing fails a whole batch if one of its tenants fails, as a transaction does.
type atomicErasing struct{ *deletions }

func (d atomicErasing) EraseBatch(ctx context.Context, tenants []tenancy.TenantID) (gone []tenancy.TenantID, purges []namespaces.Purge, err error) {
	if slices.Contains(tenants, stuckTenant) {
		return nil, nil, errDown
	}
	return d.deletions.EraseBatch(ctx, tenants)
}

func TestTenantThatCannotBeErasedDoesNotBlockOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newDeletions()
		d.tenants[stuckTenant] = 1
		for i := range 20 {
			d.tenants[tenancy.TenantID(fmt.Sprint("tenant-", i))] = 1
		}
		stop := reap(t, &leading{node: "a"}, atomicErasing{d}, "a")
		<-time.After(10 * time.Minute)
		stop()
		require.Equal(t, map[tenancy.TenantID]int{stuckTenant: 1}, d.tenants)
	})
}

func TestManySmallNamespacesArePurgedBeforeDeletedTenantsAreErased(t *testing.T) {
	t.Parallel()
	small := func() *deletions { return newDeletions(make([]int, 2*listingMax)...) }
	for name, c := range map[string]struct {
		deletions func() *deletions
		waits     bool
	}{
		"small ones":           {small, true},
		"one of them is large": {func() *deletions { d := small(); d.purges[1] = 1000; return d }, true},
		"some are stuck":       {func() *deletions { d := small(); d.down[2] = true; return d }, true},
		"all are stuck":        {func() *deletions { d := small(); d.down[2], d.down[3] = true, true; return d }, false},
		"all are large":        {func() *deletions { return newDeletions(slices.Repeat([]int{1000}, listingMax)...) }, false},
		"few":                  {func() *deletions { return newDeletions(1, 1) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := c.deletions()
				d.tenants["acme"] = 1
				NewReaper("a", &leading{node: "a"}, d, slog.New(slog.DiscardHandler)).runOnce(t.Context())
				require.Equal(t, c.waits, len(d.tenants) == 1)
			})
		})
	}
}

// slowLooks is a fake catalog whose listings are empty and slow. It delays each listing by the next of the given durations, and
// records the time of each call.
type slowLooks struct {
	*deletions

	takes []time.Duration
	at    []time.Time
}

func (d *slowLooks) Purges(context.Context, uint64) ([]namespaces.Purge, error) {
	d.at = append(d.at, time.Now())
	if len(d.at) <= len(d.takes) {
		<-time.After(d.takes[len(d.at)-1])
	}
	return nil, nil
}

func TestPurgingBacksOffAfterTwoSlowCatalogListings(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := &slowLooks{deletions: newDeletions(), takes: []time.Duration{time.Second, time.Second, 5 * time.Second, 5 * time.Second, 0}}
		stop := reap(t, &leading{node: "a"}, d, "a")
		<-time.After(5 * time.Minute)
		stop()
		var rests []time.Duration
		for i, took := range d.takes {
			rests = append(rests, d.at[i+1].Sub(d.at[i])-took)
		}
		require.Equal(t, []time.Duration{reaperEvery, 20 * time.Second, 20 * time.Second, reaperEveryMax, reaperEvery}, rests)
	})
}

// failingDrops is a fake catalog that fails every delete command, and counts the attempts.
type failingDrops struct {
	*deletions
	err      error
	attempts atomic.Int64
}

func (d *failingDrops) DropSlice(context.Context, namespaces.Purge, uint32) (bool, error) {
	d.attempts.Add(1)
	return false, d.err
}

func TestPurgeDoesNotMistakeARestoreInProgressForAnOutage(t *testing.T) {
	t.Parallel()
	for err, batches := range map[error]int{purge.ErrRestoring: 3, errDown: 1} {
		d := &failingDrops{deletions: newDeletions(), err: err}
		_, busy := NewReaper("here", leads("here"), d, slog.New(slog.DiscardHandler)).purge(t.Context(), make([]namespaces.Purge, 3*purgesAtOnce))
		require.False(t, busy)
		require.EqualValues(t, batches*purgesAtOnce, d.attempts.Load())
	}
}

func TestPersistentCleanupFailuresAreLoggedAsWarnings(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var logged strings.Builder
		failures := newCleanupFailures(slog.New(slog.NewTextHandler(&logged, nil)))
		failFor := func(duration time.Duration) {
			for began := time.Now(); time.Since(began) <= duration; <-time.After(time.Minute) {
				failures.record("usage ledger", errDown)
			}
		}
		failFor(warnAfter - time.Minute)
		failures.record("usage ledger", nil)
		failFor(warnAfter - time.Minute)
		require.Empty(t, logged.String())
		failFor(warnAfter)
		require.Equal(t, 2, strings.Count(logged.String(), `level=WARN msg="catalog cleanup keeps failing" of="usage ledger"`))
	})
}
