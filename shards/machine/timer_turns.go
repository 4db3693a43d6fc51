package machine

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedures/schedule"
	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tenancy"
)

// A command fires timers until it has done work.BackgroundUnits, and tenants take turns.
//
// A stored cursor moves through each clock's timers in time order. It fires a tenant's due timers until they have used
// work.SliceUnits. It then passes over the tenant's further timers, so that they do not delay those of other tenants, and
// lists them as overdue. The timers that share a time and a namespace are called a group, and need only one row in that list:
//
//	TableOverdue  shard  tenant (8 B), if known | namespace id (8 B) | time (8 B) -> the key in TableTimers at which the group continues
//
// The tenants in the list are served round-robin. Each gives its turns to its namespaces in order, with one turn for each clock.
//
//	W1: every timer before the cursor is covered by a row of TableOverdue, unless its namespace is paused.
//	W2: a namespace's timers on one clock are started in time order.
//
// The list only points to timers, so canceling or moving a timer does not have to update it. timer_lookahead.go lists timers
// that the cursor has not reached yet.

const (
	// timerGroupBytes is the length of the prefix that the keys of a group's timers share.
	timerGroupBytes = 16
	// timersPerSeek is the number of timers that are read at once.
	timersPerSeek = 32
)

// overdueKey returns the key of the row in TableOverdue for a timer's group.
func overdueKey(tenant TenantKey, timer []byte) []byte {
	key := make([]byte, 0, tenantOverdueBytes)
	if tenant != 0 {
		key = binary.BigEndian.AppendUint64(key, uint64(tenant))
	}
	return append(append(key, timer[8:timerGroupBytes]...), timer[:8]...)
}

// tenantOverdueBytes is the length of a key in TableOverdue that starts with a tenant.
const tenantOverdueBytes = 8 + timerGroupBytes

// groupEnd returns the first key after the timers of a group.
func groupEnd(timer []byte) []byte { return tenancy.KeysWith(timer[:timerGroupBytes]).End }

// turnRange returns the range of TableOverdue that has the same namespace and clock as one of its keys.
func turnRange(key []byte) (start, end []byte) {
	owner, at := key[:len(key)-8], binary.BigEndian.Uint64(key[len(key)-8:])
	onCalendar := binary.BigEndian.AppendUint64(bytes.Clone(owner), calendar)
	if at < calendar {
		return bytes.Clone(owner), onCalendar
	}
	end = bytes.Clone(owner)
	binary.BigEndian.PutUint64(end[len(end)-8:], binary.BigEndian.Uint64(end[len(end)-8:])+1)
	return onCalendar, end
}

// findTimerTurn returns the first row of TableOverdue in the turn that is next. There must be a row.
func findTimerTurn(rows Rows, shard *internalv1.ShardState) (key, first []byte, err error) {
	key, first, ok, err := firstRowFrom(rows, TableOverdue, shard.GetTimerTurn())
	if err == nil && !ok {
		key, first, _, err = firstRowFrom(rows, TableOverdue, nil)
	}
	if err == nil && len(key) == tenantOverdueBytes {
		if from := turnOf(shard, TenantKey(binary.BigEndian.Uint64(key))).GetTimerTurn(); bytes.Compare(from, key) > 0 {
			var laterKey, later []byte
			if laterKey, later, _, err = firstRowFrom(rows, TableOverdue, from); bytes.HasPrefix(laterKey, key[:8]) {
				key, first = laterKey, later
			}
		}
	}
	if err != nil || len(first) < timerNameAt || len(key) < timerGroupBytes {
		return nil, nil, cmp.Or(err, errBadTimer)
	}
	return key, first, nil
}

// passTimerTurn records that the namespace and the clock of a key in TableOverdue have had their turn.
func passTimerTurn(shard *internalv1.ShardState, key []byte) {
	_, shard.TimerTurn = turnRange(key)
	if len(key) == tenantOverdueBytes {
		turnToChange(shard, TenantKey(binary.BigEndian.Uint64(key))).TimerTurn = shard.GetTimerTurn()
		shard.TimerTurn = append(bytes.Clone(key[:8]), 0xff) // above all namespace IDs
	}
}

// timerCursor returns the cursor of the clock with the given flag.
func timerCursor(shard *internalv1.ShardState, flag uint64) *[]byte {
	if flag == calendar {
		return &shard.CalendarCursor
	}
	return &shard.ClockCursor
}

// scanStart returns the key at which the search for a clock's next timer starts.
func scanStart(shard *internalv1.ShardState, line *timerQueue) []byte {
	return slices.MaxFunc([][]byte{*timerCursor(shard, line.flag), binary.BigEndian.AppendUint64(nil, line.flag|line.from)}, bytes.Compare)
}

// queueOf returns a timer's queue, and its time without the calendar flag.
func (m *Machine) queueOf(timer []byte) (line *timerQueue, atMS uint64) {
	at := binary.BigEndian.Uint64(timer)
	return &m.timers[at/calendar], at &^ calendar
}

// trackTimer makes sure that a stored timer will be found when it is due (W1).
func (m *Machine) trackTimer(b Batch, timer []byte) error {
	line, atMS := m.queueOf(timer)
	if cursor := timerCursor(&m.shard, line.flag); bytes.Compare(timer, *cursor) < 0 {
		if atMS <= m.reached(line) {
			return m.listOverdue(b, timer)
		}
		*cursor = timer // the wall clock was set back
	}
	line.from = min(line.from, atMS)
	return nil
}

// listOverdue lists a timer, and the timers after it in its group.
func (m *Machine) listOverdue(b Batch, timer []byte) error {
	tenant, err := m.tenantOf(b, timerOwner(timer))
	if err != nil {
		return err
	}
	key := overdueKey(tenant, timer)
	first, listed, err := b.Row(TableOverdue, shardRows, key)
	if err != nil || listed && bytes.Compare(first, timer) <= 0 {
		return err
	}
	if !listed {
		m.shard.OverdueGroups++
	}
	m.meter.Write(len(timer))
	return b.SetRow(TableOverdue, shardRows, key, timer)
}

// findNextTimer sets a queue's lower bound to the time of the first timer at or after its cursor.
func (m *Machine) findNextTimer(rows Rows, line *timerQueue) error {
	end := tenancy.KeysWith(binary.BigEndian.AppendUint64(nil, line.flag|(calendar-1))).End
	first, err := timersIn(rows, scanStart(&m.shard, line), end, 1)
	if line.from = noTimer; len(first) > 0 {
		_, line.from = m.queueOf(first[0])
	}
	return err
}

// timersIn returns the keys of the first timers in a range.
func timersIn(rows Rows, start, end []byte, most int) ([][]byte, error) {
	keys, err := keysIn(rows, TableTimers, shardRows, start, end, most)
	if slices.ContainsFunc(keys, func(key []byte) bool { return len(key) < timerNameAt }) {
		return nil, errBadTimer
	}
	return keys, err
}

// timerRun is the state of one command that fires timers.
type timerRun struct {
	m     *Machine
	b     Batch
	spent backgroundWork
	// tenants holds the units that each tenant's timers have used.
	tenants map[TenantKey]int
	// stalled holds the turns, by the start of their turnRange, that have fired no timer since the last turn that did.
	stalled map[string]bool
	// listedAhead holds the namespaces whose timers lookAhead has listed.
	listedAhead map[tenancy.NamespaceID]bool
}

// fireInTurns fires due timers until the command's budget is used or no more can fire.
func (m *Machine) fireInTurns(b Batch, spent backgroundWork) error {
	r := timerRun{
		m: m, b: b, spent: spent,
		tenants: make(map[TenantKey]int), stalled: make(map[string]bool), listedAhead: make(map[tenancy.NamespaceID]bool),
	}
	for limit, lookedAhead := m.meter.Units()+work.BackgroundUnits, false; m.meter.Units() < limit; {
		before := m.meter.Rows
		for i := range m.timers {
			behind, err := r.advance(&m.timers[i])
			if err == nil && behind && !lookedAhead {
				lookedAhead, err = true, r.lookAhead()
			}
			if err != nil {
				return err
			}
		}
		if err := r.nextTurns(); err != nil || m.meter.Rows == before {
			return err
		}
	}
	return nil
}

// advance moves a clock's cursor over due timers, for one slice of work. It reports whether it has stopped at a due timer.
func (r *timerRun) advance(line *timerQueue) (behind bool, err error) {
	m := r.m
	cursor, end := timerCursor(&m.shard, line.flag), binary.BigEndian.AppendUint64(nil, line.flag|m.reached(line)+1)
	for limit := m.meter.Units() + work.SliceUnits; line.from <= m.reached(line); {
		due, err := timersIn(r.b, scanStart(&m.shard, line), end, timersPerSeek)
		if err != nil {
			return false, err
		}
		if len(due) == 0 {
			return false, m.findNextTimer(r.b, line)
		}
		// Move the cursor first, so that trackTimer lists any timer that is set between these keys.
		*cursor = append(bytes.Clone(due[len(due)-1]), 0)
		var passedUntil []byte
		for _, timer := range due {
			if bytes.Compare(timer, passedUntil) < 0 {
				continue
			}
			if m.meter.Units() >= limit {
				*cursor = timer
				return true, nil
			}
			if fired, err := r.fireOrList(timer); err != nil {
				return false, err
			} else if !fired {
				passedUntil = groupEnd(timer)
			}
		}
		if bytes.Compare(passedUntil, *cursor) > 0 {
			*cursor = passedUntil
		}
	}
	return false, nil
}

// fireOrList handles a timer that the cursor has reached. If it does not fire the timer, the cursor may pass the whole group.
func (r *timerRun) fireOrList(timer []byte) (fired bool, err error) {
	m, owner := r.m, timerOwner(timer)
	m.meter.Read(len(timer))
	if paused, err := r.isPaused(timer); err != nil || paused {
		return false, err
	}
	tenant, err := m.tenantOf(r.b, owner)
	if err != nil {
		return false, err
	}
	waits := r.spent[owner] >= work.SliceUnits || tenant != 0 && r.tenants[tenant] >= work.SliceUnits
	if !waits && m.shard.GetOverdueGroups() > 0 { // W2
		start, end := turnRange(overdueKey(tenant, timer))
		earlier, err := keysIn(r.b, TableOverdue, shardRows, start, end, 1)
		if err != nil {
			return false, err
		}
		waits = len(earlier) > 0
	}
	if waits || !r.admit(timer) {
		return false, m.listOverdue(r.b, timer)
	}
	return true, r.fire(timer)
}

// nextTurns gives turns until they have used one slice of work, so that small turns do not each wait for a slice of the cursors.
func (r *timerRun) nextTurns() error {
	m := r.m
	for limit := m.meter.Units() + work.SliceUnits; m.meter.Units() < limit; {
		before := m.meter.Rows
		if err := r.nextTurn(); err != nil || m.meter.Rows == before || m.predatesTenants() {
			return err
		}
	}
	return nil
}

// nextTurn gives the next namespace in TableOverdue one slice of work.
func (r *timerRun) nextTurn() error {
	m := r.m
	if m.shard.GetOverdueGroups() == 0 {
		return nil
	}
	key, first, err := findTimerTurn(r.b, &m.shard)
	if err != nil {
		return err
	}
	start, end := turnRange(key)
	if r.stalled[string(start)] {
		return nil
	}
	passTimerTurn(&m.shard, key)
	for limit := m.meter.Units() + work.SliceUnits; ; {
		finished, err := r.continueGroup(key, first, limit)
		if err != nil || m.meter.Units() >= limit {
			return err
		}
		if !finished {
			r.stalled[string(start)] = true
			return nil
		}
		var ok bool
		if key, first, ok, err = firstRowFrom(r.b, TableOverdue, start); err != nil || !ok || bytes.Compare(key, end) >= 0 {
			return err
		}
	}
}

// continueGroup fires the next timers of an overdue group, and lists the rest again. It returns false if it had to stop early,
// because the command's work has reached the limit or the tenant may run no more schedules.
func (r *timerRun) continueGroup(key, first []byte, limit int) (finished bool, err error) {
	m := r.m
	m.meter.Read(len(first))
	m.meter.Write(timerGroupBytes)
	m.shard.OverdueGroups--
	if err := r.b.DeleteRow(TableOverdue, shardRows, key); err != nil {
		return false, fmt.Errorf("unlist overdue timers: %w", err)
	}
	if paused, err := r.isPaused(first); err != nil || paused {
		return true, err
	}
	if line, atMS := m.queueOf(first); atMS > m.reached(line) { // the wall clock was set back
		return true, m.trackTimer(r.b, first)
	}
	due, err := timersIn(r.b, first, groupEnd(first), timersPerSeek+1)
	if err != nil {
		return false, err
	}
	for i, timer := range due {
		if i == timersPerSeek || m.meter.Units() >= limit || !r.admit(timer) {
			return i == timersPerSeek, m.listOverdue(r.b, timer)
		}
		if err := r.fire(timer); err != nil {
			return false, err
		}
	}
	return true, nil
}

func (r *timerRun) isPaused(timer []byte) (bool, error) {
	if isSweep(timer) {
		return false, nil
	}
	return r.m.isResting(r.b, timerOwner(timer))
}

// admit reports whether the tenant limits in the command allow a timer to fire. If the leader has not seen a schedule that lookAhead
// has found, the schedule waits for the next command, which has those limits.
func (r *timerRun) admit(timer []byte) bool {
	owner := timerOwner(timer)
	return timer[timerNameAt-1] != schedule.ID || (!r.listedAhead[owner] || r.m.terms[owner] != nil) && r.m.takeTurn(owner)
}

func (r *timerRun) fire(timer []byte) error {
	tenant, err := r.m.tenantOf(r.b, timerOwner(timer))
	if err != nil {
		return err
	}
	before := r.m.meter.Units()
	err = r.m.wakeOne(r.b, timer)
	r.spent[timerOwner(timer)] += r.m.meter.Units() - before
	r.tenants[tenant] += r.m.meter.Units() - before
	clear(r.stalled)
	return err
}
