package ratelimit

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/internal/tokenbucket"
)

// These are the first bytes of the rows' keys.
const (
	summaryRow = 1
	bucketRow  = 2
	visitRow   = 3
)

const idBytes = 16

type bucketID [idBytes]byte

func idOf(name string) bucketID {
	sum := sha256.Sum256([]byte(name))
	return bucketID(sum[:idBytes])
}

func (id bucketID) key() []byte {
	return append(append(make([]byte, 0, 1+idBytes), bucketRow), id[:]...)
}

// state is the stored state of a bucket. The zero value is a full bucket.
type state struct {
	// used is the amount that the bucket lacked at atMS. periodNS is the denominator of its fraction.
	used           tokenbucket.Tokens
	atMS, periodNS uint64
	// fullMS is the time from which the bucket is full, at any rate.
	fullMS uint64
}

// record holds the buckets of a name.
type record struct {
	id bucketID
	state
	// others are the buckets of the name's other periods.
	others []state
	// visitMS is the time of the sweep's next visit, or 0 if the bucket has no row.
	visitMS uint64
}

// readRecord returns a full bucket if there is no row.
func readRecord(rows procedure.Reader, id bucketID) record {
	r := record{id: id}
	if row, ok := rows.Row(id.key()); ok {
		row = decode(row, &r.used.InTransaction, &r.used.Part, &r.atMS, &r.periodNS, &r.fullMS, &r.visitMS)
		for len(row) > 0 {
			var s state
			row = decode(row, &s.used.InTransaction, &s.used.Part, &s.atMS, &s.periodNS, &s.fullMS)
			r.others = append(r.others, s)
		}
	}
	return r
}

// choose makes the bucket of a period the record's own state, and forgets the other buckets that are full.
func (r *record) choose(periodNS, nowMS uint64) {
	if r.periodNS != periodNS {
		r.others, r.state = append(r.others, r.state), state{periodNS: periodNS}
		if i := slices.IndexFunc(r.others, func(s state) bool { return s.periodNS == periodNS }); i >= 0 {
			r.state = r.others[i]
		}
	}
	r.others = slices.DeleteFunc(r.others, func(s state) bool { return s.periodNS == periodNS || s.fullMS <= nowMS })
}

// allFullMS returns the time from which all buckets of the name are full.
func (r *record) allFullMS() uint64 {
	last := r.fullMS
	for _, s := range r.others {
		last = max(last, s.fullMS)
	}
	return last
}

func (r *record) exists() bool { return r.visitMS != 0 }

// write stores a bucket that is not full. It never postpones the visit, which the sweep does when it finds the bucket in use.
func (r *record) write(tx procedure.Tx) {
	if !r.exists() || visitTime(r.allFullMS()) < r.visitMS {
		s := readSummary(tx)
		if !r.exists() {
			s.buckets++
		}
		s.include(tx, r.planVisit(tx))
		s.write(tx)
	}
	r.writeRow(tx)
}

// remove deletes a bucket if it has a row.
func (r *record) remove(tx procedure.Tx) {
	if !r.exists() {
		return
	}
	r.deleteRows(tx)
	s := readSummary(tx)
	if s.buckets--; s.buckets == 0 {
		tx.CancelWakeAt(s.wakeMS, []byte{timerSweep})
	}
	s.write(tx)
}

// planVisit replaces the bucket's visit with one at which the bucket will be full, and returns its time.
func (r *record) planVisit(tx procedure.Tx) uint64 {
	if r.exists() {
		tx.DeleteRow(visitKey(r.visitMS, r.id))
	}
	r.visitMS = visitTime(r.allFullMS())
	tx.AddRow(visitKey(r.visitMS, r.id), nil)
	return r.visitMS
}

func (r *record) writeRow(tx procedure.Tx) {
	row := encode(r.used.InTransaction, r.used.Part, r.atMS, r.periodNS, r.fullMS, r.visitMS)
	for _, s := range r.others {
		row = append(row, encode(s.used.InTransaction, s.used.Part, s.atMS, s.periodNS, s.fullMS)...)
	}
	tx.SetRow(r.id.key(), row)
}

func (r *record) deleteRows(tx procedure.Tx) {
	tx.DeleteRow(r.id.key())
	tx.DeleteRow(visitKey(r.visitMS, r.id))
}

// encode returns the numbers as varints.
func encode(numbers ...uint64) []byte {
	row := make([]byte, 0, 32)
	for _, number := range numbers {
		row = binary.AppendUvarint(row, number)
	}
	return row
}

// decode reads varints, and returns the rest of the row.
func decode(row []byte, numbers ...*uint64) []byte {
	for _, number := range numbers {
		var size int
		if *number, size = binary.Uvarint(row); size <= 0 {
			procedure.Fail(fmt.Errorf("%w: a truncated rate limit row", procedure.ErrBadRow))
		}
		row = row[size:]
	}
	return row
}
