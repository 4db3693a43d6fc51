package mvcc

import (
	"math"

	"github.com/flotillakv/flotilla/shards/work"
)

// Purge is PurgeWithin for log entries below feature level 12, which have no cursor and no limit on their work. The events below
// the compact revision are deleted once they are visited, so the next call resumes at the first event that remains. The events of
// the compact revision are kept, and Purge visits them all in one call, which may exceed eventsMax.
func Purge(w Writer, st *State, eventsMax int) (PurgeResult, error) {
	p := purger{w: w, compact: st.CompactRevision, unitsMax: math.MaxInt}
	result, err := p.run(st, EventPosition{Revision: st.PurgedRevision}, eventsMax)
	result.Cost = work.Cost{}
	return result, err
}
