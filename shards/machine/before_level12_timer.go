package machine

import (
	"bytes"
	"encoding/binary"
	"math"

	"github.com/flotillakv/flotilla/shards/procedures/schedule"
	"github.com/flotillakv/flotilla/tenancy"
)

// Below feature level 12, a command fires a fixed number of timers in time order, whatever they cost.

// takeTimers returns the keys of the due timers in a queue, up to the given number. It skips the timers of paused namespaces,
// and the schedule timers of namespaces that have reached their limit for this command (see takeTurn). It sets the queue's
// lower bound to the time of the first timer that remains.
func (m *Machine) takeTimers(rows Rows, line *timerQueue, most int) (due [][]byte, err error) {
	if line.from == noTimer {
		return nil, nil
	}
	from, before := line.flag|line.from, uint64(calendar)
	if line.flag == calendar {
		before = math.MaxUint64
	}

	line.from = noTimer
	start, end := binary.BigEndian.AppendUint64(nil, from), binary.BigEndian.AppendUint64(nil, before)
	err = visitTimers(rows, start, end, func(atMS uint64, owner tenancy.NamespaceID, key []byte) (timerStep, error) {
		if atMS > m.reached(line) || len(due) == most {
			line.from = min(line.from, atMS)
			return noMoreTimers, nil
		}
		if isSweep(key) {
			due = append(due, bytes.Clone(key))
			return nextTimer, nil
		}
		if rests, err := m.isResting(rows, owner); err != nil || rests {
			return nextTimer, err
		}
		if key[timerNameAt-1] == schedule.ID && !m.takeTurn(owner) {
			line.from = min(line.from, atMS)
			return skipTimers, nil
		}
		due = append(due, bytes.Clone(key))
		return nextTimer, nil
	})
	return due, err
}

// wakeDue fires at most the given number of due timers. Thousands of timers can be due at the same time, so it collects them
// in one scan instead of seeking to each timer.
func (m *Machine) wakeDue(b Batch, most int) error {
	for i := range m.timers {
		for line := &m.timers[i]; most > 0 && line.from <= m.reached(line); {
			due, err := m.takeTimers(b, line, most)
			if err != nil {
				return err
			}
			if len(due) == 0 { // any due timers must wait for a later command
				break
			}
			most -= len(due)
			postponed, err := m.wakeAll(b, line, due)
			if err != nil {
				return err
			}
			if postponed {
				break
			}
		}
	}
	return nil
}

// scheduledMessagesMax limits how many messages schedules may send in one command. Once it is reached, the command fires no
// more schedule timers.
const scheduledMessagesMax = 2000

// wakeAll fires the timers that takeTimers has returned. It reports whether it has postponed some of them to a later command.
//
// A schedule that catches up on missed runs sends many messages for one timer. Each message therefore counts against the
// namespace's limit for this command, as a timer does. Otherwise, the work per command would grow with the shard's backlog, and a
// shard that is behind would fall further behind.
func (m *Machine) wakeAll(b Batch, line *timerQueue, due [][]byte) (postponed bool, err error) {
	turns := make(map[tenancy.NamespaceID]int)
	for _, key := range due {
		turns[timerOwner(key)]++
	}
	for _, key := range due {
		exhausted := turns[timerOwner(key)] <= 0 || m.sentCount >= scheduledMessagesMax
		if exhausted && key[timerNameAt-1] == schedule.ID && !m.predatesBoundedCatchUp() {
			line.from, postponed = min(line.from, binary.BigEndian.Uint64(key)&^calendar), true
			continue
		}
		before := m.sentCount
		if err := m.wakeOne(b, key); err != nil {
			return false, err
		}
		turns[timerOwner(key)] -= m.sentCount - before
	}
	return postponed, nil
}
