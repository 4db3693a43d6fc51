package machine

import (
	"encoding/binary"
	"fmt"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// A point-in-time restore needs the revision that a namespace had at a given time. The rows of TableAges therefore also contain
// moments. A moment consists of a time in milliseconds since 1970, and the revision that the namespace had from then on. While a
// namespace is being written, a moment is recorded every momentEveryMS. The last write before an idle period is always recorded
// too, but not until the next write arrives. The rows have this format:
//
//	TableAges  bucket | namespace -> revision, then (time, revision) of each moment, all as varints

// momentEveryMS is the interval between the moments of a namespace that is being written.
const momentEveryMS = 10_000

// Moment records that a namespace reached a revision at a given time.
type Moment struct {
	TimeMS   uint64
	Revision mvcc.Revision
}

// noteMoment is called on each write. It records the time and revision of the previous write, unless a moment was recorded within
// the last momentEveryMS.
func (m *Machine) noteMoment(b Batch, ns *namespace, before mvcc.Revision) error {
	if m.predatesMoves() {
		return nil
	}
	now, wrote := m.Now(), ns.wroteMS
	ns.wroteMS = now
	if now < ns.markedMS+momentEveryMS || wrote == 0 {
		return nil
	}
	ns.markedMS = now
	row, _, err := b.Row(TableAges, shardRows, AppendAgeKey(nil, ns.agedIn(), ns.id))
	if err != nil {
		return fmt.Errorf("note a moment: %w", err)
	}
	row = append([]byte(nil), row...)
	if len(row) == 0 { // the namespace's row in TableAges was already removed by compaction
		return nil
	}
	row = binary.AppendUvarint(binary.AppendUvarint(row, wrote), uint64(before))
	return m.setAge(b, ns.agedIn(), ns.id, row)
}

// MomentsOf decodes the moments in an exported row of TableAges. It returns nil for a row of any other table.
func MomentsOf(row *internalv1.MovedRow) []Moment {
	if Table(row.GetTable()) != TableAges || row.GetRemoved() {
		return nil
	}
	return momentsIn(row.GetValue())
}

func momentsIn(row []byte) (list []Moment) {
	_, n := binary.Uvarint(row)
	for rest := row[max(n, 0):]; len(rest) > 0; {
		at, size := binary.Uvarint(rest)
		revision, more := binary.Uvarint(rest[max(size, 0):])
		if size <= 0 || more <= 0 {
			return nil
		}
		list, rest = append(list, Moment{TimeMS: at, Revision: mvcc.Revision(revision)}), rest[size+more:]
	}
	return list
}
