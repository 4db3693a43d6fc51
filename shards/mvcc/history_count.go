package mvcc

import "github.com/flotillakv/flotilla/shards/work"

// RowOverheadBytes is the approximate space that a stored row uses in addition to its key and value.
const RowOverheadBytes = 32

// HistoryCount is the size of a namespace's events, tombstones and replaced versions. Purging subtracts exactly what writes have
// added. A write does not know the size of the metadata in the version that it replaces, so the metadata of each version, which is
// about ten bytes, is counted as soon as the version is written.
type HistoryCount struct {
	// Enabled is set by StartCounting. The other fields are zero until then.
	Enabled bool
	// Bytes is the size that has been counted.
	Bytes uint64
	// KeyBytes is the length of the live keys, which deleting them would write again. It leaves out the keys from before counting
	// started.
	KeyBytes uint64
	// The events from Next up to the revision Until were written before counting started. CountHistory adds them, and must finish
	// before they are purged. Until is 0 if there are none.
	Next  EventPosition
	Until Revision
}

// Pending reports whether CountHistory has work to do.
func (h *HistoryCount) Pending() bool { return h.Until != NoRevision }

func (h *HistoryCount) add(bytes int64) {
	if h.Enabled {
		h.Bytes = uint64(max(int64(h.Bytes)+bytes, 0)) // the metadata of the oldest versions was never counted
	}
}

func (h *HistoryCount) addKeys(bytes int64) {
	if h.Enabled {
		h.KeyBytes = uint64(max(int64(h.KeyBytes)+bytes, 0))
	}
}

func rowBytes(key []byte, valueBytes int) int { return RowOverheadBytes + len(key) + valueBytes }

// StartCounting makes all further writes count their history, and leaves the existing history to CountHistory.
func (st *State) StartCounting() {
	st.History = HistoryCount{Enabled: true, Next: EventPosition{Revision: st.PurgedRevision}, Until: st.Revision}
}

// CountHistory counts some of the history from before StartCounting. It visits at least one event, and stops once its work has
// reached unitsMax.
func CountHistory(w Writer, st *State, unitsMax int) (work.Cost, error) {
	const eventRows = 3 // the event, its version and the previous version
	p := purger{w: w, compact: st.History.Until, usesCursor: true}
	done, err := p.gather(st.History.Next, max(unitsMax/eventRows, 1))
	if err != nil {
		return p.cost, err
	}
	for i, e := range p.events {
		if i > 0 && p.cost.Units() >= unitsMax {
			return p.cost, nil
		}
		p.cost.Read(len(e.key))
		bytes := rowBytes(e.key, 0)
		own, err := p.versionAt(e.key, e.revision)
		if err != nil {
			return p.cost, err
		}
		if own.tombstone {
			bytes += rowBytes(e.key, TombstoneBytes)
		}
		previous, err := p.versionAt(e.key, e.revision-1)
		if err != nil {
			return p.cost, err
		}
		if previous.revision != NoRevision && !previous.tombstone {
			bytes += rowBytes(e.key, previous.valueBytes)
		}
		st.History.add(int64(bytes))
		st.History.Next = EventPosition{Revision: e.revision, Sub: e.sub + 1}
	}
	if done {
		st.History.Next, st.History.Until = EventPosition{}, NoRevision
	}
	return p.cost, nil
}
