package procedure

import "github.com/flotillakv/flotilla/shards/work"

// SliceDone reports whether a transaction has done as much work as one timer may. A loop over stored data checks it after each
// item, and then sets a timer to continue.
func SliceDone(tx Tx) bool { return HasSpent(tx, work.SliceUnits) }

// InlineUnits is the work after which a request, or the end of a lease, leaves whatever can wait to a timer.
const InlineUnits = 4 * work.SliceUnits

// HasSpent is like SliceDone, for a budget of the given number of units.
func HasSpent(tx Tx, units int) bool {
	return !PredatesWorkLimits(tx) && tx.Spent() >= units
}
