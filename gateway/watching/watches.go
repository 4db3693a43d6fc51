package watching

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/gateway/meter"
	"github.com/flotillakv/flotilla/gateway/retry"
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

	// mu comes before the stream's own.
	mu sync.Mutex
	// remotes are the open sources, by node.
	remotes map[string]*remote
	// limbo has the watches that nobody serves yet; nil until there is one.
	limbo *watch.Relay
	// away are the watches that other nodes serve, or are to, by id.
	away map[int64]*awayWatch
	// owners are those of the namespaces that this node's replicas have.
	owners map[tenancy.NamespaceID]Place
	// back are watches that go on here, and whose caller knows already that they have begun.
	back    map[int64]bool
	workers sync.WaitGroup
}

// awayWatch is one watch that another node serves, or is to.
type awayWatch struct {
	Place
	// spec says what it shows; its id is set.
	spec watch.Spec
	// remote is who serves it; nil while it moves.
	remote *remote
	// began gets the first answer while somebody waits for it; then it is nil.
	began chan error
	// resumed is set when its caller knows already that it has begun.
	resumed bool
	// next is the revision to go on from. Of its events the first ones were given
	// already, so many as given says; ahead is how many of these are yet to come
	// once more.
	next         mvcc.Revision
	given, ahead int
	// asked is set when its caller wants to know how far it came.
	asked bool
	// canceled is set when its caller wants it no more.
	canceled bool
}

// NewWatches makes a stream of watches, which must be closed. What runs for them
// ends with ctx too.
func (n *Nodes) NewWatches(ctx context.Context, cfg watch.StreamConfig) *Watches {
	w := &Watches{
		nodes: n, progress: cfg.ProgressInterval, unasked: cfg.Unasked,
		remotes: make(map[string]*remote), away: make(map[int64]*awayWatch), owners: make(map[tenancy.NamespaceID]Place),
		back: make(map[int64]bool),
	}
	w.ctx, w.cancel = context.WithCancel(ctx)
	cfg.SpeakAway = w.speakAway
	w.stream = watch.NewStream(cfg)
	return w
}

// CountFor has the watches counted for the tenant of a request that was admitted. They
// are all of one tenant, so the first one is enough.
func (w *Watches) CountFor(operation meter.Operation) { w.counted.begin(operation) }

// Begin begins a watch where it can be served, and tries again while there is
// time. A watch that has begun is answered with Created; a refusal is only returned.
func (w *Watches) Begin(ctx context.Context, from Place, spec watch.Spec) error {
	defer w.counted.watches(w.Len)
	var away *awayWatch
	attempt := rand.N(serversMax) //nolint:gosec // spreads load, guards nothing
	err := retry.Do(ctx, func(ctx context.Context) (next retry.Next, err error) {
		attempt++
		next = retry.AtOnce
		switch err = from.FindAgain(ctx); {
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

// after is what follows an attempt to begin a watch, which may be next if it has failed.
func (w *Watches) after(at *Place, next retry.Next, err error) retry.Next {
	if err == nil || !at.Leaves(err) && !w.nodes.router.TriesAgain(err) {
		return retry.Done
	}
	return next
}

// beginHere begins a watch on this node's replica, if that is current in time.
func (w *Watches) beginHere(ctx context.Context, from Place, spec watch.Spec) error {
	hub, err := w.nodes.router.WatchesHere(ctx, from.Shard)
	if err != nil {
		return err
	}
	w.mu.Lock()
	w.owners[from.Owner.Namespace] = from
	w.mu.Unlock()
	return w.stream.Create(hub, from.Owner, spec)
}

// take gives a watch that is to be served elsewhere its id.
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

// drop gives up a watch that did not begin, nil for none.
func (w *Watches) drop(a *awayWatch) {
	if a == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.away, a.spec.ID)
	w.limbo.Free(a.spec.ID)
}

// Refuse answers a request to begin a watch with an error, in its place among the
// answers.
func (w *Watches) Refuse(id int64, err error) { w.stream.Refuse(id, err) }

// Room waits until one more request may be carried out: see watch.Stream. Front
// doors call it before they read each, if they read many.
func (w *Watches) Room(ctx context.Context) error { return w.stream.Room(ctx) }

// Len is how many watches there are.
func (w *Watches) Len() int { return w.stream.Watches() }

// EndAfter is watch.Stream.EndAfter.
func (w *Watches) EndAfter(err error) { w.stream.EndAfter(err) }

// Cancel ends a watch at its caller's wish. It is answered with Canceled; if there is no
// such watch, with watch.ErrWatchNotFound.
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
	if rem == nil { // it moves: nobody else will answer
		w.finish(a, nil)
	}
	w.mu.Unlock()
	if rem != nil {
		_ = rem.source.Cancel(id) // if it is lost, so is the watch
	}
}

// finish ends a watch that nobody serves. It needs mu.
func (w *Watches) finish(a *awayWatch, err error) {
	delete(w.away, a.spec.ID)
	w.limbo.Finish(a.spec.ID, a.next, err)
}

// Progress asks how far a watch came, 0 for all of the stream: see watch.Answer.
// The answer comes when all that happened before was given out.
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
		_ = rem.source.Progress(id) // if it is lost, it is asked for again
	}
}

// speakAway has one of the watches that other nodes serve tell how far it came: the one
// that begins first, as one that begins in the future has nothing to tell.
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

// Next waits for answers and appends them to dst. It is for one goroutine. Its
// error is that of End, or of a credential that holds no more, once the watches
// have told so themselves, or that of ctx. Watches that this node's replicas can serve no
// more go on elsewhere.
func (w *Watches) Next(ctx context.Context, dst []watch.Answer) ([]watch.Answer, error) {
	had := len(dst)
	for {
		dst, err := w.stream.Next(ctx, dst)
		kept := dst[:had]
		for _, a := range dst[had:] {
			if !w.leaves(&a) && !w.isBack(&a) {
				kept = append(kept, a)
			}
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

// End ends all watches with an error, such as shards.ErrStopping. Next gives out
// what they have to say about it, and then the error.
func (w *Watches) End(err error) { w.stream.End(err) }

// Close frees the watches. Nobody may call Next any more.
func (w *Watches) Close() {
	w.cancel()
	w.stream.Close()
	w.mu.Lock()
	for _, rem := range w.remotes {
		rem.source.Close()
	}
	w.mu.Unlock()
	w.workers.Wait()
	w.counted.watches(func() int { return 0 })
}
