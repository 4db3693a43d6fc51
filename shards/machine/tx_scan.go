package machine

import (
	"bytes"

	"github.com/flotillakv/flotilla/shards/procedure"
)

// These limit the rows that are read ahead at once.
const (
	aheadRowsMax  = 64
	aheadBytesMax = 64 << 10
)

// txScan reads ahead for consecutive calls of Next, because a seek costs much more than a step. The stored rows do not change
// before the transaction commits, so reading ahead affects no result.
type txScan struct {
	// These are the arguments of the call that continues the scan.
	procedure  byte
	start, end []byte

	ahead    []scannedRow
	returned int
}

type scannedRow struct{ key, value []byte }

// Next implements procedure.Tx.
func (t procedureTx) Next(start, end []byte) (key, value []byte, ok bool) {
	if s := t.scan; s == nil || s.procedure != t.id || !bytes.Equal(s.start, start) || !bytes.Equal(s.end, end) {
		t.scan = &txScan{procedure: t.id, start: bytes.Clone(start), end: bytes.Clone(end)}
	}
	row, ok := t.scan.next(procedureRows{t.s.batch, t.s.id, t.id})
	if !ok {
		t.countRead(len(start))
		return nil, nil, false
	}
	t.countRead(len(row.key) + len(row.value))
	// The caller usually deletes the row next. Holding it saves a lookup.
	if full := t.s.m.memory.key(t.id, row.key); !procedure.PredatesWorkLimits(t) && t.find(full) == nil {
		t.hold(heldRow{key: full, value: row.value, existed: true, exists: true, stored: len(row.value)})
	}
	return row.key, row.value, true
}

// next returns the next row. It reads no more rows at once than it has returned so far, so that a short scan wastes little.
func (s *txScan) next(rows procedureRows) (scannedRow, bool) {
	if len(s.ahead) == 0 {
		size := 0
		for key, value := range rows.Visit(s.start, s.end) {
			s.ahead = append(s.ahead, scannedRow{bytes.Clone(key), bytes.Clone(value)})
			if size += len(value); size >= aheadBytesMax || len(s.ahead) >= min(s.returned, aheadRowsMax) {
				break
			}
		}
	}
	if len(s.ahead) == 0 {
		return scannedRow{}, false
	}
	row := s.ahead[0]
	s.ahead, s.start = s.ahead[1:], append(append(s.start[:0], row.key...), 0)
	s.returned++
	return row, true
}
