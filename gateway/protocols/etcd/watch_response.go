package etcd

import (
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// noWatch is the ID in responses that apply to no watch or to all watches.
const noWatch = -1

// send sends watch responses until the stream ends.
func (w *watchStream) send(ctx context.Context) (err error) {
	defer intercept.Recovered(&err)
	var answers []watch.Answer
	var order fragmentOrder
	send := func(a *watch.Answer) error { return w.sendResponse(ctx, a) }
	for {
		if answers, err = w.watches.Next(ctx, answers[:0]); err != nil {
			return err
		}
		for i := range answers {
			if err := order.deliver(&answers[i], send); err != nil {
				return err
			}
		}
		clear(answers)
		w.encoder.forget()
	}
}

// sendResponse sends one response. An error closes the stream, which is also how a watch moves to another node:
// etcd clients treat a canceled watch as final, but resume their watches after a stream error.
func (w *watchStream) sendResponse(ctx context.Context, a *watch.Answer) error {
	switch {
	case len(a.Events) > 0:
		return w.sendEvents(ctx, w.encode(a))
	case a.Canceled:
		return w.sendCanceled(ctx, a)
	case a.All && a.Revision == 0: // there is no watch
		return nil
	}
	response := &pb.WatchResponse{WatchId: a.WatchID, Created: a.Created}
	if a.All {
		response.WatchId = noWatch
	}
	response.Header = w.header(w.caller, position(a))
	return w.sends.send(w.grpc, response)
}

// position returns the revision for a response's header: the last revision whose events have all been sent. It must not be the
// namespace's newest revision, because clients such as jetcd and etcd3 for Node.js resume from the header, even from that of a
// created response.
func position(a *watch.Answer) uint64 {
	if a.Fragment {
		return uint64(a.Revision - 1)
	}
	return uint64(max(a.Revision, 1)) // revision 1 has no events, and clients treat 0 as unset
}

// sendCanceled reports that a watch was canceled or rejected.
func (w *watchStream) sendCanceled(ctx context.Context, a *watch.Answer) error {
	if compacted, ok := errors.AsType[*mvcc.CompactedError](a.Err); ok {
		return w.sends.send(w.grpc, &pb.WatchResponse{
			Header: w.header(w.caller, 0), WatchId: a.WatchID, Canceled: true, CompactRevision: int64(compacted.CompactRevision),
		})
	}
	response := &pb.WatchResponse{WatchId: a.WatchID, Canceled: true, Created: a.Created}
	switch {
	case errors.Is(a.Err, watch.ErrWatchNotFound): // etcd sends no response either
		return nil
	case a.Created:
		reason, err := notBegun(a.Err)
		if err != nil {
			return err
		}
		response.WatchId, response.CancelReason = noWatch, reason
	case a.Err != nil:
		return a.Err
	}
	state, err := w.exec.State(meter.Within(ctx), w.caller.namespace, shards.Serializable)
	if err != nil {
		return err
	}
	revision := uint64(state.Revision)
	if a.Resume != 0 { // the watch may have had unsent events
		revision = min(revision, uint64(max(a.Resume-1, 1)))
	}
	response.Header = w.header(w.caller, revision)
	return w.sends.send(w.grpc, response)
}

// notBegun returns etcd's reason for a rejected watch. Retryable failures return an error, which closes the
// stream.
func notBegun(err error) (reason string, _ error) {
	switch {
	case errors.Is(err, watch.ErrWatchIDInUse):
		return errDuplicateID.Error(), nil
	case errors.Is(err, errEmptyRange), errors.Is(err, errStartRevision):
		return err.Error(), nil
	case errors.Is(err, tenancy.ErrPermissionDenied):
		return errWatchPermission.Error(), nil
	case errors.Is(err, tenancy.ErrUnauthenticated):
		return rpctypes.ErrGRPCInvalidAuthToken.Error(), nil
	case mvcc.IsRefusal(err), as[*tenancy.QuotaError](err):
		told, _ := toStatus(err)
		return rpctypes.ErrorDesc(told), nil
	}
	return "", err
}

// The field numbers of an etcdserverpb.WatchResponse with events.
const (
	fieldHeader   = protowire.Number(1)
	fieldWatchID  = protowire.Number(2)
	fieldFragment = protowire.Number(7)
	fieldEvents   = protowire.Number(11)
)

// encode encodes a WatchResponse with events.
func (w *watchStream) encode(a *watch.Answer) encodedMessage {
	b := make([]byte, 0, 64)
	header, _ := proto.Marshal(w.header(w.caller, position(a))) // cannot fail
	b = protowire.AppendTag(b, fieldHeader, protowire.BytesType)
	b = protowire.AppendBytes(b, header)
	if a.WatchID != 0 {
		b = protowire.AppendTag(b, fieldWatchID, protowire.VarintType)
		b = protowire.AppendVarint(b, uint64(a.WatchID))
	}
	if a.Fragment {
		b = protowire.AppendTag(b, fieldFragment, protowire.VarintType)
		b = protowire.AppendVarint(b, 1)
	}
	return append(encodedMessage{b}, w.encoder.encode(a)...)
}

// encoder encodes events, each only once for all streams. It also caches the last few batches, because similar
// watches on a stream get their responses consecutively, though not always with the same number of events.
type encoder struct {
	last [4]encodedEvents
	next int // the next entry to evict
}

// encodedEvents is a batch of events and its encoding.
type encodedEvents struct {
	events  []*watch.Event
	form    watch.Encoding
	encoded [][]byte // read-only, because a send may be in progress
}

// sharedBytesMin is the size from which streams share an event's buffer. Smaller events are copied.
const sharedBytesMin = 4 << 10

func (l *encoder) encode(a *watch.Answer) [][]byte {
	form, encode := watch.EncodingEtcd, encodeEvent
	if a.PrevKV {
		form, encode = watch.EncodingEtcdPrev, encodeEventPrev
	}
	for i := range l.last {
		if e := &l.last[i]; e.form == form && slices.Equal(e.events, a.Events) {
			return e.encoded
		}
	}
	encoded := encodeEvents(a.Events, form, encode)
	e := &l.last[l.next]
	l.next = (l.next + 1) % len(l.last)
	e.events, e.form, e.encoded = append(e.events[:0], a.Events...), form, encoded
	return encoded
}

func encodeEvents(events []*watch.Event, form watch.Encoding, encode func(*watch.Event) []byte) (parts [][]byte) {
	size := 0
	for _, e := range events {
		if size += 8; len(e.Encoded(form, encode)) < sharedBytesMin {
			size += len(e.Encoded(form, encode))
		}
	}
	b := make([]byte, 0, size)
	for _, e := range events {
		encoded := e.Encoded(form, encode)
		b = protowire.AppendTag(b, fieldEvents, protowire.BytesType)
		b = protowire.AppendVarint(b, uint64(len(encoded)))
		if len(encoded) < sharedBytesMin {
			b = append(b, encoded...)
			continue
		}
		parts = append(parts, b, encoded)
		b = b[len(b):]
	}
	return append(parts, b)
}

// forget clears the cache, so that events do not outlive their responses.
func (l *encoder) forget() {
	for i := range l.last {
		e := &l.last[i]
		clear(e.events)
		e.events, e.encoded = e.events[:0], nil
	}
}

func encodeEvent(e *watch.Event) []byte { return encodeMvccEvent(eventOf(e)) }

func encodeEventPrev(e *watch.Event) []byte {
	event := eventOf(e)
	event.PrevKv = keyValue(e.PrevKV())
	return encodeMvccEvent(event)
}

func eventOf(e *watch.Event) *mvccpb.Event {
	event := &mvccpb.Event{Kv: keyValue(e.KeyValue())}
	if e.IsDelete() {
		event.Type = mvccpb.Event_DELETE
	}
	return event
}

func encodeMvccEvent(event *mvccpb.Event) []byte {
	encoded, _ := proto.Marshal(event) // cannot fail without string fields
	return encoded
}
