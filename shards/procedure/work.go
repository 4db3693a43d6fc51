package procedure

import "github.com/flotillakv/flotilla/shards/work"

// Metered is an optional interface of a Tx that counts its work. Each access to a row, timer or lease attachment counts.
type Metered interface {
	// Meter returns the meter of the running command.
	Meter() *work.Meter
	// Spent returns the units of work that the transaction has used so far.
	Spent() int
}

// SliceDone reports whether a transaction has done as much work as one timer may. A loop over stored data checks it after each
// item, and then sets a timer to continue. It is always false below work.Level.
func SliceDone(tx Tx) bool { return HasSpent(tx, work.SliceUnits) }

// InlineUnits is the work after which a request, or the end of a lease, leaves whatever can wait to a timer.
const InlineUnits = 4 * work.SliceUnits

// HasSpent is like SliceDone, for a budget of the given number of units.
func HasSpent(tx Tx, units int) bool {
	metered, ok := tx.(Metered)
	return ok && tx.Level() >= work.Level && metered.Spent() >= units
}

// Charge counts CPU work that the number and size of the rows do not reflect, such as decoding a row with many small fields. It
// does nothing outside a transaction. Results depend on the amounts, so changing them requires a new feature level.
func Charge(rows Reader, units int) {
	if units == 0 {
		return
	}
	if metered, ok := rows.(Metered); ok {
		metered.Meter().Rows += units
	}
}

// Rewrote reports that the transaction has written a stored value of the given size again, such as the body of a returned
// message. If a request caused this, the bytes count toward its tenant's byte rate.
func Rewrote(tx Tx, bytes int) {
	if metered, ok := tx.(Metered); ok {
		metered.Meter().RewrittenBytes += bytes
	}
}

// AttachSizedToLease is like Tx.AttachToLease, for an object whose removal reads and writes a number of bytes that the caller controls. The size
// counts toward the lease's limit.
func AttachSizedToLease(tx Tx, lease int64, name []byte, size int) error {
	err := tx.AttachToLease(lease, name)
	if sized, ok := tx.(interface{ SetAttachmentSize(size int) }); ok && err == nil {
		sized.SetAttachmentSize(size)
	}
	return err
}
