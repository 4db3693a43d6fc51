package catalog

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/purge"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// follower watches the system namespace to keep the cache and the directory up to date.
type follower struct {
	store     *store.Store
	host      Host
	log       *slog.Logger
	directory *cluster.Directory
	cluster   *cluster.Topology
	purges    *purge.Purger

	// mu protects stop, which cancels the current watch.
	mu   sync.Mutex
	stop context.CancelCauseFunc
}

// The initial and maximum delay before the watch is restarted.
const (
	rewatchDelayMin = 10 * time.Millisecond
	rewatchDelayMax = time.Second
	// directoryTimeout allows for slow disks, because no watch can start without the directory.
	directoryTimeout = 30 * time.Second
)

// Run keeps the cache and the directory up to date until ctx is done. It retries after all errors.
func (f *follower) Run(ctx context.Context) error {
	var confirming sync.WaitGroup
	confirming.Go(func() { f.probeLoop(ctx) })
	w := watchCursor{follower: f}
	backoff := pacing.Backoff{First: rewatchDelayMin, Max: rewatchDelayMax / 2}
	wait := backoff.First
	for ctx.Err() == nil {
		begun := w.begun
		err := w.follow(ctx)
		if ctx.Err() != nil {
			break
		}
		if w.begun != begun {
			wait = backoff.First
			f.log.Info("catalog watch ended, restarting it", "err", err)
		}
		// Jitter keeps the nodes from reconnecting simultaneously.
		pacing.Sleep(ctx, pacing.Jitter(wait))
		wait = backoff.Next(wait)
	}
	confirming.Wait()
	return nil //nolint:nilerr // cancellation is a normal exit
}

// watchCursor tracks the position of the watch across restarts.
type watchCursor struct {
	follower *follower
	// begun counts the watches that were established.
	begun int
	// next is the revision to resume from, or 0 if there is a gap.
	next mvcc.Revision
	// loaded is true if the directory was reloaded after the last gap.
	loaded bool
}

var (
	// errEnded means that the watch closed without an error.
	errEnded = errors.New("the watch ended")
	// errStalled means that the watch did not deliver committed changes. Its replica may be partitioned or removed
	// from its group.
	errStalled = errors.New("the watch is stalled")
	// errRolledBack means that the catalog's revision has decreased.
	errRolledBack = errors.New("the catalog was rolled back to an earlier revision")
)

// endWatch cancels the current watch after a stall or a rollback.
func (f *follower) endWatch(why error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stop(why)
}

// loadDirectory reloads the directory from the records.
func (f *follower) loadDirectory(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, directoryTimeout)
	defer cancel()
	f.store.Freshness.SetLoading(true)
	defer f.store.Freshness.SetLoading(false)
	known := f.directory.Known()
	records, err := f.cluster.Records(ctx)
	if err != nil {
		return err
	}
	f.directory.SettleMove(records.Directory, known)
	return nil
}

// follow runs one watch on the system namespace, and returns the error that ended it.
func (w *watchCursor) follow(ctx context.Context) error {
	watching, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	w.follower.mu.Lock()
	w.follower.stop = stop
	w.follower.mu.Unlock()
	owner := watch.Owner{Tenant: tenancy.SystemTenant, Namespace: tenancy.SystemNamespace}
	for response, err := range w.follower.host.Watch(watching, shards.SystemShard, owner, watch.Spec{From: w.next}) {
		if err == nil {
			err = w.handle(ctx, &response)
		}
		if errors.As(err, new(*mvcc.CompactedError)) {
			w.next = 0 // the missed events were compacted
		}
		if why := context.Cause(watching); errors.Is(why, errStalled) || errors.Is(why, errRolledBack) {
			// The next watch may use the same replica and stall again. Reload the directory, because a stale
			// directory may be the reason why that replica has not been dropped.
			w.loaded = false
			if errors.Is(why, errRolledBack) {
				w.next = 0
			}
			return why
		}
		if err != nil {
			return err
		}
	}
	return errEnded
}

// handle applies a watch response to the cache and the directory.
func (w *watchCursor) handle(ctx context.Context, a *watch.Answer) error {
	f := w.follower
	if a.Created {
		if w.next == 0 {
			f.store.Cache.MarkAllStale()
			w.next, w.loaded = a.Revision+1, false
		}
		if !w.loaded {
			if err := f.loadDirectory(ctx); err != nil {
				return err
			}
			w.loaded = true
		}
		w.begun++
	}
	if len(a.Events) > 0 {
		for _, e := range a.Events {
			f.store.Cache.Observe(string(e.Key), uint64(e.Revision), func() (any, error) { return namespaces.RouteFromEvent(e) })
		}
		f.purges.SignalDue(a)
		if err := f.directory.Apply(a.Events, uint64(a.Revision)); err != nil {
			// Skip the record. Failing the watch would block all other updates.
			f.log.Error("catalog record cannot be read", "err", err)
		}
	}
	// A resumed watch may be served by a replica that is behind the cursor.
	w.next = max(w.next, a.Revision+1)
	f.store.Freshness.Delivered(uint64(w.next - 1))
	return nil
}

// probeLoop periodically checks whether the watch is behind, until ctx is done. Probes can overlap.
func (f *follower) probeLoop(ctx context.Context) {
	ticker := time.NewTicker(store.ProbeInterval)
	defer ticker.Stop()
	var looking sync.WaitGroup // at most ProbeTimeout / ProbeInterval goroutines
	defer looking.Wait()
	for {
		looking.Go(func() { f.probe(ctx) })
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		if f.store.Freshness.Stalled() {
			f.endWatch(errStalled)
		}
	}
}

func (f *follower) probe(ctx context.Context) {
	asking, cancel := context.WithTimeout(ctx, store.ProbeTimeout)
	defer cancel()
	started, known := f.store.Freshness.Elapsed(), f.directory.Known()
	response, err := f.store.Get(asking, store.ClusterKey)
	switch {
	case err == nil:
		if f.store.Freshness.Succeeded(started, response.GetRevision()) {
			f.log.Info("system shard is reachable again")
		}
		if response.GetRevision() < known {
			f.endWatch(errRolledBack) // the shard has lost revisions that the directory has seen
		}
	case ctx.Err() == nil && f.store.Freshness.Failed(started):
		f.log.Warn("system shard is unreachable, using cached records", "err", err)
	}
}
