package watching

import (
	"context"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/internal/reach"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// replayMax is how long a node that is cut off delivers history to a new watch, before it reports that the watch is stale.
const replayMax = 2 * time.Second

// replay starts a watch on the local replica of a node that is cut off, and reports whether it did. As with serializable reads, old
// data is more useful than none. A watch that resumes is only waiting for new changes.
func (w *Watches) replay(ctx context.Context, from Place, spec watch.Spec) bool {
	if spec.From == 0 || spec.Resumes {
		return false
	}
	stale := from.Owner
	stale.RequiresLeader = false
	hub, err := w.hubHere(ctx, from)
	if err != nil || w.stream.Create(hub, stale, spec) != nil {
		return false
	}
	// One timer serves all watches of the namespace, because each call of FailNamespace visits the whole stream.
	if _, running := w.replaying.LoadOrStore(from.Owner.Namespace, true); !running {
		time.AfterFunc(replayMax, func() {
			w.replaying.Delete(from.Owner.Namespace)
			// This error starts a failover, which fails only if the node is still cut off. Otherwise, the watches continue on a
			// replica that has a leader.
			w.stream.FailNamespace(from.Owner.Namespace, &shards.NotLeaderError{Shard: from.Shard})
		})
	}
	return true
}

// locate finds the current shard of a namespace, and monitors it instead of the previous shard.
func (w *Watches) locate(ctx context.Context, at *Place) error {
	if err := at.FindAgain(ctx); err != nil || at.Monitor == nil {
		return err
	}
	ns := at.Owner.Namespace
	stop, err := at.Monitor(at.Shard, func() { w.cutOff(ns) })
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ctx.Err() == nil { // otherwise, Close may already have run
		stop, w.monitors[ns] = w.monitors[ns], stop
	}
	if stop != nil {
		stop()
	}
	return nil
}

// cutOff fails the watches of a namespace. Other namespaces on the stream may be on healthy shards, so their watches continue.
func (w *Watches) cutOff(ns tenancy.NamespaceID) {
	w.stream.FailNamespace(ns, reach.ErrCutOff)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ctx.Err() != nil {
		return
	}
	serving := make(map[*remote]bool)
	for _, a := range w.away {
		if a.canceled || !a.resumed || a.Owner.Namespace != ns {
			continue
		}
		a.canceled, a.failure = true, reach.ErrCutOff
		if a.remote == nil {
			w.finish(a, a.failure)
		} else {
			serving[a.remote] = true
		}
	}
	for rem := range serving {
		w.workers.Go(rem.source.Close) // the node may not respond to a cancellation; lose finishes the watches
	}
}
