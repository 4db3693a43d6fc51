package watch

import (
	"time"

	"google.golang.org/grpc/codes"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// An Answer is a response that a stream returns for one of its watches. The fields that are set determine its kind:
//
//	Created            the watch has started, and its events follow
//	Created, Canceled  the watch was rejected with Err
//	Canceled           the watch has ended with Err, which is nil if the client canceled it
//	Events             changes to the watched keys
//	none of these      a progress notification
type Answer struct {
	// WatchID identifies the watch. It is 0 if All is set.
	WatchID int64
	// All marks a progress notification for the whole stream.
	All bool
	// Created means that the watch started.
	Created bool
	// Canceled means that the watch ended.
	Canceled bool
	// Err is the reason that the watch ended: a *mvcc.CompactedError, ErrWatchNotFound if the request named an unknown watch,
	// ErrWatchIDInUse, or any other error that stopped the watch.
	Err error
	// Resume is set if the watch has ended. It is the revision from which the client can recreate the watch without missing
	// events.
	Resume mvcc.Revision
	// Revision is the revision up to which all of the watch's events have been delivered, including the events in this response.
	// If Fragment is set, more events of this revision follow. If All is set, Revision applies to every watch of the stream, and
	// is 0 if the watches are on different namespaces.
	Revision mvcc.Revision
	// Latest is the namespace's newest revision that this node has seen. It is at least Revision, unless the watch starts at a
	// future revision.
	Latest mvcc.Revision
	// Fragment is true if the events of the last revision are incomplete, and continue in the watch's next response.
	Fragment bool
	// PrevKV means that the watch requested previous values.
	PrevKV bool
	// Events are the changes, in revision order.
	Events []*Event
	// Lost describes how to resume a watch that has failed. It is nil if the watch failed partway through the events of a
	// revision, because a watch cannot resume from there.
	Lost *Lost

	// source is the watch that the events came from. Stream.complete resets it to nil.
	source  *watcher
	charged int64 // bytes charged to the tenant's account as in flight
	paid    int   // bytes charged to the throttle
	// history is true if the events came from the history, so that they can be read again if they are not delivered.
	history bool
	// incomplete is true if Stream.complete must load previous values. Of the responses from one call of Next, only the last can
	// be incomplete, but earlier ones may belong to the same watch.
	incomplete bool
}

// Lost describes a watch that failed, so that it can be recreated elsewhere.
type Lost struct {
	Namespace tenancy.NamespaceID
	// Spec is the watch's specification, with From set to the revision to resume from.
	Spec Spec
}

// IsProgress reports whether this is a progress notification.
func (a *Answer) IsProgress() bool { return !a.Created && !a.Canceled && len(a.Events) == 0 }

// lacksPrevious reports whether the watch requested previous values that still have to be loaded.
func (a *Answer) lacksPrevious() bool {
	if !a.PrevKV {
		return false
	}
	for _, e := range a.Events {
		if e.previous.Load() == nil {
			return true
		}
	}
	return false
}

var (
	// ErrWatchNotFound means that the stream has no watch with this ID.
	ErrWatchNotFound = &refusal.Error{
		Reason: flotillav1.Reason_REASON_WATCH_NOT_FOUND, Code: codes.NotFound,
		Message: "the stream has no watch with this ID",
		Advice:  "it may already have ended; its last response gives the reason",
	}
	// ErrStalled means that a stream was closed because its client stopped reading. The client can recreate its watches from the
	// last revision that it saw.
	ErrStalled = &refusal.Error{
		Reason: flotillav1.Reason_REASON_STREAM_STALLED, Code: codes.Unavailable,
		Message:    "the client read no responses",
		Advice:     "create the watches again from the revision after the last one seen, and read faster",
		RetryAfter: 100 * time.Millisecond,
	}
	// ErrWatchIDInUse means that the stream already has a watch with this ID.
	ErrWatchIDInUse = &refusal.Error{
		Reason: flotillav1.Reason_REASON_ALREADY_EXISTS, Code: codes.AlreadyExists,
		Message: "the stream already has a watch with this ID",
		Advice:  "use another ID, or let the server choose one",
	}
)

// EventProto converts an event to its API message, including the previous version if prevKV is set. The message shares the
// event's bytes.
func EventProto(e *Event, prevKV bool) *flotillav1.Event {
	event := &flotillav1.Event{Type: flotillav1.Event_TYPE_PUT, Kv: e.KeyValue()}
	if e.IsDelete() {
		event.Type, event.Expired = flotillav1.Event_TYPE_DELETE, e.Version.Expired
	}
	if prevKV {
		event.PrevKv = e.PrevKV()
	}
	return event
}

// EventFrom is the inverse of EventProto. The event shares the message's bytes.
func EventFrom(event *flotillav1.Event) *Event {
	kv := event.GetKv()
	e := &Event{Revision: mvcc.Revision(kv.GetModRevision()), Key: kv.GetKey()}
	if event.GetType() == flotillav1.Event_TYPE_DELETE {
		e.Version.Tombstone, e.Version.Expired = true, event.GetExpired()
	} else {
		e.Version = mvcc.Version{
			CreateRevision: mvcc.Revision(kv.GetCreateRevision()), Version: kv.GetVersion(), Lease: kv.GetLease(), Value: kv.GetValue(),
		}
	}
	e.previous.Store(&previous{kv: event.GetPrevKv()})
	return e
}
