package ratelimit

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/flotillakv/flotilla/shards/procedure"
)

// timerSweep is the name of the namespace's only timer.
const timerSweep = 1

// sweepIntervalMS is the interval to which visits are rounded up. A busy bucket that refills quickly is therefore deleted and
// created at most once per interval.
const sweepIntervalMS = 1000

func visitTime(fullMS uint64) uint64 {
	return (fullMS + sweepIntervalMS - 1) / sweepIntervalMS * sweepIntervalMS
}

const visitKeyBytes = 1 + 8 + idBytes

func visitKey(atMS uint64, id bucketID) []byte {
	key := append(make([]byte, 0, visitKeyBytes), visitRow)
	return append(binary.BigEndian.AppendUint64(key, atMS), id[:]...)
}

// summary is the state of all buckets of a namespace. Its row and the timer exist only while there are buckets.
type summary struct {
	buckets uint64
	// wakeMS is the time of the timer, or 0 if there is none.
	wakeMS uint64
	// No visit precedes nextMS and nextID. The sweep starts there, so that it does not step over the rows that it has deleted.
	nextMS uint64
	nextID bucketID
}

func readSummary(rows procedure.Reader) summary {
	s := summary{nextMS: math.MaxUint64}
	if row, ok := rows.Row([]byte{summaryRow}); ok {
		copy(s.nextID[:], decode(row, &s.buckets, &s.wakeMS, &s.nextMS))
	}
	return s
}

func (s *summary) write(tx procedure.Tx) {
	if s.buckets == 0 {
		tx.DeleteRow([]byte{summaryRow})
		return
	}
	tx.SetRow([]byte{summaryRow}, append(encode(s.buckets, s.wakeMS, s.nextMS), s.nextID[:]...))
}

// include makes sure that the sweep finds a new visit in time.
func (s *summary) include(tx procedure.Tx, visitMS uint64) {
	if visitMS <= s.nextMS {
		s.nextMS, s.nextID = visitMS, bucketID{}
	}
	if s.wakeMS != 0 && s.wakeMS <= visitMS {
		return
	}
	if s.wakeMS != 0 {
		tx.CancelWakeAt(s.wakeMS, []byte{timerSweep})
	}
	// An unfinished sweep continues at the current time, behind the namespace's other due timers.
	s.wakeMS = max(s.nextMS, tx.ClockMS())
	tx.WakeAt(s.wakeMS, []byte{timerSweep})
}

// sweep makes one slice of the due visits. It deletes full buckets, and plans another visit for the others.
func sweep(tx procedure.Tx, _ []byte) {
	s, now := readSummary(tx), tx.ClockMS()
	if s.buckets == 0 {
		return
	}
	// Tx.Next does not see this transaction's visits, so the earliest is tracked here.
	plannedMS := uint64(math.MaxUint64)
	s.seek(tx, visitKey(s.nextMS, s.nextID))
	for done := false; !done && s.nextMS <= now; done = procedure.SliceDone(tx) {
		switch r := readRecord(tx, s.nextID); {
		case r.visitMS != s.nextMS:
			procedure.Fail(fmt.Errorf("%w: a visit without a rate limit bucket", procedure.ErrBadRow))
		case r.allFullMS() <= now:
			r.deleteRows(tx)
			s.buckets--
		default:
			plannedMS = min(plannedMS, r.planVisit(tx))
			r.writeRow(tx)
		}
		s.seek(tx, append(visitKey(s.nextMS, s.nextID), 0))
	}
	if s.wakeMS = 0; s.buckets > 0 {
		s.include(tx, plannedMS)
	}
	s.write(tx)
}

// seek moves the sweep to the first visit at or after a key.
func (s *summary) seek(tx procedure.Tx, start []byte) {
	switch key, _, ok := tx.Next(start, []byte{visitRow + 1}); {
	case !ok:
		s.nextMS = math.MaxUint64
	case len(key) != visitKeyBytes:
		procedure.Fail(fmt.Errorf("%w: a rate limit visit of %d bytes", procedure.ErrBadRow, len(key)))
	default:
		s.nextMS, s.nextID = binary.BigEndian.Uint64(key[1:]), bucketID(key[1+8:])
	}
}
