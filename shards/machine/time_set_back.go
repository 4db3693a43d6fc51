package machine

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/schedule"
	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tenancy"
)

// When the machine's time is set back, schedules may be waiting for due times that are now far in the future. The machine
// therefore sweeps over all wall clock timers, and notifies their schedules so that they can compute new due times. The sweep
// runs in steps. Each step is triggered by a timer that belongs to no namespace, and the name of that timer is the key at which
// the sweep continues. A sweep skips paused namespaces, so their schedules are checked when the move or the quarantine ends.
const (
	// setBackMinMS is how far the time must go backwards to start a sweep. Smaller jumps are ignored, because they can happen at
	// every change of leader.
	setBackMinMS = 60_000
	// sweptTimersMax limits the timers that one step visits.
	sweptTimersMax = 256
)

// isSweep reports whether a timer belongs to the shard itself. That includes the timers of before_level12_heads.go and
// before_level13.go.
func isSweep(timer []byte) bool { return timerOwner(timer) == shardRows }

// setTime updates the machine's time from the timestamp of a log entry. If the time has gone back far enough, it starts a
// sweep of the wall clock timers.
func (m *Machine) setTime(b Batch, proposedMS uint64) error {
	before := m.Now()
	m.shard.TimeMs = m.timeAfter(proposedMS)
	if m.Now()+setBackMinMS > before || m.predatesSetBack() {
		return nil
	}
	return m.startSweep(b)
}

func (m *Machine) startSweep(b Batch) error {
	return m.sweepLater(b, binary.BigEndian.AppendUint64(nil, calendar|m.Now()))
}

func (m *Machine) sweepLater(b Batch, from []byte) error {
	at := m.Clock() + 1
	m.timers[0].from = min(m.timers[0].from, at)
	if err := b.SetRow(TableTimers, shardRows, timerKey(at, shardRows, 0, from), nil); err != nil {
		return fmt.Errorf("store a sweep of the schedules: %w", err)
	}
	return nil
}

func (m *Machine) sweep(b Batch, from []byte) error {
	keys, err := keysIn(b, TableTimers, shardRows, from, bytes.Repeat([]byte{0xff}, 8), sweptTimersMax+1)
	if err != nil {
		return err
	}
	limit := m.meter.Units() + work.SliceUnits
	for i, key := range keys {
		m.meter.Read(len(key))
		switch {
		case i == sweptTimersMax, !m.predatesWorkLimits() && m.meter.Units() >= limit:
			return m.sweepLater(b, key)
		case len(key) > timerNameAt:
			if err := m.correctSchedule(b, timerOwner(key), key[timerNameAt-1], key[timerNameAt:], 0); err != nil {
				return err
			}
		}
	}
	return nil
}

// correctSchedule notifies the schedule that a timer starts, if any, that the time may have been set back. It does so only if the
// schedule is more than slackMS ahead, because the notification wakes a sleeping namespace.
func (m *Machine) correctSchedule(b Batch, id tenancy.NamespaceID, whose byte, name []byte, slackMS uint64) error {
	if whose != schedule.ID || len(name) == 0 || !schedule.IsRun(name) {
		return nil
	}
	if m.predatesCompleteSetBack() {
		return m.wake(b, id, whose, schedule.SetBackTimer(name))
	}
	ns, err := m.namespaces.get(b, id)
	if err != nil || !ns.here() || ns.quarantined {
		return err
	}
	m.maintained = id
	var ahead bool
	if err := procedure.Try(func() { ahead = schedule.IsAhead(m.alone(b, ns).begin().of(whose), name, m.Now()+slackMS) }); err != nil {
		return err
	}
	if m.maintained = 0; !ahead {
		return nil
	}
	return m.wake(b, id, whose, schedule.SetBackTimer(name))
}
