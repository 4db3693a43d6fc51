package machine

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"

	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// Procedures set timers on the shard clock or on the calendar, that is, the wall clock. A timer is only a row, so it costs
// nothing until it is due:
//
//	TableTimers  shard  time (8 B) | namespace id (8 B) | procedure id (1 B) | name -> nothing
//
// The ExpireLeases command both fires timers and expires leases, but leases do not use timer rows. A lease is renewed every few
// seconds, and each renewal would have to move its timer row. The deadlines of leases are therefore kept in memory, sorted by
// leaseTable.

// calendar is the flag that marks a timer's time as a wall clock time, in milliseconds since 1970.
const calendar = 1 << 63

// noTimer is later than any timer.
const noTimer = math.MaxUint64

// timerQueue tracks either the timers on the shard clock or those on the calendar.
type timerQueue struct {
	// flag is the constant calendar for the queue of wall clock timers, and 0 for the other queue. The same flag is set in the
	// timers' keys.
	flag uint64
	// from is a lower bound for the time of the first timer that the search has not passed, or noTimer if there is none.
	from uint64
}

// timer is a timer that a transaction sets or cancels.
type timer struct {
	atMS      uint64 // includes the calendar flag for a calendar timer
	procedure byte
	name      []byte
	gone      bool
}

func timerKey(atMS uint64, ns tenancy.NamespaceID, procedure byte, name []byte) []byte {
	key := binary.BigEndian.AppendUint64(make([]byte, 0, timerNameAt+len(name)), atMS)
	key = binary.BigEndian.AppendUint64(key, uint64(ns))
	return append(append(key, procedure), name...)
}

func timerOwner(key []byte) tenancy.NamespaceID {
	return tenancy.NamespaceID(binary.BigEndian.Uint64(key[8:]))
}

// timerNameAt is the offset of the name in a timer's key.
const timerNameAt = 17

func (s *scope) setTimer(t timer) (err error) {
	moment := s.ns.momentOf(t.atMS)
	key := timerKey(moment, s.id, t.procedure, t.name)
	if t.gone {
		if err = s.m.deleteTimer(s.batch, key); err == nil && s.ns.move != nil {
			err = s.batch.DeleteRow(TableTimers, s.id, restingTimerKey(t.atMS, t.procedure, t.name))
		}
	} else {
		err = s.m.storeTimer(s.batch, key)
	}
	if err != nil {
		return fmt.Errorf("store a timer: %w", err)
	}
	return nil
}

// forgetTimers makes both timer queues forget the time of their first timer, and use the given time as a lower bound instead.
// A value of 0 makes the next scan start at the beginning of the table.
func (m *Machine) forgetTimers(from uint64) {
	m.timers = [2]timerQueue{{0, from}, {calendar, from}}
}

// findTimers restarts the search for timers at the start of the table, so that it also finds the timers that it has passed while
// their namespaces were paused.
func (m *Machine) findTimers(rows Rows) error {
	m.shard.ClockCursor, m.shard.CalendarCursor = nil, nil
	return m.loadTimers(rows)
}

// loadTimers finds the time of the next timer in each queue.
func (m *Machine) loadTimers(rows Rows) (err error) {
	m.forgetTimers(0)
	for i := 0; i < len(m.timers) && err == nil; i++ {
		if m.predatesWorkLimits() {
			_, err = m.takeTimers(rows, &m.timers[i], 0)
		} else {
			err = m.findNextTimer(rows, &m.timers[i])
		}
	}
	return err
}

// reached returns the current value of the clock that a queue uses.
func (m *Machine) reached(line *timerQueue) uint64 {
	if line.flag == calendar {
		return m.Now()
	}
	return m.Clock()
}

// timersDue reports whether there may be a timer that is due.
func (m *Machine) timersDue() bool {
	return m.shard.GetOverdueGroups() > 0 || m.timers[0].from <= m.Clock() || m.timers[1].from <= m.Now()
}

// nextTimer returns the earliest shard clock value at which a timer may be due, or noTimer if there are no timers.
func (m *Machine) nextTimer() uint64 {
	if m.shard.GetOverdueGroups() > 0 {
		return m.Clock()
	}
	next := m.timers[0].from
	if at := m.timers[1].from; at != noTimer {
		next = min(next, m.Clock()+at-min(at, m.Now()))
	}
	return next
}

// skipsMax limits the number of seeks in one scan of the timers. The scan seeks to skip the timers of a namespace that may not
// fire any more of them in the current command.
const skipsMax = 1000

// timerStep controls how visitTimers continues after a timer.
type timerStep int

const (
	nextTimer timerStep = iota
	// skipTimers skips the remaining timers with the same time, namespace and procedure.
	skipTimers
	noMoreTimers
)

// visitTimers visits the shard's timers whose keys are in [start, end), in order.
func visitTimers(rows Rows, start, end []byte, visit func(atMS uint64, owner tenancy.NamespaceID, key []byte) (timerStep, error)) error {
	for skipped := 0; start != nil; skipped++ {
		it := rows.Rows(TableTimers, shardRows, start, end)
		start = nil
		for start == nil && it.Next() {
			key := it.Key()
			if len(key) < timerNameAt {
				return errJoinClose(it, errBadTimer)
			}
			step, err := visit(binary.BigEndian.Uint64(key)&^calendar, timerOwner(key), key)
			switch {
			case err != nil:
				return errJoinClose(it, err)
			case step == noMoreTimers, step == skipTimers && skipped == skipsMax:
				return closed(it)
			case step == skipTimers:
				start = bytes.Clone(key[:timerNameAt])
				start[timerNameAt-1]++
			}
		}
		if err := closed(it); err != nil {
			return err
		}
	}
	return nil
}

func closed(it RowIterator) error {
	if err := it.Close(); err != nil {
		return fmt.Errorf("look for timers: %w", err)
	}
	return nil
}

// wakeOne fires a timer, unless an earlier timer in the same command has canceled it.
func (m *Machine) wakeOne(b Batch, key []byte) error {
	m.meter.Read(len(key))
	if _, set, err := b.Row(TableTimers, shardRows, key); err != nil || !set {
		return err
	}
	if err := m.deleteTimer(b, key); err != nil {
		return fmt.Errorf("remove a timer: %w", err)
	}
	m.meter.Write(len(key))
	if isSweep(key) && key[timerNameAt-1] == backfillTimer {
		return m.backfill(b, key[timerNameAt:])
	}
	if isSweep(key) && key[timerNameAt-1] == indexTimer {
		return m.indexOldTimers(b, key[timerNameAt:])
	}
	if isSweep(key) {
		return m.sweep(b, key[timerNameAt:])
	}
	return m.wake(b, timerOwner(key), key[timerNameAt-1], key[timerNameAt:])
}

func (m *Machine) wake(b Batch, id tenancy.NamespaceID, whose byte, name []byte) error {
	ns, err := m.namespaces.get(b, id)
	if err != nil || !ns.here() || ns.quarantined {
		return err
	}
	m.maintained = id
	before := ns.state
	if whose == keysID && len(name) > 0 && name[0] == evictedTimer { // the namespace does not change in a way that a backup needs
		err = m.alone(b, ns).sweepEvicted(name[1:])
		m.maintained = 0
		return err
	}
	if whose == keysID { // keys also expire in a namespace that sleeps, and do not wake it
		s := m.expiring(b, ns)
		err = s.sweepKeyLeases(s.ttlClock())
	} else {
		err = m.wakeProcedure(b, ns, whose, name)
	}
	if err != nil {
		return err
	}
	m.maintained = 0
	return m.changed(b, ns, before, ns.historySeconds)
}

func (m *Machine) wakeProcedure(b Batch, ns *namespace, whose byte, name []byte) error {
	if err := m.wakeUp(b, ns); err != nil {
		return err
	}
	tx := m.alone(b, ns).begin()
	if err := procedure.Try(func() { procedures.Procedure(whose).Wake(tx.of(whose), name) }); err != nil {
		return err
	}
	return tx.commit()
}
