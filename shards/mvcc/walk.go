package mvcc

import (
	"math"
	"slices"
)

// visitFunc is called for each existing key of a range. Its arguments are valid only during the call. It stops the scan by
// returning false or an error.
type visitFunc func(key []byte, cur current) (more bool, err error)

// A walker visits the keys of a range that exist at a readable revision, and counts each against the budget.
type walker struct {
	view
	at         Revision
	descending bool
	// need is how much of the next key the visitor needs. The visitor may change it.
	need Detail

	it VersionIterator
	// loaded is set if the visitor has the current key's value.
	loaded bool
}

// walk visits the keys of [start, end) in order.
func (w *walker) walk(start, end []byte, visit visitFunc) error {
	set, inTxn := w.r.(*writeSet)
	parts := []keyRange{{start, end}}
	if inTxn && w.at >= set.revision && len(set.cleared) > 0 {
		if parts = set.cleared.outside(start, end); w.descending {
			slices.Reverse(parts)
		}
	}
	for _, part := range parts {
		w.meter.read(part.start, nil)
		switch {
		case w.countsHistory():
			w.it = w.base.Versions(part.start, part.end, math.MaxUint64, w.descending)
		case inTxn:
			w.it = set.versions(part.start, part.end, w.at, w.descending)
		default:
			w.it = w.base.LiveVersions(part.start, part.end, w.at, w.descending)
		}
		more, err := w.each(visit)
		if closeErr := w.it.Close(); closeErr != nil {
			// Return only the storage error, and do not join it with err. The failed read may have caused err to be a rejection,
			// and a joined error would then count as a rejection too. This replica would use it as the request's result, and
			// diverge from the others.
			return closeErr
		}
		if err != nil {
			return err
		}
		if err := w.meter.check(); err != nil || !more {
			return err
		}
	}
	return nil
}

// countsHistory reports whether the walk counts every key that has a stored version. The storage cannot skip the keys that did
// not exist at an old revision, so the state machine must count them. They are the same on all replicas, because purges go
// through the log.
func (w *walker) countsHistory() bool { return w.meter.work != nil && w.at < w.st.Revision }

func (w *walker) each(visit visitFunc) (more bool, err error) {
	for w.it.Next() {
		if err := w.interrupt.visit(); err != nil {
			return false, err
		}
		var cur current
		if err := w.read(&cur); err != nil {
			return false, err
		}
		// Stored tombstones are free at the current revision, because the storage may skip them. The transaction's own are not.
		if cur.exists || w.countsHistory() || w.it.Revision() > w.st.Revision {
			w.meter.read(w.it.Key(), cur.Value)
			if err := w.meter.check(); err != nil {
				return false, err
			}
		}
		if !cur.exists {
			continue
		}
		if err := w.budget.visit(); err != nil {
			return false, err
		}
		if more, err := visit(w.it.Key(), cur); err != nil || !more {
			return false, err
		}
	}
	return true, nil
}

// read describes the current key. It leaves cur empty if the key does not exist.
func (w *walker) read(cur *current) (err error) {
	mod := w.it.Revision()
	if w.loaded = true; mod > w.at { // see countsHistory
		w.meter.read(w.it.Key(), nil)
		*cur, err = lookup(w.base, w.it.Key(), w.at)
		return err
	}
	if w.need == detailValue {
		return w.decode(cur)
	}

	w.loaded = false
	head, err := w.it.Head(w.need)
	if err != nil || !head.Exists {
		return err
	}
	// Discard what was not requested, because its presence depends on caches.
	cur.exists, cur.mod = true, mod
	if w.need >= DetailSize {
		cur.Lease, cur.valueBytes = head.Lease, head.ValueBytes
	}
	if w.need < DetailHead {
		w.meter.load(w.budget.pass(w.it.StoredBytes(), w.st))
		return nil
	}
	cur.CreateRevision, cur.Version.Version = head.CreateRevision, head.Version
	w.meter.load(head.ValueBytes) // these fields are stored with the value, so only a cache can avoid loading it
	return nil
}

// loadValue adds the value to the key that is being visited. The key must have been read with at least DetailHead, which
// has counted the value.
func (w *walker) loadValue(cur *current) error {
	if w.loaded {
		return nil
	}
	return w.decode(cur)
}

func (w *walker) decode(cur *current) error {
	stored, err := w.it.Value()
	if err != nil {
		return err
	}
	version, err := DecodeVersion(stored)
	if err == nil && !version.Tombstone {
		*cur = current{Version: version, exists: true, mod: w.it.Revision(), valueBytes: len(version.Value)}
	}
	return err
}
