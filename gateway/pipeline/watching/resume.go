package watching

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/watch"
)

const (
	// resumeMax is how long a lost watch may look for another node.
	resumeMax = 30 * time.Second
	// resumersMax limits a caller's concurrent resumptions.
	resumersMax = 16
	// resumingMax limits concurrent resumptions after a namespace moves. All watches arrive at once, along
	// with the blocked writes, which take priority.
	resumingMax = 4
	// slotTimeout limits how long a watch holds a slot.
	slotTimeout = 100 * time.Millisecond
)

// lose moves the watches of a source that ended.
func (w *Watches) lose(rem *remote, err error) {
	w.mu.Lock()
	rem.lost = err
	if w.remotes[rem.node] == rem {
		delete(w.remotes, rem.node)
	}
	var moved []*awayWatch
	for _, a := range rem.watches {
		switch {
		case a.began != nil:
			a.began <- &shards.UnreachableError{Node: rem.node, Cause: err}
			a.began = nil
		case a.canceled:
			w.strand(a, err)
			w.finish(a, a.failure)
		default:
			w.strand(a, err)
			moved = append(moved, a)
		}
	}
	clear(rem.watches)
	w.mu.Unlock()
	rem.relay.Lose()
	rem.source.Close()
	w.resume(moved)
}

// resume resumes detached watches from their last position, in the background.
func (w *Watches) resume(list []*awayWatch) {
	if len(list) == 0 || w.ctx.Err() != nil {
		return
	}
	for part := range slices.Chunk(list, max(1, (len(list)+resumersMax-1)/resumersMax)) {
		w.workers.Go(func() {
			ctx, cancel := context.WithTimeout(w.ctx, resumeMax)
			defer cancel()
			for _, a := range part {
				w.resumeOne(ctx, a)
			}
		})
	}
}

func (w *Watches) resumeOne(ctx context.Context, a *awayWatch) {
	err := w.goOn(ctx, a)
	w.mu.Lock()
	asked, rem := a.asked, a.remote
	if err != nil && !a.canceled {
		w.finish(a, err)
	}
	w.mu.Unlock()
	if err == nil && asked && rem != nil {
		_ = rem.source.Progress(a.spec.ID) // if it is lost again, so is this
	}
}

// goOn resumes a watch. After a namespace move it first waits for a slot, which does not count toward its
// timeout.
func (w *Watches) goOn(ctx context.Context, a *awayWatch) error {
	if err := a.interruptions.wait(ctx); err != nil {
		return err
	}
	if a.moved {
		end, err := w.nodes.acquireSlot(w.ctx)
		if err != nil {
			return err
		}
		defer end()
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(w.ctx, resumeMax)
		defer cancel()
	}
	return retry.Do(ctx, func(ctx context.Context) (retry.Next, error) {
		attempt := a.interruptions.attempts
		a.interruptions.attempts++
		err := w.locate(ctx, &a.Place)
		if err == nil && w.nodes.remote == nil {
			err = w.comeBack(ctx, a)
		} else if err == nil {
			err = w.beginAway(ctx, a, attempt)
		}
		return w.after(&a.Place, retry.AtOnce, err), err
	})
}

// acquireSlot waits for a slot to resume a watch after a move. An unresponsive node delays other watches by
// at most slotTimeout.
func (n *Nodes) acquireSlot(ctx context.Context) (end func(), err error) {
	select {
	case n.resuming <- struct{}{}:
	case <-ctx.Done():
		return nil, fmt.Errorf("wait to resume a watch: %w", context.Cause(ctx))
	}
	end = sync.OnceFunc(func() { <-n.resuming })
	time.AfterFunc(slotTimeout, end)
	return end, nil
}

// leaves moves a watch elsewhere whose replica is no longer here, or has no leader, or whose namespace has moved.
func (w *Watches) leaves(a *watch.Answer) bool {
	if a.Lost == nil {
		return false
	}
	w.mu.Lock()
	from, ok := w.owners[a.Lost.Namespace]
	w.mu.Unlock()
	elsewhere := w.nodes.remote != nil && retry.NotApplied(a.Err) && !errors.Is(a.Err, shards.ErrStopping)
	if !ok || !from.Leaves(a.Err) && !elsewhere {
		return false
	}
	spec := a.Lost.Spec
	spec.Numbered = true
	moved, err := w.take(from, spec)
	if err != nil {
		return false
	}
	w.mu.Lock()
	moved.resumed = true
	w.mu.Unlock()
	w.resume([]*awayWatch{moved})
	return true
}

// isBack reports whether a response confirms a locally resumed watch.
func (w *Watches) isBack(a *watch.Answer) bool {
	if !a.Created || a.Canceled {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	back := w.back[a.WatchID]
	delete(w.back, a.WatchID)
	return back
}

// comeBack resumes a watch locally when this node has no peers.
func (w *Watches) comeBack(ctx context.Context, a *awayWatch) error {
	hub, err := w.nodes.router.WatchesHere(ctx, a.Shard)
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if a.canceled {
		return nil
	}
	spec := a.spec
	spec.From = a.next
	delete(w.away, spec.ID)
	defer w.stream.Expect()()
	w.limbo.Free(spec.ID)
	w.back[spec.ID] = true
	if err = w.stream.Create(hub, a.Owner, spec); err == nil {
		w.owners[a.Owner.Namespace] = a.Place
		return nil
	}
	delete(w.back, spec.ID)
	if _, taken := w.limbo.Take(&spec); taken != nil { // the stream has ended
		return taken //nolint:wrapcheck // it is the stream's own
	}
	w.away[spec.ID] = a
	return err //nolint:wrapcheck // it says whether to try again
}
