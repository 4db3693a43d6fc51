package watch

import (
	"bytes"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// A Recorder captures the changes to watched namespaces while a replica applies a batch, so that watches do not have to read
// them back from disk. It records nothing for unwatched namespaces, and does not even wrap the batch if the hub has no watches.
//
// Only the apply goroutine uses it. That goroutine calls Begin, applies the batch, and calls Publish once the batch is readable
// (R2).
type Recorder struct {
	machine.Batch // the batch that is being recorded; nil if none is
	hub           *Hub
	namespaces    map[tenancy.NamespaceID]*recording
	spare         []*recording
}

// NewRecorder returns a recorder that publishes to hub.
func NewRecorder(hub *Hub) *Recorder {
	return &Recorder{hub: hub, namespaces: make(map[tenancy.NamespaceID]*recording)}
}

// Begin discards any earlier recording, and returns the batch that the caller must write to in place of b.
func (r *Recorder) Begin(b machine.Batch) machine.Batch {
	r.reset()
	if r.hub.idle() {
		return b
	}
	r.Batch = b
	return r
}

func (r *Recorder) reset() {
	for ns, one := range r.namespaces {
		delete(r.namespaces, ns)
		*one = recording{}
		r.spare = append(r.spare, one)
	}
	r.Batch = nil
}

// Namespace implements machine.Batch. The first call for a namespace decides whether it is recorded, for the whole batch.
// Otherwise, a watch that starts during the batch could receive only part of it.
func (r *Recorder) Namespace(ns tenancy.NamespaceID) mvcc.Writer {
	one := r.namespaces[ns]
	if one == nil {
		if n := len(r.spare); n > 0 {
			one, r.spare = r.spare[n-1], r.spare[:n-1]
		} else {
			one = &recording{}
		}
		f := r.hub.feed(ns)
		one.watched, one.withPrevious = f != nil, f != nil && f.wantPrevious.Load() > 0
		r.namespaces[ns] = one
	}
	w := r.Batch.Namespace(ns)
	if !one.watched {
		return w
	}
	one.Writer = w
	return one
}

// Publish passes the recorded events to the feeds of the namespaces that changed. It does not block, and is cheap for unwatched
// namespaces.
func (r *Recorder) Publish(changes []machine.Change) {
	if !r.hub.idle() {
		for _, c := range changes {
			f := r.hub.feed(c.Namespace)
			switch {
			case f == nil:
			case c.Dropped:
				f.reset() // the watches discover that the namespace is gone when they read its history
			default:
				events, complete := r.recorded(c.Namespace)
				f.publish(c.Revision, events, complete)
			}
		}
	}
	r.reset()
}

// Restored notifies the watches that a snapshot has replaced the replica's state. No events were recorded for the revisions that
// the snapshot skipped, so the watches must read them from history.
func (r *Recorder) Restored() {
	r.reset()
	r.hub.reset()
}

// recorded returns the batch's events for a namespace. complete is false if they were not all recorded, for example because the
// namespace's first watch started during the batch.
func (r *Recorder) recorded(ns tenancy.NamespaceID) (events []*Event, complete bool) {
	one := r.namespaces[ns]
	if one == nil || !one.watched || one.broken || len(one.unpaired) > 0 {
		return nil, false
	}
	return one.events, true
}

// A recording captures one batch's changes to one namespace.
type recording struct {
	mvcc.Writer
	watched bool
	// withPrevious is set if any watch requested previous values.
	withPrevious bool
	events       []*Event
	bytes        int
	// unpaired holds the versions that were written with PutVersion, but whose matching PutEvent call has not happened yet.
	// PutEvent is called for the versions in the order in which they were written.
	unpaired []unpaired
	// broken means that the recording is unusable, because it grew too large or the writes had an unexpected form. The watches
	// then read history instead.
	broken bool
}

type unpaired struct {
	revision    mvcc.Revision
	key, stored []byte
	before      *previous // the key's previous version, or nil if it has to be loaded later
	beforeBytes int
}

// PutVersion implements mvcc.Writer.
func (r *recording) PutVersion(key []byte, rev mvcc.Revision, value []byte) error {
	before, beforeBytes := r.versionBefore(key)
	if err := r.Writer.PutVersion(key, rev, value); err != nil || r.broken {
		return err
	}
	if r.bytes += eventOverheadBytes + len(key) + len(value); r.bytes > feedBytesMax {
		r.broken, r.events, r.unpaired = true, nil, nil
		return nil
	}
	own := make([]byte, len(key)+len(value))
	copy(own[copy(own, key):], value)
	if r.bytes+beforeBytes > feedBytesMax {
		before, beforeBytes = nil, 0
	}
	r.bytes += beforeBytes
	r.unpaired = append(r.unpaired, unpaired{rev, own[:len(key):len(key)], own[len(key):], before, beforeBytes})
	return nil
}

// versionBefore returns the version that is about to be replaced, if a watch wants it and it is cached in memory. After the
// write it is only on disk, and each watch might have to read it from there.
func (r *recording) versionBefore(key []byte) (before *previous, size int) {
	if !r.withPrevious || r.broken {
		return nil, 0
	}
	rev, stored, ok := r.Cached(key)
	if !ok {
		return nil, 0
	}
	version, err := mvcc.DecodeVersion(bytes.Clone(stored))
	if err != nil {
		return nil, 0 // the error is reported when the version is read from the store
	}
	if version.Tombstone {
		return &previous{}, 0
	}
	return &previous{kv: version.KeyValue(bytes.Clone(key), rev)}, len(key) + len(stored)
}

// PutEvent implements mvcc.Writer.
func (r *recording) PutEvent(rev mvcc.Revision, sub uint32, key []byte) error {
	if err := r.Writer.PutEvent(rev, sub, key); err != nil || r.broken {
		return err
	}
	if len(r.unpaired) == 0 || r.unpaired[0].revision != rev || !bytes.Equal(r.unpaired[0].key, key) {
		r.broken = true
		return nil
	}
	v := r.unpaired[0]
	if r.unpaired = r.unpaired[1:]; len(r.unpaired) == 0 {
		r.unpaired = nil
	}
	event, err := newEvent(rev, sub, v.key, v.stored)
	if err != nil {
		r.broken = true
		return nil //nolint:nilerr // the error is reported when the version is read from the store
	}
	event.previous.Store(v.before)
	event.beforeBytes = v.beforeBytes
	r.events = append(r.events, event)
	return nil
}
