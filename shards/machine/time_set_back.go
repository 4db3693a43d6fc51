package machine

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/flotillakv/flotilla/internal/work"
	"github.com/flotillakv/flotilla/shards/schedule"
)

// When the machine's time is set back, schedules may be waiting for due times that are now far in the future. The machine
// therefore sweeps over all wall clock timers, and notifies their schedules so that they can compute new due times. The sweep
// runs in steps. Each step is triggered by a timer that belongs to no namespace, and the name of that timer is the key at which
// the sweep continues.
const (
	// setBackMinMS is how far the time must go backwards to start a sweep. Smaller jumps are ignored, because they can happen at
	// every change of leader.
	setBackMinMS = 60_000
	// sweptTimersMax limits the timers that one step visits.
	sweptTimersMax = 256
)

func isSweep(timer []byte) bool { return timerOwner(timer) == shardRows }

// setTime updates the machine's time from the timestamp of a log entry. If the time has gone back far enough, it starts a
// sweep of the wall clock timers.
func (m *Machine) setTime(b Batch, proposedMS uint64) error {
	before := m.Now()
	m.shard.TimeMs = m.timeAfter(proposedMS)
	if m.Now()+setBackMinMS > before || m.ShardLevel() < schedule.LevelSetBack {
		return nil
	}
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
		case i == sweptTimersMax, m.limitsWork() && m.meter.Units() >= limit:
			return m.sweepLater(b, key)
		case len(key) > timerNameAt && key[timerNameAt-1] == schedule.ID && schedule.IsRun(key[timerNameAt:]):
			if err := m.wake(b, timerOwner(key), schedule.ID, schedule.SetBackTimer(key[timerNameAt:])); err != nil {
				return err
			}
		}
	}
	return nil
}
