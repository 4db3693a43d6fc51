package placement

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/catalog"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// reaperEvery is how often the reaper looks when there was nothing to do. After many deletions a look is slow, because the catalog keeps
	// their tombstones for an hour. So it rests idleBackoff times as long as the look took, up to reaperEveryMax.
	reaperEvery    = 2 * time.Second
	idleBackoff    = 20
	reaperEveryMax = 30 * time.Second
	// reaperPause lies between two slices, so that others' writes go before.
	reaperPause = 10 * time.Millisecond
	// sliceRows is how many rows one slice removes at most: some milliseconds.
	sliceRows = 2000
	// slicesAtOnce is how many slices of one namespace are removed before the next
	// one's turn, so that a large one does not keep back the small ones.
	slicesAtOnce = 50
	// reaperTimeout bounds one slice.
	reaperTimeout = 10 * time.Second
	// purgesAtOnce is how many tenants are erased together, and of how many namespaces the first slices are removed side by side.
	// Together these are as large as one other slice: most namespaces need no second.
	purgesAtOnce = 50
	// largeAtOnce is how many namespaces get more slices in one turn. They are chosen by chance, so that some that cannot be
	// removed now do not keep the others.
	largeAtOnce = 16
	// purgesSeen is how many namespaces are worked on in one turn, and tenants.
	purgesSeen = 1000
)

// Reaper removes what was deleted: tenants whose grace period is over, the data of
// namespaces, a slice at a time, when API keys were used that are gone, and what tenants
// have used that are gone for long. It works on the node that leads the system shard. Each
// slice is a step by itself, and may be taken twice, so nothing is lost if the node stops,
// and two that work at the same time do no harm.
type Reaper struct {
	self      string
	leaders   Leaders
	deletions bulkDeletions
	log       *slog.Logger
}

// NewReaper makes the reaper of the node self.
func NewReaper(self string, leaders Leaders, deletions Deletions, log *slog.Logger) *Reaper {
	return &Reaper{self: self, leaders: leaders, deletions: inBulk(deletions), log: log}
}

// Run works while this node leads the system shard, until ctx ends.
func (r *Reaper) Run(ctx context.Context) error {
	var before time.Duration // that the last look took: one slow look alone may be a change of leaders
	for ctx.Err() == nil {
		busy, began := false, time.Now()
		if leader, _ := r.leaders.Leader(shards.SystemShard); leader == r.self {
			busy = r.runOnce(ctx)
		}
		if busy {
			pause(ctx, reaperPause)
		} else {
			took := time.Since(began)
			pause(ctx, min(max(reaperEvery, idleBackoff*min(took, before)), reaperEveryMax))
			before = took
		}
	}
	return nil
}

// runOnce removes some slices. It reports whether there may be more.
func (r *Reaper) runOnce(ctx context.Context) (busy bool) {
	purges, err := bounded(ctx, func(ctx context.Context) ([]catalog.Purge, error) { return r.deletions.Purges(ctx, purgesSeen) })
	if err != nil {
		r.log.Debug("cannot list deleted namespaces", "err", err)
		return false
	}
	emptied, busy := r.purge(ctx, purges)
	// While small namespaces fill the list, tenants would add to it faster than it empties. Large or stuck ones keep no tenant waiting.
	if len(purges) < purgesSeen || emptied < purgesSeen/2 {
		erased, err := r.erase(ctx)
		if busy = busy || erased; err != nil {
			r.log.Debug("cannot remove deleted tenants", "err", err)
		}
	}
	for what, slice := range map[string]func(context.Context) (bool, error){
		"last-use times of deleted API keys": r.deletions.ForgetKeyUses,
		"usage of removed tenants":           r.deletions.ForgetUsage,
		"tenant numbers":                     r.deletions.NumberTenants,
		"number index":                       r.deletions.Index,
		"changes before old backups":         r.deletions.ForgetChanges,
	} {
		more, err := bounded(ctx, slice)
		if err != nil {
			r.log.Debug("catalog cleanup failed", "of", what, "err", err)
		}
		busy = busy || more
	}
	return busy
}

// erase takes some tenants whose time has come from the catalog. It reports whether there may be more.
func (r *Reaper) erase(ctx context.Context) (busy bool, err error) {
	due, err := bounded(ctx, func(ctx context.Context) ([]tenancy.TenantID, error) { return r.deletions.DueTenants(ctx, purgesSeen) })
	for part := range slices.Chunk(shuffled(due), purgesAtOnce) {
		erase := func(ctx context.Context) ([]tenancy.TenantID, error) { return r.deletions.EraseTenants(ctx, part) }
		gone, err := bounded(ctx, erase)
		if err != nil { // so that one that always fails does not keep all others
			part = part[:1]
			gone, err = bounded(ctx, erase)
		}
		if err != nil {
			return busy, err
		}
		for _, tenant := range gone {
			r.log.Info("tenant removed", "tenant", string(tenant))
		}
		busy = true
		pause(ctx, reaperPause)
	}
	return busy, err
}

func shuffled[T any](list []T) []T {
	rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] }) //nolint:gosec // chance, not secrecy
	return list
}

// purge removes the first slices of namespaces, and more of some large ones. It returns how many needed only the first, and
// whether it got on with any.
func (r *Reaper) purge(ctx context.Context, list []catalog.Purge) (emptied int, busy bool) {
	var large []catalog.Purge
	for part := range slices.Chunk(shuffled(list), purgesAtOnce) {
		empty, more := r.drop(ctx, part, sliceRows/purgesAtOnce)
		busy, large = r.forget(ctx, empty) || busy, append(large, more...)
		emptied += len(empty)
	}
	for i := range min(len(large), largeAtOnce) {
		var empty []catalog.Purge
		more := large[i : i+1]
		for n := 1; n < slicesAtOnce && len(more) > 0; n++ {
			empty, more = r.drop(ctx, more, sliceRows)
		}
		busy = r.forget(ctx, empty) || len(more) > 0 || busy
	}
	return emptied, busy
}

// drop removes a slice of each of some namespaces, side by side, and pauses. Those with which that fails are in neither list.
func (r *Reaper) drop(ctx context.Context, list []catalog.Purge, rows uint32) (empty, more []catalog.Purge) {
	var mu sync.Mutex
	var dropping sync.WaitGroup
	for _, p := range list {
		dropping.Go(func() {
			left, err := bounded(ctx, func(ctx context.Context) (bool, error) { return r.deletions.DropSlice(ctx, p, rows) })
			mu.Lock()
			defer mu.Unlock()
			switch {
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
	pause(ctx, reaperPause)
	return empty, more
}

// forget records in the catalog that namespaces are purged, and reports whether any was recorded.
func (r *Reaper) forget(ctx context.Context, list []catalog.Purge) bool {
	if len(list) == 0 {
		return false
	}
	err := inTime(ctx, func(ctx context.Context) error { return r.deletions.PurgedAll(ctx, list) })
	if err != nil {
		r.log.Debug("cannot remove the records of purged namespaces", "err", err)
	}
	return err == nil
}

// inTime bounds the time of one step.
func inTime(ctx context.Context, step func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, reaperTimeout)
	defer cancel()
	return step(ctx)
}

// bounded is inTime for a step that has a result.
func bounded[T any](ctx context.Context, step func(context.Context) (T, error)) (result T, err error) {
	err = inTime(ctx, func(ctx context.Context) (err error) {
		result, err = step(ctx)
		return err
	})
	return result, err
}
