package meter

import (
	"fmt"
	"strconv"
)

// batch is a set of rows with the same hour, boot and usage.GroupOf. A flush writes at most one record per batch: either
// the full record, or a delta with only the changed rows. The ledger uses the largest copy of each total.
//
// L2: overwriting a record loses nothing. Rows are only added to a batch, and a delta's name is reused only after the full
// record has been written.
type batch struct {
	number int
	rows   []*row
	// deltas counts the deltas since the last full record, and deltaRows counts their rows.
	deltas, deltaRows int
	// repeats is the number of times that the full record still has to be written, after a write has failed.
	repeats int
}

// record is a set of rows that the ledger stores under one key.
type record struct {
	rows []*row
	// batch is nil for a single row that is stored without a batch. name is the usage.Row.Batch.
	batch *batch
	name  string
}

// next returns the record that stores the changed rows. It is the full record once the deltas together would be as large.
// Unchanged rows therefore at most double the totals that are written, and a batch never has more records than rows.
func (b *batch) next(changed []*row) record {
	if b.repeats > 0 || b.deltaRows+len(changed) >= len(b.rows) {
		return record{rows: b.rows, batch: b, name: strconv.Itoa(b.number)}
	}
	return record{rows: changed, batch: b, name: fmt.Sprintf("%d.%d", b.number, b.deltas)}
}

// wrote records the outcome of writing the result of next.
func (b *batch) wrote(rec record, err error) {
	switch {
	case err != nil:
		b.repeats = writesAfterFailure
	case len(rec.rows) == len(b.rows):
		b.deltas, b.deltaRows, b.repeats = 0, 0, max(b.repeats-1, 0)
	default:
		b.deltas, b.deltaRows = b.deltas+1, b.deltaRows+len(rec.rows)
	}
}
