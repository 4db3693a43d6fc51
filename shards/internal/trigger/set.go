package trigger

import (
	"cmp"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// These are the keys of the two rows.
const (
	setRow    = 1
	filterRow = 2
)

const timerReminder = 1

// The interval between reminders doubles up to reminderDoublings times while no trigger makes progress.
const (
	reminderMS        = 1000
	reminderDoublings = 3
)

// Signal is the name of the machine.Signal that asks for a batch.
const Signal = string(rune(ID)) + string(rune(setRow))

// SetKey returns the key of the triggers' row in machine.TableProcedures.
func SetKey() []byte { return []byte{ID, setRow} }

type record = internalv1.TriggerRecord

// set is one transaction's view of a namespace's triggers.
type set struct {
	*internalv1.TriggerSet
	tx Tx
}

func readSet(rows procedure.Reader) *internalv1.TriggerSet {
	stored := procedure.OrNew(procedure.ReadRow[internalv1.TriggerSet](rows, []byte{setRow}))
	procedure.Charge(rows, len(stored.GetTriggers()))
	return stored
}

func open(tx procedure.Tx) set { return set{readSet(tx), extended[Tx](tx)} }

// Backlog returns the oldest revision that any trigger still has to read, or 0. It also reports whether a trigger that is not
// paused has unsent changes.
func Backlog(rows procedure.Reader) (oldest mvcc.Revision, sending bool) {
	for _, t := range readSet(rows).GetTriggers() {
		if at := mvcc.Revision(t.GetCursorRevision()); at != 0 {
			oldest, sending = min(cmp.Or(oldest, at), at), sending || isDue(t)
		}
	}
	return oldest, sending
}

func isDue(t *record) bool { return t.GetCursorRevision() != 0 && t.GetPaused() == 0 }

// save stores the triggers and their filter, and sets or cancels the reminder (G3).
func (s set) save() {
	switch due := slices.ContainsFunc(s.GetTriggers(), isDue); {
	case due && s.GetWakeMs() == 0:
		s.WakeMs = s.tx.ClockMS() + reminderMS<<s.GetReminders()
		s.tx.WakeAt(s.GetWakeMs(), []byte{timerReminder})
	case !due && s.GetWakeMs() != 0:
		s.tx.LetSleep(s.GetWakeMs(), []byte{timerReminder})
		s.WakeMs, s.Reminders = 0, 0
	}
	if len(s.GetTriggers()) == 0 {
		s.tx.DeleteRow([]byte{setRow})
	} else {
		procedure.WriteRow(s.tx, []byte{setRow}, s.TriggerSet)
	}
	if filter := filterOf(s.GetTriggers()); len(filter) == 0 {
		s.tx.DeleteRow([]byte{filterRow})
	} else {
		s.tx.SetRow([]byte{filterRow}, filter)
	}
}

func (s set) saveAndSignal() {
	s.save()
	if s.GetWakeMs() != 0 {
		s.tx.Signal([]byte{setRow})
	}
}

func remind(tx procedure.Tx, _ []byte) {
	s := open(tx)
	if at := s.GetWakeMs(); at != 0 && at <= tx.ClockMS() {
		s.WakeMs, s.Reminders = 0, min(s.GetReminders()+1, reminderDoublings)
		s.saveAndSignal()
	}
}
