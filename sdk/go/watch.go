package flotilla

import (
	"context"
	"errors"
	"iter"
	"time"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/sdk/go/internal/pacing"
)

// OneKey returns the range that contains only key.
func OneKey(key string) KeyRange { return KeyRange{Start: key, End: key + "\x00"} }

// Event is a change to a key.
type Event struct {
	// Deleted is true if the key was deleted, by a client or because its lease ended.
	Deleted bool
	// Expired is true if the key was deleted because its TTL or lease expired. It is false if a client deleted the key
	// or revoked its lease.
	Expired bool
	// KV is the new version. For a deletion, only Key and ModRevision are set.
	KV *KeyValue
	// PrevKV is the previous version, if it was requested, existed and has not been compacted.
	PrevKV *KeyValue
}

func event(e *flotillav1.Event) *Event {
	return &Event{Deleted: e.GetType() == flotillav1.Event_TYPE_DELETE, Expired: e.GetExpired(), KV: keyValue(e.GetKv()), PrevKV: keyValue(e.GetPrevKv())}
}

// WatchBatch contains all events of zero or more revisions.
type WatchBatch struct {
	// Revision is the revision up to which all events have been delivered. To resume, watch from Revision+1.
	Revision uint64
	// Events lists the changes in order.
	Events []*Event
}

// WatchOptions configures KV.Watch. The zero value watches future changes.
type WatchOptions struct {
	// From is the first revision to deliver. It defaults to the next revision. To follow keys after reading them,
	// use the read's revision plus one.
	From uint64
	// PrevKV includes the previous version in each event.
	PrevKV bool
	// NoPut omits put events.
	NoPut bool
	// NoDelete omits delete events.
	NoDelete bool
	// Interrupted, if set, is called after each connection failure, before the watch reconnects. It must not
	// block.
	Interrupted func(error)
	// again is true if this watch replaces one that had succeeded. See retryLoop.
	again bool
}

// Watch yields key changes in revision order, without gaps or duplicates, until ctx is done. After a failure,
// it calls WatchOptions.Interrupted and resumes automatically. See the package documentation for which errors
// are retried. Iteration stops after an error. If undelivered changes were compacted, the error is a
// *CompactedError.
//
//	for event, err := range kv.Watch(ctx, flotilla.Prefix("config/"), nil) {
//		if err != nil {
//			return err
//		}
//		fmt.Println(event.KV.Key, event.Deleted)
//	}
//
// A slow loop delays only its own watch.
func (k *KV) Watch(ctx context.Context, keys KeyRange, opts *WatchOptions) iter.Seq2[*Event, error] {
	return func(yield func(*Event, error) bool) {
		for batch, err := range k.WatchBatches(ctx, keys, opts) {
			if err != nil {
				yield(nil, err)
				return
			}
			for _, e := range batch.Events {
				if !yield(e, nil) {
					return
				}
			}
		}
	}
}

// WatchBatches is like Watch, but keeps each revision's events in one batch. Use it to checkpoint the revision,
// or to process a transaction's changes together.
//
// The first batch is empty, and confirms that all changes after its Revision will be delivered. Later empty
// batches are progress notifications.
func (k *KV) WatchBatches(ctx context.Context, keys KeyRange, opts *WatchOptions) iter.Seq2[*WatchBatch, error] {
	opts = orZero(opts)
	return func(yield func(*WatchBatch, error) bool) {
		ctx, cancel := k.client.untilClosed(ctx)
		defer cancel(nil)
		loop := k.client.newRetryLoop(opts.again)
		defer loop.finish()
		w := watchState{kv: k, keys: keys, opts: *opts, next: opts.From, loop: loop}
		tracker := attemptTracker{all: k.client.endpoints}
		for {
			more, err := w.attempt(ctx, &tracker, yield)
			if !more {
				return
			}
			err = clearUnknown(err)
			w.progressed = false
			if over(ctx) {
				yield(nil, interrupted(context.Cause(ctx), context.Cause(ctx), false))
				return
			}
			if errors.Is(err, errRerouted) {
				continue
			}
			tracker.ended(err)
			after, again := loop.shouldRetry(err)
			if !again {
				yield(nil, err)
				return
			}
			if opts.Interrupted != nil {
				opts.Interrupted(err)
			}
			pacing.Sleep(ctx, after)
		}
	}
}

// over reports whether ctx is done. It also checks the deadline, which the connection can notice first.
func over(ctx context.Context) bool {
	if deadline, ok := ctx.Deadline(); ok && !time.Now().Before(deadline) {
		<-ctx.Done()
	}
	return ctx.Err() != nil
}

// untilClosed returns a context that also ends when the client is closed.
func (c *Client) untilClosed(ctx context.Context) (context.Context, context.CancelCauseFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		select {
		case <-c.closed:
			cancel(ErrClosed)
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// watchState is the state of a watch across reconnects.
type watchState struct {
	kv   *KV
	keys KeyRange
	opts WatchOptions
	// loop is notified of the first response on each connection.
	loop *retryLoop
	// next is the first revision not yet yielded. It can be 0 until the watch has started.
	next uint64
	// serverRevision is the highest revision from the server. It is below next-1 if the watch starts in the future.
	serverRevision uint64
	begun          bool
	// progressed is true once the current connection has received a response.
	progressed bool
	// slowStarts counts the consecutive connections that were left before their first response.
	slowStarts int
	// parts buffers the events of a fragmented revision.
	parts []*Event
}

// attempt watches on one connection until it fails. more is false if the caller stopped iterating.
func (w *watchState) attempt(ctx context.Context, tracker *attemptTracker, yield func(*WatchBatch, error) bool) (more bool, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil) // aborts the call
	all := w.kv.client.endpoints
	index, release := all.bind(w.kv.namespace, cancel)
	defer release()
	tracker.start(index)
	tracker.waits()
	idle := idleTimer{end: cancel}
	if len(all.urls) > 1 { // the timeout grows, in case all endpoints are slow
		idle.timeout = pacing.Backoff{First: hedgeAfter, Max: 8 * hedgeAfter}.Delay(w.slowStarts / 2)
	}
	more, err = w.receive(withEndpoint(ctx, index), idle, yield)
	cause := context.Cause(ctx)
	if errors.Is(cause, errSilent) && !w.progressed {
		w.slowStarts++
	}
	if errors.Is(cause, errSilent) || errors.Is(cause, errRerouted) {
		err = unreachable(cause, false)
	}
	return more, err
}

// receive opens the stream of an attempt, and yields its batches.
func (w *watchState) receive(ctx context.Context, idle idleTimer, yield func(*WatchBatch, error) bool) (more bool, err error) {
	idle.start()
	defer idle.stop()
	w.parts = nil
	stream, err := w.kv.client.watches.WatchOne(ctx, &flotillav1.WatchOneRequest{Watch: w.request()})
	if err != nil {
		return true, fromConnect(err)
	}
	defer func() { _ = stream.Close() }() // the outcome is already known
	for ; stream.Receive(); idle.start() {
		idle.stop()
		reply := stream.Msg().GetWatch()
		if reply.GetCanceled() {
			return true, watchEnd(reply)
		}
		if !w.progressed {
			w.progressed, w.slowStarts = true, 0
			w.loop.succeeded()
		}
		w.kv.client.health.attempted(nil)
		batch := w.take(reply)
		idle.timeout = 0
		if w.serverRevision+1 >= w.next { // otherwise, it is waiting for a future revision
			idle.timeout = silenceMax(stream.ResponseHeader())
		}
		if batch != nil && !yield(batch, nil) {
			return false, nil
		}
	}
	if err := stream.Err(); err != nil {
		return true, fromConnect(err)
	}
	return true, unreachable(errors.New("the watch stream closed unexpectedly"), false)
}

func (w *watchState) request() *flotillav1.WatchCreate {
	return &flotillav1.WatchCreate{
		Namespace: w.kv.namespace, Target: &flotillav1.WatchCreate_Range{Range: w.keys.proto()},
		StartRevision: w.next, Resumes: w.serverRevision != 0 && w.serverRevision+1 == w.next, PrevKv: w.opts.PrevKV, NoPut: w.opts.NoPut, NoDelete: w.opts.NoDelete,
		Fragment: true, // keeps messages within the client's size limit
		// Keeps an idle watch's resume revision ahead of compaction.
		ProgressNotify: true,
	}
}

// watchEnd returns the error for a watch that the server canceled.
func watchEnd(reply *flotillav1.WatchResponse) error {
	if reply.GetError() == nil {
		return unreachable(errors.New("the server canceled the watch"), false)
	}
	err := fromProto(reply.GetError())
	if e, ok := errors.AsType[*Error](err); ok {
		e.unknown = false
	}
	return err
}

// take processes a response and returns the batch to yield, if any.
func (w *watchState) take(reply *flotillav1.WatchResponse) *WatchBatch {
	for _, e := range reply.GetEvents() {
		w.parts = append(w.parts, event(e))
	}
	if reply.GetFragment() {
		return nil // the rest of the revision follows
	}
	first := !w.begun
	w.begun = true
	w.serverRevision = max(w.serverRevision, reply.GetRevision())
	if reply.GetRevision() < w.next && len(w.parts) == 0 && !first {
		return nil // a reconnect, or a watch that starts in the future
	}
	w.next = max(w.next, reply.GetRevision()+1)
	batch := &WatchBatch{Revision: reply.GetRevision(), Events: w.parts}
	w.parts = nil
	return batch
}
