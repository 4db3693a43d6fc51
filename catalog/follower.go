package catalog

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// follower watches the system namespace to keep the cache and the directory up to date.
type follower struct {
	*store
	cluster *clusterCatalog

	// mu protects stop, which cancels the current watch.
	mu   sync.Mutex
	stop context.CancelCauseFunc
}

// How long the catalog waits until it watches again, at first and at most.
const (
	rewatchDelayMin = 10 * time.Millisecond
	rewatchDelayMax = time.Second
)

// Run keeps the cache and the directory true, whoever changes the records, until
// ctx ends. No error of the system shard ends it.
func (f *follower) Run(ctx context.Context) error {
	var confirming sync.WaitGroup
	confirming.Go(func() { f.probeLoop(ctx) })
	w := watchCursor{follower: f}
	wait := rewatchDelayMin
	for ctx.Err() == nil {
		begun := w.begun
		err := w.follow(ctx)
		if ctx.Err() != nil {
			break
		}
		if w.begun != begun {
			wait = rewatchDelayMin
			f.log.Info("catalog watch ended, restarting it", "err", err)
		}
		// Not all nodes are to come at once.
		pause(ctx, wait/2+rand.N(wait)) //nolint:gosec // chance, not secrecy
		wait = min(2*wait, rewatchDelayMax/2)
	}
	confirming.Wait()
	return nil //nolint:nilerr // it was to end
}

// pause waits, at most until ctx ends.
func pause(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
}

// follower is the watch of a catalog over its ends and beginnings.
type watchCursor struct {
	follower *follower
	// begun counts the watches that began.
	begun int
	// next is the revision to go on from; 0 when changes were or will be missed.
	next mvcc.Revision
	// loaded tells that the directory was read since changes were missed.
	loaded bool
}

var (
	// errEnded says that a watch ended without a word.
	errEnded = errors.New("the watch ended")
	// errStalled says that a watch did not show what was committed. The replica that
	// gave it may be cut off from its group, or not belong to it any more.
	errStalled = errors.New("the watch is stalled")
	// errRolledBack says that the catalog knows less than was known of it.
	errRolledBack = errors.New("the catalog was rolled back to an earlier revision")
)

// endWatch ends the present watch, which hangs, or goes on from a history that was lost.
func (f *follower) endWatch(why error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stop(why)
}

// loadDirectory reads the directory as it is.
func (f *follower) loadDirectory(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	known := f.directory.known()
	records, err := f.cluster.Records(ctx)
	if err != nil {
		return err
	}
	f.directory.settle(records.Directory, known)
	return nil
}

// follow watches the system namespace until the watch ends, and returns why.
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
			w.next = 0 // what is gone cannot be shown any more
		}
		if why := context.Cause(watching); errors.Is(why, errStalled) || errors.Is(why, errRolledBack) {
			// The next may be given by the same replica, and hang too. Who acts on
			// the directory may then be what keeps it from being dropped.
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

// handle does what an answer of the watch asks for.
func (w *watchCursor) handle(ctx context.Context, a *watch.Answer) error {
	f := w.follower
	if a.Created {
		if w.next == 0 {
			f.cache.markAllStale()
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
			f.cache.observe(string(e.Key), uint64(e.Revision), func() (any, error) { return routeFromEvent(e) })
		}
		if err := f.directory.apply(a.Events, uint64(a.Revision)); err != nil {
			// It is left out: to end the watch for it would keep all others back.
			f.log.Error("catalog record cannot be read", "err", err)
		}
	}
	// A watch that goes on from where another was may be given by a replica that
	// is not so far yet.
	w.next = max(w.next, a.Revision+1)
	f.freshness.delivered(uint64(w.next - 1))
	return nil
}

// probeLoop looks again and again whether the watch is behind, until ctx ends. One
// look does not wait for the answer of another.
func (f *follower) probeLoop(ctx context.Context) {
	ticker := time.NewTicker(probeInterval)
	defer ticker.Stop()
	var looking sync.WaitGroup // probeTimeout / probeInterval of them at most
	defer looking.Wait()
	for {
		looking.Go(func() { f.probe(ctx) })
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		if f.freshness.stalled() {
			f.endWatch(errStalled)
		}
	}
}

func (f *follower) probe(ctx context.Context) {
	asking, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	started, known := f.freshness.elapsed(), f.directory.known()
	response, err := f.get(asking, clusterKey)
	switch {
	case err == nil:
		if f.freshness.succeeded(started, response.GetRevision()) {
			f.log.Info("system shard is reachable again")
		}
		if response.GetRevision() < known {
			f.endWatch(errRolledBack) // the shard has lost what the directory knows
		}
	case ctx.Err() == nil && f.freshness.failed(started):
		f.log.Warn("system shard is unreachable, using cached records", "err", err)
	}
}
