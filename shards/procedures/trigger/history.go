package trigger

import (
	"bytes"
	"fmt"
	"iter"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/work"
)

const (
	// valueBytesMax is the size of the largest value that a message includes.
	valueBytesMax = 16 << 10
	// versionBytesMax allows for the metadata that is stored in front of such a value.
	versionBytesMax = valueBytesMax + 64
	// skippedBytesPerUnit is the price of a value that is not loaded. The store may still have to read its block.
	skippedBytesPerUnit = 16 * work.UnitBytes
)

// history reads a namespace's changes, and counts the work.
type history struct {
	tx    procedure.Tx
	keys  mvcc.Reader
	state mvcc.State
}

func historyOf(tx procedure.Tx) history { return history{tx, tx.History(), tx.KeyState()} }

type event struct {
	mvcc.EventPosition
	key []byte
}

// keyChange is the content of a message. Its slices are valid until the next read.
type keyChange struct {
	event
	kind     flotillav1.ChangeKind
	value    []byte
	hasValue bool
}

// consume passes the messages for a trigger's changes up to a revision to accept, and moves the cursor past those that it accepts.
// It stops early once spent returns true.
func (h history) consume(t *internalv1.TriggerRecord, last mvcc.Revision, spent func() bool, accept func(*flotillav1.NewMessage) bool) {
	for lost, next := h.gap(t); lost != 0; lost, next = h.gap(t) {
		if !accept(gapMessage(t, uint64(lost))) {
			return
		}
		t.Gaps++
		moveCursor(t, next)
	}
	for e := range h.events(cursorOf(t)) {
		if moveCursor(t, e.EventPosition); e.Revision > last || spent() {
			return
		}
		if c, ok := h.changeFor(cursorSettings(t), e); ok && !accept(changeMessage(t, c)) {
			return
		}
	}
	moveCursor(t, mvcc.EventPosition{})
}

func cursorOf(t *internalv1.TriggerRecord) mvcc.EventPosition {
	return mvcc.EventPosition{Revision: mvcc.Revision(t.GetCursorRevision()), Sub: t.GetCursorSub()}
}

func moveCursor(t *internalv1.TriggerRecord, to mvcc.EventPosition) {
	t.CursorRevision, t.CursorSub = uint64(to.Revision), to.Sub
	dropUnneeded(t)
}

// gap returns the last revision of the lost changes at a trigger's cursor, and the position after them. It returns 0 if the cursor's
// event can be read. A gap names one prefix, so it ends where the settings change.
func (h history) gap(t *internalv1.TriggerRecord) (lost mvcc.Revision, next mvcc.EventPosition) {
	at, compact, purged := cursorOf(t), h.state.CompactRevision, h.state.PurgedRevision
	switch {
	case at.Revision >= compact:
		return 0, at
	case predatesBacklog(h.tx):
		return compact - 1, mvcc.EventPosition{Revision: compact}
	case at.Revision > purged:
		return 0, at
	}
	// Events are purged in order, and the purged revision may have some of them left.
	lost, next = purged, mvcc.EventPosition{Revision: purged + 1}
	for e := range h.events(at) {
		if e.EventPosition == at {
			return 0, at
		}
		if e.Revision <= purged {
			if lost, next = e.Revision, e.EventPosition; e.Sub == 0 {
				lost--
			}
		}
		break
	}
	if earlier := t.GetEarlier(); len(earlier) > 0 && mvcc.Revision(earlier[0].GetLastRevision()) < lost {
		lost = mvcc.Revision(earlier[0].GetLastRevision())
		next = mvcc.EventPosition{Revision: lost + 1}
	}
	return lost, next
}

func (h history) events(from mvcc.EventPosition) iter.Seq[event] {
	return func(yield func(event) bool) {
		it := h.keys.Events(from.Revision, from.Sub)
		defer func() { check(it.Close()) }()
		for it.Next() {
			h.tx.Charge(1 + len(it.Key())/work.UnitBytes)
			if !yield(event{mvcc.EventPosition{Revision: it.Revision(), Sub: it.Sub()}, it.Key()}) {
				return
			}
		}
	}
}

// changeFor describes an event, or returns false if the settings do not select it.
func (h history) changeFor(s *flotillav1.TriggerSettings, e event) (keyChange, bool) {
	if !bytes.HasPrefix(e.key, s.GetPrefix()) {
		return keyChange{}, false
	}
	stored := h.smallVersion(e.key, e.Revision)
	c := keyChange{event: e, kind: KindOf(stored)}
	if !wants(s, c.kind) || !s.GetIncludeValues() {
		return c, wants(s, c.kind)
	}
	if c.kind != kindPut {
		if e.Revision <= h.state.CompactRevision && predatesBacklog(h.tx) { // the previous version may have been purged
			return c, true
		}
		stored = h.smallVersion(e.key, e.Revision-1)
	}
	if stored != nil {
		v, err := mvcc.DecodeVersion(stored)
		check(err)
		c.value, c.hasValue = v.Value, len(v.Value) <= valueBytesMax
	}
	return c, true
}

// smallVersion returns a key's stored version at a revision, or nil if it exceeds versionBytesMax.
func (h history) smallVersion(key []byte, at mvcc.Revision) (stored []byte) {
	_, size, _, err := h.keys.VersionSize(key, at)
	check(err)
	if size <= versionBytesMax {
		_, stored, _, err = h.keys.Version(key, at)
		check(err)
		size = len(stored)
	}
	if size == 0 || size > versionBytesMax {
		h.tx.Charge(2 + size/skippedBytesPerUnit)
		return nil
	}
	h.tx.Charge(2 + size/work.UnitBytes)
	return stored
}

func check(err error) {
	if err != nil {
		procedure.Fail(fmt.Errorf("read the history for a trigger: %w", err))
	}
}
