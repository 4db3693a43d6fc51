package trigger

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/work"
)

// A backlog holds the messages for the changes that a trigger can no longer read from the history. Each message is a row:
//
//	3 | backlog ID (8 B) | number (8 B) -> flotilla.v1.NewMessage
const backlogKeyBytes = 17

// The backlogs of a namespace share sharedPercent of its stored_bytes_max. Beyond that, each can still grow to reservedPercent, so
// that a forgotten trigger does not make the others overflow. With tenancy.TriggersMax triggers, that adds up to the whole limit.
const (
	sharedPercent   = 50
	reservedPercent = 1
	// unlimitedBytes replaces stored_bytes_max in a namespace without that limit.
	unlimitedBytes = 2 << 30
)

func backlogKey(id, number uint64) []byte {
	key := append(make([]byte, 0, backlogKeyBytes), backlogRows)
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(key, id), number)
}

// backlogBytesMax returns the size to which a trigger's backlog can grow.
func backlogBytesMax(all *internalv1.TriggerSet, t *internalv1.TriggerRecord, storedBytesMax uint64) uint64 {
	others := all.GetDiscardedBytes()
	for _, other := range all.GetTriggers() {
		if other != t {
			others += other.GetBacklog().GetBytes()
		}
	}
	limit := cmp.Or(storedBytesMax, unlimitedBytes)
	shared, reserved := limit/100*sharedPercent, limit/100*reservedPercent
	return max(shared-min(shared, others), min(reserved, limit-min(limit, others)))
}

// SaveCompacted moves the unsent changes up to the compact revision into the triggers' backlogs, and stops after about the given
// units of work. It reports whether it changed anything, and whether the compacted history may now be purged (G2).
func SaveCompacted(tx procedure.Tx, units int) (changed, done bool) {
	s := open(tx)
	compact, spent := s.tx.KeyState().CompactRevision, afterUnits(tx, units)
	needsSaving := func(t *internalv1.TriggerRecord) bool {
		return t.GetCursorRevision() != 0 && t.GetCursorRevision() <= uint64(compact) && !t.GetOverflowed()
	}
	for _, t := range s.GetTriggers() {
		if needsSaving(t) && !spent() {
			t.Overflowed, changed = !s.saveUntil(t, compact, spent), true
		}
	}
	if changed {
		s.save()
	}
	return changed, !slices.ContainsFunc(s.GetTriggers(), needsSaving)
}

// saveEarlier moves the changes that earlier settings selected into the backlogs, so that those settings need not be kept. Changes
// that do not fit stay in the history, so nothing overflows here.
func (s set) saveEarlier() {
	spent := afterUnits(s.tx, work.SliceUnits)
	for _, t := range s.GetTriggers() {
		earlier := t.GetEarlier()
		if len(earlier) == 0 || t.GetOverflowed() {
			continue
		}
		if s.saveUntil(t, mvcc.Revision(earlier[len(earlier)-1].GetLastRevision()), spent) && len(t.GetEarlier()) > 0 {
			s.tx.WakeAt(s.tx.ClockMS(), []byte{timerEarlier})
			return
		}
	}
}

// afterUnits returns a function that reports whether the transaction has done that much more work.
func afterUnits(tx procedure.Tx, units int) func() bool {
	units += tx.Spent()
	return func() bool { return procedure.HasSpent(tx, units) }
}

// saveUntil moves a trigger's changes up to a revision into its backlog, until spent returns true. It returns false if a change
// did not fit.
func (s set) saveUntil(t *internalv1.TriggerRecord, last mvcc.Revision, spent func() bool) (fits bool) {
	fits = true
	most := backlogBytesMax(s.TriggerSet, t, s.tx.StoredBytesMax())
	historyOf(s.tx).consume(t, last, spent, func(m *flotillav1.NewMessage) bool {
		row := procedure.EncodeRow(m)
		size := uint64(backlogKeyBytes + len(row))
		if fits = t.GetBacklog().GetBytes()+size <= most; !fits {
			return false
		}
		if t.GetBacklog() == nil {
			t.Backlog = &internalv1.TriggerBacklog{Id: s.tx.NextToken()}
		}
		b := t.GetBacklog()
		s.tx.AddRow(backlogKey(b.GetId(), b.GetFirst()+b.GetCount()), row)
		b.Count++
		b.Bytes += size
		return true
	})
	return fits
}

// consumeBacklog passes a trigger's saved messages to accept, and removes those that it accepts, until spent returns true.
func consumeBacklog(tx procedure.Tx, t *internalv1.TriggerRecord, spent func() bool, accept func(*flotillav1.NewMessage) bool) {
	for b := t.GetBacklog(); b.GetCount() > 0; {
		if spent() {
			return
		}
		key := backlogKey(b.GetId(), b.GetFirst())
		row, ok := tx.Row(key)
		if !ok {
			procedure.Fail(fmt.Errorf("%w: a message of a trigger's backlog is missing", procedure.ErrBadRow))
		}
		if !accept(procedure.DecodeRow[flotillav1.NewMessage](row)) {
			return
		}
		tx.DropRow(key, len(row))
		b.First++
		b.Count--
		b.Bytes -= uint64(backlogKeyBytes + len(row))
	}
	t.Backlog = nil
	dropUnneeded(t)
}

// discard removes the rows of a deleted trigger's backlog, and sets a timer for those that are left. Until then they count toward
// the budget.
func (s set) discard(b *internalv1.TriggerBacklog) {
	for spent := afterUnits(s.tx, work.SliceUnits); b.GetCount() > 0; {
		if spent() {
			s.tx.WakeAt(s.tx.ClockMS(), append([]byte{timerDiscard}, procedure.EncodeRow(b)...))
			return
		}
		size := b.GetBytes() / b.GetCount() // an estimate, which saves reading the row
		s.tx.DropRow(backlogKey(b.GetId(), b.GetFirst()), int(size))
		b.First++
		b.Count--
		b.Bytes -= size
		s.DiscardedBytes -= min(size, s.GetDiscardedBytes()) // the counter is deleted together with the last trigger
	}
}
