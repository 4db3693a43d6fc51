package watch

import (
	"time"

	"google.golang.org/grpc/codes"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// An Answer is one thing that a stream tells of one of its watches:
//
//	Created            the watch has begun; its events follow
//	Created, Canceled  it was refused, because of Err
//	Canceled           it has ended: nothing follows. Err tells why, nil if the caller asked for it
//	Events             changes
//	none of these      a notice of progress
type Answer struct {
	// WatchID is the watch; with All it is 0.
	WatchID int64
	// All marks a progress notification for the whole stream.
	All bool
	// Created means that the watch started.
	Created bool
	// Canceled means that the watch ended.
	Canceled bool
	// Err is why it ended: *mvcc.CompactedError, ErrWatchNotFound for a request
	// that named no watch of the stream, ErrWatchIDInUse, or what else kept it
	// from going on.
	Err error
	// Resume is, of a watch that ended, the revision to begin again from.
	Resume mvcc.Revision
	// Revision is the revision through which all events were delivered, including these, unless Fragment is
	// set. With All, it applies to each watch, or is 0 if they span namespaces.
	Revision mvcc.Revision
	// Latest is the newest revision of the namespace that this node has seen;
	// at least Revision, unless the watch begins in the future.
	Latest mvcc.Revision
	// Fragment means that the watch's next response has more events of Revision.
	Fragment bool
	// PrevKV means that the watch requested previous values.
	PrevKV bool
	// Events are the changes, in their order.
	Events []*Event
	// Lost describes how to resume a failed watch. It is nil if the watch cannot resume mid-revision.
	Lost *Lost

	source  *watcher // the events' watch, until the response is complete
	charged int64    // to the account, as being sent
	paid    int      // to the throttle
	// history marks events that can be reread from storage.
	history bool
}

// Lost is a watch that ended before its time.
type Lost struct {
	Namespace tenancy.NamespaceID
	// Spec is the watch from where it was.
	Spec Spec
}

// IsProgress reports whether this is a progress notification.
func (a *Answer) IsProgress() bool { return !a.Created && !a.Canceled && len(a.Events) == 0 }

// lacksPrevious reports whether versions before the events are still to be read.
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
	// ErrWatchNotFound says that the stream has no watch of this id.
	ErrWatchNotFound = &refusal.Error{
		Reason: flotillav1.Reason_REASON_WATCH_NOT_FOUND, Code: codes.NotFound,
		What:   "the stream has no watch with this ID",
		Advice: "it may already have ended; its last response gives the reason",
	}
	// ErrStalled says that a stream was ended because its caller took nothing.
	// Its watches can be created again, from where they were.
	ErrStalled = &refusal.Error{
		Reason: flotillav1.Reason_REASON_STREAM_STALLED, Code: codes.Unavailable,
		What:       "the client read no responses",
		Advice:     "create the watches again from the revision after the last one seen, and read faster",
		RetryAfter: 100 * time.Millisecond,
	}
	// ErrWatchIDInUse says that the stream has a watch of this id already.
	ErrWatchIDInUse = &refusal.Error{
		Reason: flotillav1.Reason_REASON_ALREADY_EXISTS, Code: codes.AlreadyExists,
		What:   "the stream already has a watch with this ID",
		Advice: "use another ID, or let the server choose one",
	}
)

// EventProto is an event as the API spells it, with the version before it if
// prevKV is set. It shares the event's bytes.
func EventProto(e *Event, prevKV bool) *flotillav1.Event {
	event := &flotillav1.Event{Type: flotillav1.Event_TYPE_PUT, Kv: e.KeyValue()}
	if e.IsDelete() {
		event.Type = flotillav1.Event_TYPE_DELETE
	}
	if prevKV {
		event.PrevKv = e.PrevKV()
	}
	return event
}

// EventFrom is the event that EventProto spelled. It shares the message's bytes.
func EventFrom(event *flotillav1.Event) *Event {
	kv := event.GetKv()
	e := &Event{Revision: mvcc.Revision(kv.GetModRevision()), Key: kv.GetKey()}
	if event.GetType() == flotillav1.Event_TYPE_DELETE {
		e.Version.Tombstone = true
	} else {
		e.Version = mvcc.Version{
			CreateRevision: mvcc.Revision(kv.GetCreateRevision()), Version: kv.GetVersion(), Lease: kv.GetLease(), Value: kv.GetValue(),
		}
	}
	e.previous.Store(&previous{kv: event.GetPrevKv()})
	return e
}
