package watching

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/internal/reach"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// Watches are the watches of one caller, on one stream of answers, wherever they are
// served:
//
//	watches := nodes.NewWatches(ctx, watch.StreamConfig{StillValid: ...})
//	defer watches.Close()
//	// one goroutine, as requests come in; the answers keep their order:
//	err := watches.Room(ctx) // before each
//	err := watches.Begin(ctx, place, spec)
//	watches.Cancel(id)
//	watches.Progress(id) // 0 is all
//	// another:
//	for {
//		answers, err := watches.Next(ctx, answers[:0])
//		...
//	}
//
// See watch.Answer for what the answers are. What cannot be canceled or asked for is
// answered so, and the stream goes on.
type Watches struct {
	nodes   *Nodes
	stream  *watch.Stream
	counted counted
	// progress is watch.StreamConfig.ProgressInterval.
	progress time.Duration
	// unasked is watch.StreamConfig.Unasked.
	unasked bool
	// ctx is that of all that runs for the watches.
	ctx    context.Context //nolint:containedctx // the watches' own life
	cancel context.CancelFunc

	// mu is locked before the stream's.
	mu sync.Mutex
	// remotes are the open sources, by node.
	remotes map[string]*remote
	// limbo holds the unassigned watches. It is created on first use.
	limbo *watch.Relay
	// away holds the active and pending remote watches, by ID.
	away map[int64]*awayWatch
	// owners holds the owners of the locally hosted namespaces.
	owners map[tenancy.NamespaceID]Place
	// monitors holds the functions that stop monitoring the shard of each namespace.
	monitors map[tenancy.NamespaceID]func()
	// replaying holds the IDs of the namespaces for which replay has started a timer.
	replaying sync.Map
	// back holds locally resumed watches whose creation was already reported.
	back    map[int64]bool
	workers sync.WaitGroup
}

// awayWatch is an active or pending remote watch.
type awayWatch struct {
	Place
	// spec defines the watch. Its ID is set.
	spec watch.Spec
	// remote serves the watch; nil during a move.
	remote *remote
	// began receives the first response. It is nil without a waiter.
	began chan error
	// resumed is set if the creation was already reported.
	resumed bool
	// next is the revision to resume from. given counts its events that were already delivered, and ahead
	// counts the duplicates still expected.
	next         mvcc.Revision
	given, ahead int
	// asked is set while a progress request is pending.
	asked bool
	// canceled is set when the watch is to end. failure is the reason, or nil if the caller canceled it.
	canceled bool
	failure  error
	// interruptions decides when and where the watch resumes.
	interruptions interruptions
}

// NewWatches returns a watch stream, which must be closed. Its goroutines also exit with ctx.
func (n *Nodes) NewWatches(ctx context.Context, cfg watch.StreamConfig) *Watches {
	w := &Watches{
		nodes: n, progress: cfg.ProgressInterval, unasked: cfg.Unasked,
		remotes: make(map[string]*remote), away: make(map[int64]*awayWatch), owners: make(map[tenancy.NamespaceID]Place),
		back: make(map[int64]bool), monitors: make(map[tenancy.NamespaceID]func()),
	}
	w.ctx, w.cancel = context.WithCancel(ctx)
	cfg.SpeakAway = w.speakAway
	w.stream = watch.NewStream(cfg)
	return w
}

// CountFor bills the watches to an admitted request's tenant. They share a tenant, so one call suffices.
func (w *Watches) CountFor(operation meter.Operation) { w.counted.begin(operation) }

// OnDelivery registers a callback for the cost of each batch of billed events. Call it before Begin.
func (w *Watches) OnDelivery(notify func(meter.Cost)) { w.counted.delivered = notify }

// Begin starts a watch on a suitable node, retrying until the deadline. Success sends a Created response,
// but an error is only returned.
func (w *Watches) Begin(ctx context.Context, from Place, spec watch.Spec) error {
	defer w.counted.watches(w.Len)
	if from.Monitor == nil {
		return w.begin(ctx, from, spec)
	}
	err := reach.UntilCutOff(ctx, from.Monitor, from.Shard, func(ctx context.Context) error { return w.begin(ctx, from, spec) })
	if errors.Is(err, reach.ErrCutOff) && w.replay(ctx, from, spec) {
		return nil
	}
	return err
}

func (w *Watches) begin(ctx context.Context, from Place, spec watch.Spec) error {
	var away *awayWatch
	var attempt int
	err := retry.Do(ctx, func(ctx context.Context) (next retry.Next, err error) {
		attempt++
		next = retry.AtOnce
		switch err = w.locate(ctx, &from); {
		case err != nil:
		case away == nil && w.nodes.router.AsksLocal(from.Shard):
			if err = w.beginHere(ctx, from, spec); err != nil && retry.NotApplied(err) {
				next = w.nodes.router.Lags(from.Shard)
			}
		default:
			if away == nil {
				if away, err = w.take(from, spec); err != nil {
					return retry.Done, err
				}
				attempt = w.nodes.firstAttempt(from.Shard)
			}
			away.Shard = from.Shard
			err = w.beginAway(ctx, away, attempt)
		}
		return w.after(&from, next, err), err
	})
	if err != nil {
		w.drop(away)
	}
	return err
}

// after returns the action after an attempt to start a watch. A failure may return next.
func (w *Watches) after(at *Place, next retry.Next, err error) retry.Next {
	if err == nil || !at.Leaves(err) && !w.nodes.router.TriesAgain(err) {
		return retry.Done
	}
	return next
}

// beginHere begins a watch on this node's replica, if that is current in time.
func (w *Watches) beginHere(ctx context.Context, from Place, spec watch.Spec) error {
	hub, err := w.hubHere(ctx, from)
	if err != nil {
		return err
	}
	return w.stream.Create(hub, from.Owner, spec)
}

// hubHere returns the hub of this node's replica, and records the namespace's place so that its watches can fail over.
func (w *Watches) hubHere(ctx context.Context, from Place) (*watch.Hub, error) {
	hub, err := w.nodes.router.WatchesHere(ctx, from.Shard)
	if err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.owners[from.Owner.Namespace] = from
	return hub, nil
}

// take assigns an ID to a remote watch.
func (w *Watches) take(from Place, spec watch.Spec) (*awayWatch, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.limbo == nil {
		var err error
		if w.limbo, err = w.stream.NewRelay(&w.nodes.accounts, from.Owner, nil); err != nil {
			return nil, err
		}
	}
	id, err := w.limbo.Take(&spec)
	if err != nil {
		return nil, err
	}
	spec.ID, spec.Numbered = id, true
	a := &awayWatch{Place: from, spec: spec, next: spec.From}
	w.away[id] = a
	return a, nil
}

// drop discards a watch that did not start, if any.
func (w *Watches) drop(a *awayWatch) {
	if a == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.away, a.spec.ID)
	w.limbo.Free(a.spec.ID)
}

// Refuse queues an error response to a create request, in order.
func (w *Watches) Refuse(id int64, err error) { w.stream.Refuse(id, err) }

// Room waits for capacity for another request: see watch.Stream. Streaming protocols call it before each
// read.
func (w *Watches) Room(ctx context.Context) error { return w.stream.Room(ctx) }

// Len returns the number of watches.
func (w *Watches) Len() int { return w.stream.Watches() }

// EndAfter is watch.Stream.EndAfter.
func (w *Watches) EndAfter(err error) { w.stream.EndAfter(err) }

// Cancel cancels a watch. The response is Canceled, or watch.ErrWatchNotFound for an unknown watch.
func (w *Watches) Cancel(id int64) {
	w.mu.Lock()
	a := w.away[id]
	if a == nil {
		w.mu.Unlock()
		w.stream.Cancel(id)
		return
	}
	a.canceled = true
	rem := a.remote
	if rem == nil { // moving, so no node will respond
		w.finish(a, nil)
	}
	w.mu.Unlock()
	if rem != nil {
		_ = rem.source.Cancel(id) // if it is lost, so is the watch
	}
}

// finish ends an unassigned watch. It needs mu.
func (w *Watches) finish(a *awayWatch, err error) {
	delete(w.away, a.spec.ID)
	w.limbo.Finish(a.spec.ID, a.next, err)
}

// Progress requests a watch's progress, or the whole stream's for 0: see watch.Answer. The response follows
// all earlier events.
func (w *Watches) Progress(id int64) {
	if id == 0 {
		w.stream.ProgressAll()
		return
	}
	w.mu.Lock()
	a := w.away[id]
	if a == nil {
		w.mu.Unlock()
		w.stream.Progress(id)
		return
	}
	a.asked = true
	rem := a.remote
	w.mu.Unlock()
	if rem != nil {
		_ = rem.source.Progress(id) // a lost request is repeated
	}
}

// speakAway requests progress from the remote watch that starts earliest, because a future watch has none
// to report.
func (w *Watches) speakAway() {
	w.mu.Lock()
	defer w.mu.Unlock()
	var speaker *awayWatch
	for _, a := range w.away {
		if a.remote != nil && (a.spec.Progress || w.unasked) && (speaker == nil || a.spec.From < speaker.spec.From) {
			speaker = a
		}
	}
	if speaker != nil {
		source, id := speaker.remote.source, speaker.spec.ID
		w.workers.Go(func() { _ = source.Progress(id) }) // if it is lost, the watch moves
	}
}

// Next waits for responses and appends them to dst. Only one goroutine may call it. It returns ctx's error
// or, after the watches have reported it, the error of End or of an invalid credential. Watches fail over
// if local replicas can no longer serve them.
func (w *Watches) Next(ctx context.Context, dst []watch.Answer) ([]watch.Answer, error) {
	had := len(dst)
	for {
		dst, err := w.stream.Next(ctx, dst)
		kept := dst[:had]
		moved := false
		for _, a := range dst[had:] {
			if w.leaves(&a) {
				moved = true
			} else if !w.isBack(&a) {
				kept = append(kept, a)
			}
		}
		if moved {
			w.stream.VoidProgress(kept[had:])
		}
		clear(dst[len(kept):])
		if len(kept) > had {
			w.counted.record(kept[had:])
			w.counted.watches(w.Len)
			return kept, err
		}
		if err != nil {
			return kept, err
		}
	}
}

// End fails all watches with an error, such as shards.ErrStopping. Next returns their final responses, and
// then the error.
func (w *Watches) End(err error) { w.stream.End(err) }

// Close frees the watches. Do not call Next afterward.
func (w *Watches) Close() {
	w.cancel()
	w.stream.Close()
	w.mu.Lock()
	for _, rem := range w.remotes {
		rem.source.Close()
	}
	for _, stop := range w.monitors {
		stop()
	}
	w.mu.Unlock()
	w.workers.Wait()
	w.counted.watches(func() int { return 0 })
}
