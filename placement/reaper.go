package placement

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/purge"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// reaperEvery is the shortest polling interval of an idle reaper. After many deletions, listing the deleted namespaces is
	// slow, because the catalog keeps tombstones for an hour. The interval therefore grows to idleBackoff times the duration of a
	// listing, up to reaperEveryMax.
	reaperEvery    = 2 * time.Second
	idleBackoff    = 20
	reaperEveryMax = 30 * time.Second
	// reaperPause is the pause between two delete commands, which lets other writes through.
	reaperPause = 10 * time.Millisecond
	// Data is deleted in slices, with one command per slice. sliceRows limits the rows in a slice, so that a command takes only a
	// few milliseconds.
	sliceRows = 2000
	// slicesAtOnce limits the delete commands for one namespace in one pass, so that a large namespace does not delay small
	// namespaces.
	slicesAtOnce = 50
	// reaperTimeout is the timeout of a single delete command or catalog operation.
	reaperTimeout = 10 * time.Second
	// tenantsAtOnce is the number of tenants that are erased in one batch. That many fit in one catalog transaction, if each has
	// one namespace and one API key.
	tenantsAtOnce = 63
	// erasuresAtOnce is the number of batches of tenants that are erased concurrently. With two, one batch can be read while the
	// other is being committed.
	erasuresAtOnce = 2
	// purgesAtOnce is the number of namespaces on one shard that are purged as a batch. Together, they delete at most sliceRows
	// rows at a time.
	purgesAtOnce = 50
	// batchSlices is the number of delete commands that a namespace gets as part of a batch. Most namespaces need only one
	// command. More are allowed because even an empty namespace needs one command for every three hours of history that its shard
	// retains.
	batchSlices = 8
	// shardsAtOnce limits the shards that are purged concurrently.
	shardsAtOnce = 8
	// largeAtOnce is the number of large namespaces that get additional delete commands in one pass. They are chosen at random,
	// so that namespaces that cannot be removed at the moment do not block the others.
	largeAtOnce = 16
	// listingMax is the maximum number of deleted namespaces or tenants that the reaper reads from the catalog at once.
	listingMax = 1000
)

// Reaper removes deleted data: tenants whose grace period has ended, the contents of deleted namespaces, the last-use times of
// deleted API keys, and the usage of tenants that were removed long ago.
//
// It is active on the node that leads the system shard. It works in small, idempotent slices, so it can stop at any time, and two
// reapers can safely run at once.
type Reaper struct {
	self      string
	leaders   Leaders
	deletions Deletions
	log       *slog.Logger
	purged    prometheus.Counter
	failures  *cleanupFailures
}

// NewReaper returns the reaper for the node with the given ID.
func NewReaper(self string, leaders Leaders, deletions Deletions, log *slog.Logger) *Reaper {
	return &Reaper{
		self: self, leaders: leaders, deletions: deletions, log: log, failures: newCleanupFailures(log),
		purged: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "flotilla_placement_purged_namespaces_total",
			Help: "Deleted namespaces whose data was removed while this node led the system shard.",
		}),
	}
}

// WithMetrics registers the reaper's metrics, and returns r.
func (r *Reaper) WithMetrics(reg prometheus.Registerer) *Reaper {
	reg.MustRegister(r.purged)
	return r
}

// Run removes deleted data whenever this node leads the system shard, until ctx is done.
func (r *Reaper) Run(ctx context.Context) error {
	// The backoff is based on the shorter of the last two idle passes, because a single slow pass may just be due to a leader
	// change. This variable holds the duration of the previous idle pass.
	var before time.Duration
	for ctx.Err() == nil {
		busy, began := false, time.Now()
		if leader, _ := r.leaders.Leader(shards.SystemShard); leader == r.self {
			busy = r.runOnce(ctx)
		} else {
			clear(r.failures.since)
		}
		if busy {
			pacing.Sleep(ctx, reaperPause)
		} else {
			took := time.Since(began)
			select {
			case <-ctx.Done():
			case <-r.deletions.ManyTenantsDue():
			case <-time.After(backoff(min(took, before))):
			}
			before = took
		}
	}
	return nil
}

// backoff returns how long to wait between two listings of deleted data, given how long one listing takes.
func backoff(listing time.Duration) time.Duration {
	return min(max(reaperEvery, idleBackoff*listing), reaperEveryMax)
}

// runOnce makes one pass over all kinds of deleted data. It reports whether there may be more work.
func (r *Reaper) runOnce(ctx context.Context) (busy bool) {
	began := time.Now()
	purges, err := bounded(ctx, func(ctx context.Context) ([]namespaces.Purge, error) { return r.deletions.Purges(ctx, listingMax) })
	if err != nil {
		r.log.Debug("cannot list deleted namespaces", "err", err)
		return false
	}

	// Each recent deletion makes the listing slower. The time budget of each task below grows with the duration of the listing,
	// so that the reaper spends only a small part of its time on listings.
	budget := backoff(time.Since(began))
	emptied, busy := r.purge(ctx, purges)
	// Erasing a tenant adds its namespaces to the purge list. Erase tenants only if that list is not full, or if this pass
	// emptied fewer than half of its namespaces. A full list of small namespaces is a backlog that the reaper should clear first.
	// A full list of large or stuck namespaces may last indefinitely, so tenants do not wait for it.
	if len(purges) < listingMax || emptied < listingMax/2 {
		erased, err := r.erase(ctx, budget)
		r.failures.record("deleted tenants", err)
		busy = busy || erased
	}

	for what, slice := range map[string]func(context.Context) (bool, error){
		"last-use times of deleted API keys": r.deletions.ForgetKeyUses,
		"usage ledger":                       r.deletions.ForgetUsage,
		"tenant numbers":                     r.deletions.NumberTenants,
		"number index":                       r.deletions.Index,
		"changes before old backups":         r.deletions.ForgetChanges,
	} {
		more, err := repeat(ctx, budget, func() (bool, error) { return bounded(ctx, slice) })
		r.failures.record(what, err)
		busy = busy || more
	}
	return busy
}

// repeat calls the given function until it reports that no work is left, it fails, or the time budget is used up.
func repeat(ctx context.Context, budget time.Duration, step func() (more bool, err error)) (more bool, err error) {
	for began := time.Now(); ; pacing.Sleep(ctx, reaperPause) {
		if more, err = step(); !more || err != nil || time.Since(began) >= budget || ctx.Err() != nil {
			return more, err
		}
	}
}

// erase removes the deleted tenants whose grace period has ended, one page at a time, and reports whether it made progress. While
// it erases one page, it purges the small namespaces of the previous page. Namespaces that are not finished by then are purged in
// a later pass.
func (r *Reaper) erase(ctx context.Context, budget time.Duration) (busy bool, err error) {
	var purging sync.WaitGroup
	defer purging.Wait()
	_, err = repeat(ctx, budget, func() (bool, error) {
		purges, erased, err := r.erasePage(ctx)
		busy = busy || erased
		purging.Wait()
		purging.Go(func() { r.purgeSmall(ctx, purges) })
		return erased, err
	})
	return busy, err
}

// erasePage lists one page of the deleted tenants whose grace period has ended, and removes them from the catalog. It returns
// their namespaces, whose data still has to be purged.
func (r *Reaper) erasePage(ctx context.Context) (purges []namespaces.Purge, erased bool, err error) {
	due, err := bounded(ctx, func(ctx context.Context) ([]tenancy.TenantID, error) { return r.deletions.DueTenants(ctx, listingMax) })
	if err != nil {
		return nil, false, err
	}
	var mu sync.Mutex
	erasing, failed := errgroup.WithContext(ctx)
	erasing.SetLimit(erasuresAtOnce)

	// The batches are shuffled, but the tenants within a batch stay in order, because adjacent records are cheaper to read and
	// write.
	for _, batch := range shuffled(slices.Collect(slices.Chunk(due, tenantsAtOnce))) {
		erasing.Go(func() error {
			if failed.Err() != nil {
				return failed.Err()
			}
			scheduled, err := r.eraseBatch(ctx, batch)
			// If the batch failed, try one random tenant from it, so that a tenant that always fails does not block the others.
			if err != nil {
				scheduled, err = r.eraseBatch(ctx, shuffled(batch)[:1])
			}
			mu.Lock()
			defer mu.Unlock()
			purges, erased = append(purges, scheduled...), erased || err == nil
			return err
		})
	}
	err = erasing.Wait()
	return purges, erased, err
}

// eraseBatch erases a batch of tenants, and returns their namespaces that still have to be purged. It starts at a random position
// in the batch. Otherwise a large tenant at the front, which fills a whole transaction, would keep delaying the others.
func (r *Reaper) eraseBatch(ctx context.Context, batch []tenancy.TenantID) ([]namespaces.Purge, error) {
	first := rand.IntN(len(batch)) //nolint:gosec // the random choice is not security-sensitive
	return bounded(ctx, func(ctx context.Context) ([]namespaces.Purge, error) {
		gone, purges, err := r.deletions.EraseBatch(ctx, slices.Concat(batch[first:], batch[:first]))
		for _, tenant := range gone {
			r.log.Info("tenant removed", "tenant", string(tenant))
		}
		return purges, err
	})
}

func shuffled[T any](list []T) []T {
	rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

// purge deletes the data of deleted namespaces. Every namespace first gets a few delete commands, which is enough for small
// namespaces. Some of the remaining large namespaces then get more. purge returns the number of namespaces that the first phase
// emptied, and whether it made any progress.
func (r *Reaper) purge(ctx context.Context, list []namespaces.Purge) (emptied int, busy bool) {
	emptied, large := r.purgeSmall(ctx, list)
	busy, large = emptied > 0, shuffled(large)
	for i := range min(len(large), largeAtOnce) {
		var empty []namespaces.Purge
		more := large[i : i+1]
		for n := 1; n < slicesAtOnce && len(more) > 0; n++ {
			empty, more, _ = r.drop(ctx, more, sliceRows)
		}
		busy = r.forget(ctx, empty) || len(more) > 0 || busy
	}
	return emptied, busy
}

// purgeSmall purges namespaces in batches, with one batch at a time on each shard. It returns the number of namespaces that it
// emptied, and the large namespaces that still have data.
func (r *Reaper) purgeSmall(ctx context.Context, list []namespaces.Purge) (emptied int, large []namespaces.Purge) {
	byShard := make(map[shards.ShardID][]namespaces.Purge)
	for _, p := range shuffled(list) {
		byShard[p.Shard] = append(byShard[p.Shard], p)
	}
	var mu sync.Mutex
	var purging errgroup.Group
	purging.SetLimit(shardsAtOnce)

	for _, own := range byShard {
		purging.Go(func() error {
			for batch := range slices.Chunk(own, purgesAtOnce) {
				finished, more, restoring := r.purgeBatch(ctx, batch)
				// Give up on this shard if the batch made no progress. The shard may be down, and every further batch would then
				// wait for its timeout.
				if finished+len(more) == 0 && restoring < len(batch) {
					break
				}
				mu.Lock()
				emptied, large = emptied+finished, append(large, more...)
				mu.Unlock()
			}
			return nil
		})
	}
	_ = purging.Wait() // the goroutines log their errors instead of returning them
	return emptied, large
}

// purgeBatch purges one batch of namespaces. It returns how many it emptied, the large namespaces that still have data, and how
// many it skipped because they are being restored.
func (r *Reaper) purgeBatch(ctx context.Context, batch []namespaces.Purge) (emptied int, large []namespaces.Purge, restoring int) {
	if err := withTimeout(ctx, func(ctx context.Context) error { return r.deletions.SaveStoredUsage(ctx, batch) }); err != nil {
		// This failure is harmless, because DropSlice then saves the usage of each namespace separately.
		r.log.Debug("cannot save the usage of deleted namespaces in a batch", "err", err)
	}
	for n := 0; n < batchSlices && len(batch) > 0; n++ {
		empty, more, skipped := r.drop(ctx, batch, sliceRows/purgesAtOnce)
		if r.forget(ctx, empty) {
			emptied += len(empty)
		}
		batch, restoring = more, restoring+skipped
	}
	return emptied, batch, restoring
}

// drop sends one delete command for each namespace, all concurrently, and then pauses briefly. It returns the namespaces that are
// now empty, those that still have data, and the number that were skipped because they are being restored. Namespaces that were
// skipped or whose command failed are in neither list.
func (r *Reaper) drop(ctx context.Context, list []namespaces.Purge, rows uint32) (empty, more []namespaces.Purge, restoring int) {
	var mu sync.Mutex
	var dropping sync.WaitGroup
	for _, p := range list {
		dropping.Go(func() {
			left, err := bounded(ctx, func(ctx context.Context) (bool, error) { return r.deletions.DropSlice(ctx, p, rows) })
			mu.Lock()
			defer mu.Unlock()
			switch {
			case errors.Is(err, purge.ErrRestoring):
				restoring++
			case err != nil:
				r.log.Debug("cannot remove the data of a deleted namespace", "namespace_id", p.Namespace, "shard_id", p.Shard, "err", err)
			case left:
				more = append(more, p)
			default:
				empty = append(empty, p)
			}
		})
	}
	dropping.Wait()
	pacing.Sleep(ctx, reaperPause)
	return empty, more, restoring
}

// forget records in the catalog that the given namespaces have been purged. It returns false if the list is empty or the write
// fails.
func (r *Reaper) forget(ctx context.Context, list []namespaces.Purge) bool {
	if len(list) == 0 {
		return false
	}
	err := withTimeout(ctx, func(ctx context.Context) error { return r.deletions.PurgedAll(ctx, list) })
	if err != nil {
		r.log.Debug("cannot remove the records of purged namespaces", "err", err)
		return false
	}
	for _, p := range list {
		if !p.Copy {
			r.purged.Inc()
		}
	}
	return true
}

// withTimeout runs one step with reaperTimeout.
func withTimeout(ctx context.Context, step func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, reaperTimeout)
	defer cancel()
	return step(ctx)
}

// bounded is like withTimeout, but for a function that also returns a result.
func bounded[T any](ctx context.Context, step func(context.Context) (T, error)) (result T, err error) {
	err = withTimeout(ctx, func(ctx context.Context) (err error) {
		result, err = step(ctx)
		return err
	})
	return result, err
}
