package trigger

import (
	"cmp"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// These are the keys of the two rows that all triggers share, and the first byte of the backlogs' keys.
const (
	setRow      = 1
	filterRow   = 2
	backlogRows = 3
)

// These are the kinds of timers.
const (
	timerReminder = iota + 1
	timerEarlier  // continues set.saveEarlier
	timerDiscard  // continues set.discard, for the backlog in the rest of its name
)

// The interval between reminders doubles up to reminderDoublings times while no trigger makes progress.
const (
	reminderMS        = 1000
	reminderDoublings = 3
)

// Signal is the name of the machine.Signal that asks for a batch.
const Signal = string(rune(ID)) + string(rune(setRow))

// SetKey returns the key of the triggers' row in machine.TableProcedures.
func SetKey() []byte { return []byte{ID, setRow} }

// set is one transaction's view of a namespace's triggers.
type set struct {
	*internalv1.TriggerSet
	tx procedure.Tx
}

func readSet(rows procedure.Reader) *internalv1.TriggerSet {
	stored := procedure.OrNew(procedure.ReadRow[internalv1.TriggerSet](rows, []byte{setRow}))
	rows.Charge(len(stored.GetTriggers()))
	return stored
}

func open(tx procedure.Tx) set { return set{readSet(tx), tx} }

// Unsent returns the oldest revision that any trigger still has to read, or 0. It also reports whether a trigger has changes that
// it may send.
func Unsent(rows procedure.Reader) (oldest mvcc.Revision, sending bool) {
	for _, t := range readSet(rows).GetTriggers() {
		if at := mvcc.Revision(t.GetCursorRevision()); at != 0 {
			oldest = min(cmp.Or(oldest, at), at)
		}
		sending = sending || isDue(t)
	}
	return oldest, sending
}

func hasUnsent(t *internalv1.TriggerRecord) bool {
	return t.GetCursorRevision() != 0 || t.GetBacklog() != nil
}

func isDue(t *internalv1.TriggerRecord) bool {
	return t.GetPaused() == 0 && (t.GetBacklog() != nil || t.GetCursorRevision() != 0 && !t.GetOverflowed())
}

// save stores the triggers and their filter, and sets or cancels the reminder (G3).
func (s set) save() {
	switch due := slices.ContainsFunc(s.GetTriggers(), isDue); {
	case due && s.GetWakeMs() == 0:
		s.WakeMs = s.tx.ClockMS() + reminderMS<<s.GetReminders()
		s.tx.WakeAt(s.GetWakeMs(), []byte{timerReminder})
	case !due && s.GetWakeMs() != 0:
		s.tx.CancelWakeAt(s.GetWakeMs(), []byte{timerReminder})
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

func wake(tx procedure.Tx, timer []byte) {
	s := open(tx)
	switch at := s.GetWakeMs(); {
	case timer[0] == timerEarlier:
		s.saveEarlier()
		s.save()
	case timer[0] == timerDiscard:
		s.discard(procedure.DecodeRow[internalv1.TriggerBacklog](timer[1:]))
		s.save()
	case at != 0 && at <= tx.ClockMS():
		s.WakeMs, s.Reminders = 0, min(s.GetReminders()+1, reminderDoublings)
		s.saveAndSignal()
	}
}
