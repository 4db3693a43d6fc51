package machine

import (
	"fmt"

	"github.com/flotillakv/flotilla/shards/work"
)

const (
	// keyTimer is the name of the timer that expires a namespace's key leases.
	keyTimer = 0
	// sweptLeasesMax and sweptKeyBytesMax limit one firing of that timer to a few slices of work.
	sweptLeasesMax   = 256
	sweptKeyBytesMax = work.SliceUnits * work.UnitBytes / 8
	// graceRetryMS is the delay before the timer fires again during the grace period after an outage.
	graceRetryMS = 100
)

// advanceKeyTimer sets the timer, unless it will already fire in time.
func (s *scope) advanceKeyTimer() error {
	if due, set := s.keyTimerDue(), s.ns.keyLeases.GetTimerMs(); due != 0 && (set == 0 || due < set) {
		return s.setKeyTimer(due)
	}
	return nil
}

// keyTimerDue returns the time on the namespace's clock at which the timer is needed, or 0 if it is not. The time is never in the
// past, so a backlog of keys takes turns with the namespace's other timers.
func (s *scope) keyTimerDue() uint64 {
	now, first := max(s.ns.clock(s.m), 1), s.ns.keyLeases.GetFirstDeadlineMs()
	switch {
	case s.surplusEmptyLeases() > 0:
		return now
	case first == 0, s.ns.keyLeases.GetPausedMs() != 0:
		return 0
	default:
		return max(now, fromTTLClock(s.ns.keyLeases, first))
	}
}

func (s *scope) surplusEmptyLeases() uint64 {
	if state := s.ns.keyLeases; state.GetEmptyMax() != 0 && state.GetEmpty() > state.GetEmptyMax() {
		return state.GetEmpty() - state.GetEmptyMax()
	}
	return 0
}

// setKeyTimer moves the timer. 0 cancels it.
func (s *scope) setKeyTimer(atMS uint64) error {
	state, name := s.keyLeaseState(), []byte{keyTimer}
	s.m.meter.Write(timerNameAt)
	if state.GetTimerMs() != 0 {
		if err := s.setTimer(timer{atMS: state.GetTimerMs(), procedure: keysID, name: name, gone: true}); err != nil {
			return err
		}
	}
	if state.TimerMs = atMS; atMS == 0 {
		return nil
	}
	// The timer of a restored copy stays paused until SETTLE, because a rewind may still extend deadlines.
	if !s.ns.isRestoredCopy() {
		return s.setTimer(timer{atMS: atMS, procedure: keysID, name: name})
	}
	if err := s.batch.SetRow(TableTimers, s.id, restingTimerKey(atMS, keysID, name), nil); err != nil {
		return fmt.Errorf("store a paused timer: %w", err)
	}
	return nil
}

// sweepKeyLeases ends some of the leases that are due at a time on the TTL clock, drops surplus empty leases, and sets the timer.
func (s *scope) sweepKeyLeases(untilMS uint64) error {
	if s.ns.keyLeases == nil {
		return nil
	}
	spared, err := s.expireKeyLeases(untilMS)
	if err == nil {
		err = s.dropEmptyLeases()
	}
	if err != nil {
		return err
	}
	if spared {
		return s.setKeyTimer(s.ns.clock(s.m) + graceRetryMS)
	}
	return s.setKeyTimer(s.keyTimerDue())
}

// expireKeyLeases handles the first deadline rows. It returns true if it has stopped at a lease that is in a grace period.
func (s *scope) expireKeyLeases(untilMS uint64) (spared bool, err error) {
	state := s.keyLeaseState()
	if first := state.GetFirstDeadlineMs(); first == 0 || first > untilMS {
		return false, nil
	}
	rows, err := s.firstDeadlines(untilMS)
	if err != nil {
		return false, err
	}
	due, keyBytes := make([]keyLease, 0, len(rows)), 0
	state.FirstDeadlineMs = 0
	for i, row := range rows {
		l, err := s.listedLease(row)
		if err != nil {
			return false, err
		}
		spared = l.stored && l.DeadlineMS <= untilMS && s.keyInGrace(l)
		if at := listedAt(row); at > untilMS || i == sweptLeasesMax || keyBytes >= sweptKeyBytesMax || spared {
			if moved := state.GetFirstDeadlineMs(); moved == 0 || at < moved {
				state.FirstDeadlineMs = at
			}
			break
		}
		if keyBytes += len(l.key); l.DeadlineMS > untilMS { // K2
			if err := s.listKeyLease(&l, l.DeadlineMS, l.emptied); err != nil {
				return false, err
			}
			if err := s.saveKeyLease(&l); err != nil {
				return false, err
			}
		} else if l.stored {
			due = append(due, l)
		}
	}
	deleted, err := s.endKeyLeases(due...)
	s.m.expiredKeys += uint64(deleted)
	return spared, err
}

// firstDeadlines returns the keys of up to sweptLeasesMax deadline rows that are due, and of the row after them.
func (s *scope) firstDeadlines(untilMS uint64) ([][]byte, error) {
	start, later := listedKey(keyDeadlineRows, s.ns.keyLeases.GetFirstDeadlineMs(), 0), listedKey(keyDeadlineRows, untilMS+1, 0)
	rows, err := keysIn(s.batch, TableKeyLeases, s.id, start, later, sweptLeasesMax+1)
	if err != nil || len(rows) > sweptLeasesMax {
		return rows, err
	}
	next, err := keysIn(s.batch, TableKeyLeases, s.id, later, []byte{keyDeadlineRows + 1}, 1)
	return append(rows, next...), err
}

func (s *scope) keyInGrace(l keyLease) bool {
	onShardClock := s.m.Clock() - min(s.m.Clock(), s.ttlClock()-l.DeadlineMS)
	return inGrace(Lease{TTLSeconds: l.TTLSeconds, DeadlineMS: onShardClock}, s.m.command.GetExpireLeases().GetGrace())
}

// dropEmptyLeases removes some of the leases that have been empty the longest, if there are too many.
func (s *scope) dropEmptyLeases() error {
	state, surplus := s.ns.keyLeases, int(min(s.surplusEmptyLeases(), sweptLeasesMax))
	if surplus == 0 {
		return nil
	}
	rows, err := keysIn(s.batch, TableKeyLeases, s.id, listedKey(emptyLeaseRows, state.GetLastDropped()+1, 0), nil, surplus)
	if err != nil {
		return err
	}
	if len(rows) == 0 { // see listedLease
		state.Empty = 0
	}
	for _, row := range rows {
		l, err := s.listedLease(row)
		if err == nil && l.stored {
			err = s.removeKeyLease(&l)
		}
		if err != nil {
			return err
		}
		state.LastDropped = listedAt(row)
	}
	return nil
}

// listedLease reads the lease of a deadline row or an empty row. It deletes a row that does not match its lease, which only a
// damaged backup can contain, so that the timer does not fire for it forever.
func (s *scope) listedLease(row []byte) (keyLease, error) {
	l, err := s.keyLease(trailingID(row))
	at := l.listedMS
	if row[0] == emptyLeaseRows {
		at = l.emptied
	}
	if err != nil || at == listedAt(row) {
		return l, err
	}
	return keyLease{}, s.moveListed(row[0], trailingID(row), listedAt(row), 0)
}
