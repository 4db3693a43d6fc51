package watching

import (
	"context"
	"fmt"
	"slices"

	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/watch"
)

// serversMax is among how many of the nodes that have a replica watches are spread.
const serversMax = 3

// remote is a node that serves watches of the caller.
type remote struct {
	node    string
	source  shards.WatchSource
	relay   *watch.Relay
	watches map[int64]*awayWatch // guarded by the mu of Watches
	lost    error                // likewise
}

// beginAway starts a watch on the node selected by attempt, and waits until it is running.
func (w *Watches) beginAway(ctx context.Context, a *awayWatch, attempt int) error {
	hosts, _ := w.nodes.hosts(a.Shard)
	if len(hosts) == 0 {
		return &shards.NotLeaderError{Shard: a.Shard}
	}
	rem, err := w.open(ctx, hosts[attempt%len(hosts)], a.Owner)
	if err != nil {
		return err
	}
	began := make(chan error, 1)
	spec := a.spec
	w.mu.Lock()
	if rem.lost != nil || a.canceled {
		w.mu.Unlock()
		return rem.lost
	}
	a.began, rem.watches[spec.ID] = began, a
	spec.From, a.ahead = a.next, a.given
	w.mu.Unlock()
	if err := rem.source.Begin(a.Shard, a.Owner.Namespace, spec); err == nil {
		select {
		case err := <-began:
			return err
		case <-ctx.Done():
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	select {
	case err := <-began: // it started anyway
		return err
	default:
	}
	// It may begin after all, and its id be another's then: so nothing more is
	// heard from there.
	a.began = nil
	delete(rem.watches, spec.ID)
	w.workers.Go(rem.source.Close)
	return &shards.UnreachableError{Node: rem.node, Cause: context.Cause(ctx)}
}

// open returns the source of watches on a node, and opens it if need be.
func (w *Watches) open(ctx context.Context, node string, owner watch.Owner) (*remote, error) {
	w.mu.Lock()
	rem := w.remotes[node]
	w.mu.Unlock()
	if rem != nil {
		return rem, nil
	}
	source, err := w.nodes.remote.OpenWatches(ctx, node, owner, w.progress)
	if err != nil {
		return nil, err
	}
	relay, err := w.stream.NewRelay(&w.nodes.accounts, owner, source.ProgressAll)
	if err != nil {
		source.Close()
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if other := w.remotes[node]; other != nil || w.ctx.Err() != nil {
		relay.Lose()
		source.Close()
		if other == nil {
			return nil, fmt.Errorf("open watches: %w", w.ctx.Err())
		}
		return other, nil
	}
	rem = &remote{node: node, source: source, relay: relay, watches: make(map[int64]*awayWatch)}
	w.remotes[node] = rem
	w.workers.Go(func() { w.receive(rem) })
	return rem, nil
}

// receive relays a node's responses until the source ends.
func (w *Watches) receive(rem *remote) {
	for {
		err := rem.relay.Ready(w.ctx)
		var answers []watch.Answer
		if err == nil {
			answers, err = rem.source.Receive()
		}
		if err != nil {
			w.lose(rem, err)
			return
		}
		answers, callbacks, moved := w.note(rem, answers)
		put := rem.relay.Put(answers)
		for _, notify := range callbacks {
			notify()
		}
		w.resume(moved)
		// Control responses are small, so the caller may receive more.
		if put && slices.ContainsFunc(answers, func(a watch.Answer) bool { return len(a.Events) > 0 }) {
			err = rem.relay.Taken(w.ctx)
		}
		if err != nil {
			w.lose(rem, err)
			return
		}
	}
}

// note updates the watches from responses. It returns the responses for the caller, callbacks for pending
// watch creations, and the watches that must move.
func (w *Watches) note(rem *remote, answers []watch.Answer) (kept []watch.Answer, callbacks []func(), moved []*awayWatch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, answer := range answers {
		a := rem.watches[answer.WatchID]
		switch {
		case answer.All:
			kept = append(kept, answer)
		case a == nil: // it has ended
		case a.began != nil:
			callbacks = append(callbacks, w.noteBegun(rem, a, &answer))
			if !answer.Canceled && a.remote == rem && !a.resumed {
				a.resumed = true
				kept = append(kept, answer)
			}
		case answer.Canceled:
			delete(rem.watches, answer.WatchID)
			if !a.canceled && (a.Leaves(answer.Err) || retry.NotApplied(answer.Err)) {
				if a.given == 0 && a.ahead == 0 { // other nodes may have compacted unrelated revisions
					a.next = max(a.next, answer.Resume)
				}
				w.strand(a, answer.Err)
				moved = append(moved, a)
				continue
			}
			delete(w.away, answer.WatchID)
			kept = append(kept, answer)
		default:
			if a.passes(&answer) {
				kept = append(kept, answer)
			}
		}
	}
	return kept, callbacks, moved
}

// noteBegun records that a node started or rejected a watch, and returns a callback for the waiter. It
// needs mu.
func (w *Watches) noteBegun(rem *remote, a *awayWatch, answer *watch.Answer) (notify func()) {
	began, err := a.began, answer.Err
	a.began = nil
	switch {
	case answer.Canceled:
		delete(rem.watches, answer.WatchID)
	case rem.relay.Adopt(answer.WatchID):
		a.remote = rem
		if a.next == 0 {
			a.next = answer.Revision + 1
		}
	default: // its caller has left
		delete(rem.watches, answer.WatchID)
		w.workers.Go(func() { _ = rem.source.Cancel(answer.WatchID) })
	}
	return func() { began <- err }
}

// strand detaches a watch from its node. It needs mu.
func (w *Watches) strand(a *awayWatch, cause error) {
	a.interruptions.record(a.next, cause)
	a.remote = nil
	w.limbo.Adopt(a.spec.ID)
}

// passes records a response's progress, and drops events delivered before the watch moved.
func (a *awayWatch) passes(answer *watch.Answer) bool {
	if answer.IsProgress() {
		a.asked = false
		a.next, a.given, a.ahead = max(a.next, answer.Revision+1), 0, 0
		return true
	}
	for len(answer.Events) > 0 && answer.Events[0].Revision == a.next && a.ahead > 0 {
		answer.Events = answer.Events[1:]
		a.ahead--
	}
	if !answer.Fragment {
		a.next, a.given, a.ahead = answer.Revision+1, 0, 0
		return len(answer.Events) > 0
	}
	if a.next != answer.Revision {
		a.next, a.given = answer.Revision, 0
	}
	for _, e := range answer.Events {
		if e.Revision == answer.Revision {
			a.given++
		}
	}
	return len(answer.Events) > 0
}
