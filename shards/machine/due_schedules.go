package machine

import (
	"bytes"
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedures/schedule"
	"github.com/flotillakv/flotilla/tenancy"
)

// DueSchedules counts a namespace's due schedule timers, and how many of them start a run, which is an occasion on which a
// schedule sends its message.
type DueSchedules struct {
	Namespace    tenancy.NamespaceID
	Timers, Runs int
}

// dueLookedMax limits the total number of timers that DueSchedulesOf scans. DueSchedulesOf counts at most a given number of
// timers for each namespace, and it stops the whole scan after dueLookedMax times that number.
const dueLookedMax = 10

// DueSchedulesOf returns the namespaces that have due schedules. Schedules are normally due by the wall clock (timeMS). A run
// that had to wait for an earlier run is due by the shard clock (clockMS). It counts at most the given number of timers per
// namespace, and stops after ten times that many timers in total.
func DueSchedulesOf(rows Rows, timeMS, clockMS uint64, most int) ([]DueSchedules, error) {
	var shard internalv1.ShardState
	if err := readState(rows, shardRows, &shard); err != nil {
		return nil, err
	}
	s := dueSearch{rows: rows, shard: &shard, most: most, found: make(map[tenancy.NamespaceID]DueSchedules)}
	err := errors.Join(s.afterCursor(0, clockMS), s.afterCursor(calendar, timeMS))
	if shard.GetOverdueGroups() > 0 {
		err = errors.Join(err, s.overdue())
	}
	if err != nil {
		return nil, err
	}
	due := make([]DueSchedules, 0, len(s.found))
	for _, id := range slices.Sorted(maps.Keys(s.found)) {
		due = append(due, s.found[id])
	}
	return due, nil
}

// dueSearch looks for schedules among the timers that the next command may fire, in the same order as that command.
type dueSearch struct {
	rows         Rows
	shard        *internalv1.ShardState
	most, looked int
	found        map[tenancy.NamespaceID]DueSchedules
}

func (s *dueSearch) exhausted() bool { return s.looked > dueLookedMax*s.most }

// afterCursor searches the due timers that a clock's cursor has not passed yet.
func (s *dueSearch) afterCursor(flag, nowMS uint64) error {
	s.looked = 0
	return s.between(scanStart(s.shard, &timerQueue{flag: flag}), binary.BigEndian.AppendUint64(nil, flag|nowMS+1))
}

// overdue searches the turns of TableOverdue in their order. It advances the turns in its own copy of the shard's state.
func (s *dueSearch) overdue() error {
	s.looked = 0
	seen := make(map[string]bool)
	// A tenant with few namespaces repeats them while the others go on. After a whole round of repetitions, nothing is left.
	for repeated := 0; repeated <= len(seen) && !s.exhausted(); s.looked++ {
		key, first, err := findTimerTurn(s.rows, s.shard)
		if err != nil {
			return err
		}
		passTimerTurn(s.shard, key)
		start, end := turnRange(key)
		if repeated++; !seen[string(start)] {
			seen[string(start)], repeated = true, 0
			if err := s.turn(key, first, end); err != nil {
				return err
			}
		}
	}
	return nil
}

// turn searches the first groups of one turn. It takes the turn's first row, and the end of its range.
func (s *dueSearch) turn(key, first, end []byte) (err error) {
	for groups, ok := 0, true; ok && bytes.Compare(key, end) < 0 && groups <= s.most && !s.exhausted(); groups++ {
		s.looked++
		if err := s.between(first, groupEnd(first)); err != nil {
			return err
		}
		if key, first, ok, err = firstRowFrom(s.rows, TableOverdue, append(key, 0)); err != nil {
			return err
		}
	}
	return nil
}

// between counts the schedules in a range of TableTimers.
func (s *dueSearch) between(start, end []byte) error {
	others := 0
	return visitTimers(s.rows, start, end, func(_ uint64, owner tenancy.NamespaceID, key []byte) (timerStep, error) {
		// The timers of a quarantined namespace stay overdue. Do not count them toward the scan limit, or they could keep the
		// scan from reaching other namespaces.
		if findQuarantine(s.shard, owner) != nil {
			return nextTimer, nil
		}
		if s.looked++; s.exhausted() {
			return noMoreTimers, nil
		}
		one := s.found[owner]
		if key[timerNameAt-1] != schedule.ID || one.Timers == s.most {
			if others++; others%timersPerSeek == 0 { // a seek is worth its cost only in a large group
				return skipTimers, nil
			}
			return nextTimer, nil
		}
		one.Namespace = owner
		one.Timers++
		if schedule.IsRun(key[timerNameAt:]) {
			one.Runs++
		}
		s.found[owner] = one
		return nextTimer, nil
	})
}
