package watches

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// Record holds everything that one watch delivered. A watch that the caller restarts gets a new record.
type Record struct {
	// Name identifies the watch in error messages.
	Name string
	Keys flotilla.KeyRange
	Opts flotilla.WatchOptions
	// Batches are the watch's results, in order. The first batch confirms that the watch has started.
	Batches []*flotilla.WatchBatch
}

// Write is an acknowledged write.
type Write struct {
	Revision uint64
	// Puts holds the keys and values that were written. Deleted lists the keys that were deleted, if they existed.
	Puts    map[string]string
	Deleted []string
}

// contains reports whether a key is in a range.
func contains(r flotilla.KeyRange, key string) bool {
	return strings.HasPrefix(key, r.Prefix) && key >= r.Start && (r.End == "" || key < r.End)
}

// Check verifies the records against the watch guarantees, the acknowledged writes, and the final state of the keys (last).
// Together, the records must cover every revision from firstRevision to lastRevision.
func Check(records []*Record, writes []Write, last map[string]*flotilla.KeyValue, firstRevision, lastRevision uint64) error {
	c := &checker{history: make(map[uint64]map[string]*flotilla.Event)}
	for _, r := range records {
		c.form(r)
	}
	c.replay(firstRevision, lastRevision, last)
	for _, r := range records {
		c.complete(r)
	}
	for _, w := range writes {
		c.durable(w)
	}
	return errors.Join(c.errs...)
}

type checker struct {
	// history holds the events that any watch delivered, by revision and key.
	history map[uint64]map[string]*flotilla.Event
	// before maps each event in the history to the version of the key that the event replaced.
	before map[*flotilla.Event]*flotilla.KeyValue
	errs   []error
}

// errorsMax limits the number of errors that are reported, because one bug usually affects many watches.
const errorsMax = 20

func (c *checker) fail(format string, args ...any) {
	if len(c.errs) < errorsMax {
		c.errs = append(c.errs, fmt.Errorf(format, args...))
	}
}

// beginning returns the first revision that the watch must deliver.
func (r *Record) beginning() uint64 {
	if r.Opts.From != 0 {
		return r.Opts.From
	}
	return r.Batches[0].Revision + 1
}

// form checks the guarantees that can be verified from a single record, and adds its events to the history.
func (c *checker) form(r *Record) {
	if len(r.Batches) == 0 {
		return
	}
	if len(r.Batches[0].Events) > 0 {
		c.fail("%s: not started: events arrived before the confirmation", r.Name)
	}

	told, shown := uint64(0), uint64(0)
	for _, b := range r.Batches {
		inBatch := uint64(0)
		for _, e := range b.Events {
			rev := e.KV.ModRevision
			switch {
			case rev < r.beginning():
				c.fail("%s: revision %d is before the start revision %d", r.Name, rev, r.beginning())
			case rev < shown:
				c.fail("%s: not ordered: revision %d after %d", r.Name, rev, shown)
			case rev == shown && rev != inBatch:
				c.fail("%s: not atomic: revision %d in two batches", r.Name, rev)
			case rev <= told:
				c.fail("%s: not bookmarkable: revision %d after %d was reported", r.Name, rev, told)
			case rev > b.Revision:
				c.fail("%s: revision %d in a batch up to %d", r.Name, rev, b.Revision)
			}
			shown, inBatch = rev, rev
			if !r.asksFor(e) {
				c.fail("%s: not filtered: %q at revision %d", r.Name, e.KV.Key, rev)
			}
			c.gather(r, e)
		}

		if b.Revision < told {
			c.fail("%s: not bookmarkable: %d was reported after %d", r.Name, b.Revision, told)
		}
		told = max(told, b.Revision)
	}
}

func (r *Record) asksFor(e *flotilla.Event) bool {
	if e.Deleted && r.Opts.NoDelete || !e.Deleted && r.Opts.NoPut {
		return false
	}
	return contains(r.Keys, e.KV.Key)
}

// gather adds an event to the history. If another watch has already delivered an event for the same key and revision, the two
// must be equal.
func (c *checker) gather(r *Record, e *flotilla.Event) {
	rev := c.history[e.KV.ModRevision]
	if rev == nil {
		rev = make(map[string]*flotilla.Event)
		c.history[e.KV.ModRevision] = rev
	}
	known := rev[e.KV.Key]
	switch {
	case known == nil:
		rev[e.KV.Key] = e
	case known.Deleted != e.Deleted || !sameVersion(known.KV, e.KV):
		c.fail("%s: %q at revision %d differs from another watch", r.Name, e.KV.Key, e.KV.ModRevision)
	}
}

func sameVersion(a, b *flotilla.KeyValue) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.Key == b.Key && string(a.Value) == string(b.Value) && a.CreateRevision == b.CreateRevision &&
		a.ModRevision == b.ModRevision && a.Version == b.Version && a.Lease == b.Lease
}

// replay applies the history to an empty key space. Versions and create revisions must be consistent, no revision may be missing,
// and the result must equal the final state.
func (c *checker) replay(firstRevision, lastRevision uint64, last map[string]*flotilla.KeyValue) {
	c.before = make(map[*flotilla.Event]*flotilla.KeyValue)
	state := make(map[string]*flotilla.KeyValue)
	for _, rev := range slices.Sorted(maps.Keys(c.history)) {
		if rev > lastRevision {
			c.fail("revision %d was delivered, but the last revision is %d", rev, lastRevision)
		}
	}

	for rev := firstRevision; rev <= lastRevision; rev++ {
		if len(c.history[rev]) == 0 {
			c.fail("not reliable: no watch delivered revision %d", rev)
		}
		for key, e := range c.history[rev] {
			was := state[key]
			c.before[e] = was
			if e.Deleted {
				if was == nil {
					c.fail("not correct: %q did not exist when it was deleted at revision %d", key, rev)
				}
				delete(state, key)
				continue
			}
			create, version := rev, uint64(1)
			if was != nil {
				create, version = was.CreateRevision, was.Version+1
			}
			if e.KV.CreateRevision != create || e.KV.Version != version {
				c.fail("not correct: %q at revision %d has version %d created at %d, expected %d and %d",
					key, rev, e.KV.Version, e.KV.CreateRevision, version, create)
			}
			state[key] = e.KV
		}
	}

	for _, key := range slices.Sorted(maps.Keys(state)) {
		if !sameVersion(state[key], last[key]) {
			c.fail("not correct: %q does not match its last event", key)
		}
	}
	for key := range last {
		if state[key] == nil {
			c.fail("not reliable: %q exists, but no watch delivered it", key)
		}
	}
}

// complete checks that a watch delivered every matching event in the history exactly once, with the correct previous value.
func (c *checker) complete(r *Record) {
	if len(r.Batches) == 0 {
		return
	}
	upTo := r.Batches[len(r.Batches)-1].Revision
	seen := make(map[*flotilla.Event]int)
	for _, b := range r.Batches {
		for _, e := range b.Events {
			known := c.history[e.KV.ModRevision][e.KV.Key]
			if seen[known]++; seen[known] > 1 {
				c.fail("%s: not unique: %q at revision %d", r.Name, e.KV.Key, e.KV.ModRevision)
			}
			c.previous(r, e, c.before[known])
		}
	}
	for rev := r.beginning(); rev <= upTo; rev++ {
		for key, e := range c.history[rev] {
			if r.asksFor(e) && seen[e] == 0 {
				c.fail("%s: not reliable: %q at revision %d is missing, reported up to %d", r.Name, key, rev, upTo)
			}
		}
	}
}

// previous checks an event's previous value. The value may be absent, because compaction can remove it.
func (c *checker) previous(r *Record, e *flotilla.Event, was *flotilla.KeyValue) {
	if e.PrevKV == nil {
		return
	}
	if !r.Opts.PrevKV || !sameVersion(e.PrevKV, was) {
		c.fail("%s: not correct: the previous version of %q at revision %d", r.Name, e.KV.Key, e.KV.ModRevision)
	}
}

// durable checks that an acknowledged write is in the history, as it was written.
func (c *checker) durable(w Write) {
	shown := c.history[w.Revision]
	for key, value := range w.Puts {
		if e := shown[key]; e == nil || e.Deleted || string(e.KV.Value) != value {
			c.fail("not durable: %q was written at revision %d", key, w.Revision)
		}
	}
	for key, e := range shown {
		_, asked := w.Puts[key]
		if asked = asked || e.Deleted && slices.Contains(w.Deleted, key); !asked {
			c.fail("not durable: %q changed at revision %d, which belongs to a write of another key", key, w.Revision)
		}
	}
}
