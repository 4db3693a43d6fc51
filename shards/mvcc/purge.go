package mvcc

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/flotillakv/flotilla/shards/work"
)

// PurgeResult describes the work of one call of Purge.
type PurgeResult struct {
	// Versions is the number of versions removed, tombstones included.
	Versions int
	// Events is the number of history events visited.
	Events int
	// Done is set if nothing is left to reclaim until the next compaction.
	Done bool
	// Cost is the counted work. Only PurgeWithin sets it, because existing callers of Purge compare whole results.
	Cost work.Cost
}

const (
	// purgeEventRowsMax is the number of rows that purging an event can take: the event and two versions are each read and deleted.
	purgeEventRowsMax = 6
)

// PurgeWithin reclaims part of the space of compacted revisions. It resumes its scan of the history where it stopped, and visits up to
// eventsMax events, but at least one. Call it repeatedly until it is done. It never affects reads or history at or above the
// compact revision C.
//
// It removes the data that no such read can reach:
//
//   - a version of a key that has a later version at or below C;
//   - a tombstone below C;
//   - an event below C.
//
// Any other version stays for as long as it is its key's newest version at or below C, which may be forever. The events and
// tombstones of C itself stay until the next compaction, so that the changes of C can still be watched.
//
// P1: the events below PurgedRevision are removed, together with the versions that they superseded. Once purging is done, the
// versions that the events of C superseded are removed too.
//
// It can stop at any event, and stores its position in st.PurgeCursor. Its work exceeds unitsMax only if that of its first
// event does.
func PurgeWithin(w Writer, st *State, eventsMax, unitsMax int) (PurgeResult, error) {
	from := EventPosition{Revision: st.PurgedRevision}
	// A cursor in an earlier compact revision equals neither of these. That revision must be visited again, to remove its events.
	if at := st.PurgeCursor.Revision; at == st.PurgedRevision || at == st.CompactRevision {
		from = st.PurgeCursor
	}
	p := purger{w: w, compact: st.CompactRevision, unitsMax: unitsMax, usesCursor: true}
	return p.run(st, from, min(eventsMax, unitsMax/purgeEventRowsMax))
}

// purger holds the state of one call of Purge. It does all its reads before it removes anything, because reading from a batch
// with pending writes is slower than reading committed data.
type purger struct {
	w          Writer
	compact    Revision
	unitsMax   int
	usesCursor bool

	cost    work.Cost
	arena   arena
	events  []event        // the events to visit
	dropped []foundVersion // the versions to remove
	deleted []event        // the events whose tombstones are in dropped
}

type event struct {
	revision Revision
	sub      uint32
	key      []byte
}

type foundVersion struct {
	key        []byte
	revision   Revision
	valueBytes int
	tombstone  bool
}

func (p *purger) run(st *State, from EventPosition, eventsMax int) (PurgeResult, error) {
	if st.PurgedRevision == st.CompactRevision {
		return PurgeResult{Done: true}, nil
	}
	done, err := p.gather(from, max(eventsMax, 1))
	if err != nil {
		return PurgeResult{}, err
	}
	for {
		fitting, err := p.findUnreachable()
		if err != nil {
			return PurgeResult{}, err
		}
		if fitting == len(p.events) {
			break
		}
		// The events that fit are not the first ones in the history, so try again with fewer.
		p.events, done = p.events[:max(1, min(fitting, len(p.events)/2))], false
	}
	if st.DeletionsFrom == NoRevision {
		p.deleted = nil
	}

	if err := p.remember(); err != nil {
		return PurgeResult{}, err
	}
	if err := p.remove(&st.History); err != nil {
		return PurgeResult{}, err
	}

	if done {
		st.PurgedRevision, st.PurgeCursor = st.CompactRevision, EventPosition{}
	} else {
		p.pause(st)
	}
	return PurgeResult{Versions: len(p.dropped), Events: len(p.events), Done: done, Cost: p.cost}, nil
}

// pause records where the next call resumes. PurgedRevision reaches the compact revision only when purging is done.
func (p *purger) pause(st *State) {
	for _, e := range slices.Backward(p.events) {
		if e.revision < p.compact {
			st.PurgedRevision = e.revision // this revision may have more events
			break
		}
	}
	st.PurgeCursor = EventPosition{}
	if last := p.events[len(p.events)-1]; p.usesCursor {
		st.PurgeCursor = EventPosition{Revision: last.revision, Sub: last.sub + 1}
	}
}

// gather collects the events to visit. done is true if no further events need purging.
func (p *purger) gather(from EventPosition, eventsMax int) (done bool, err error) {
	it := p.w.Events(from.Revision, from.Sub)
	done = true
	for it.Next() && it.Revision() <= p.compact {
		if len(p.events) >= eventsMax && (p.usesCursor || it.Revision() < p.compact) {
			done = false
			break
		}
		p.events = append(p.events, event{revision: it.Revision(), sub: it.Sub(), key: p.arena.copy(it.Key())})
	}
	return done, it.Close()
}

// findUnreachable lists the versions that no read can reach anymore. For each event, that is the previous version of its key, and
// also the event's own version if that is a tombstone. If the previous version is a tombstone, it is skipped here. The event that
// wrote that tombstone lists it, and no version may be listed twice.
//
// Versions are read in storage order, by key and newest first. Many events of one key then need only one seek.
//
// It counts the work, including that of the removals. It gives up at unitsMax, and returns the number of events that fit.
func (p *purger) findUnreachable() (fitting int, err error) {
	p.cost, p.dropped, p.deleted = work.Cost{}, p.dropped[:0], p.deleted[:0]
	byKey := slices.Clone(p.events)
	slices.SortFunc(byKey, func(a, b event) int { return cmp.Or(bytes.Compare(a.key, b.key), cmp.Compare(b.revision, a.revision)) })
	var v foundVersion
	for i, e := range byKey {
		if p.cost.Read(len(e.key)); e.revision < p.compact {
			p.cost.Write(0)
		}
		if v.revision != e.revision || !bytes.Equal(v.key, e.key) {
			if v, err = p.versionAt(e.key, e.revision); err != nil {
				return 0, err
			}
		}
		if v.revision != e.revision {
			return 0, fmt.Errorf("%w: there is none for event %d of revision %d", ErrCorruptVersion, e.sub, e.revision)
		}
		if v.tombstone && e.revision < p.compact {
			p.deleted = append(p.deleted, e)
			p.drop(v)
		}
		if v, err = p.versionAt(e.key, e.revision-1); err != nil {
			return 0, err
		}
		if v.revision != NoRevision && !v.tombstone {
			p.drop(v)
		}
		if p.cost.Units() > p.unitsMax && len(byKey) > 1 {
			return i, nil
		}
	}

	// Sort the deletions back into history order. The stored record can depend on their order, and all replicas must store the
	// same record, whichever version they run (R4).
	slices.SortFunc(p.deleted, func(a, b event) int { return cmp.Or(cmp.Compare(a.revision, b.revision), cmp.Compare(a.sub, b.sub)) })
	return len(byKey), nil
}

func (p *purger) drop(v foundVersion) {
	p.cost.Write(len(v.key))
	p.dropped = append(p.dropped, v)
}

// versionAt finds the newest version of a key that is not newer than the given revision. It returns the zero value if there is
// none.
func (p *purger) versionAt(key []byte, at Revision) (foundVersion, error) {
	revision, size, ok, err := p.w.VersionSize(key, at)
	p.cost.Read(len(key) + size/unusedValueDiscount)
	if err != nil || !ok {
		return foundVersion{}, err
	}
	return foundVersion{key: key, revision: revision, valueBytes: size, tombstone: size == TombstoneBytes}, nil
}

// remember adds the keys of the purged tombstones to the record of deletions. See RememberDeletions.
func (p *purger) remember() error {
	if len(p.deleted) == 0 {
		return nil
	}
	record, err := p.w.Deletions()
	if err != nil {
		return err
	}
	if record, err = withDeletions(record, p.deleted); err != nil {
		return err
	}
	return p.w.SetDeletions(record)
}

func (p *purger) remove(history *HistoryCount) error {
	for _, v := range p.dropped {
		if err := p.w.DeleteVersion(v.key, v.revision, v.valueBytes); err != nil {
			return err
		}
		history.add(-int64(rowBytes(v.key, v.valueBytes)))
	}
	for _, e := range p.events {
		if e.revision == p.compact {
			break // the events of the compact revision are kept, and they come last
		}
		if err := p.w.DeleteEvent(e.revision, e.sub); err != nil {
			return err
		}
		history.add(-int64(rowBytes(e.key, 0)))
	}
	return nil
}
