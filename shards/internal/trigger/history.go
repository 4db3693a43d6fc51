package trigger

import (
	"bytes"
	"fmt"
	"iter"

	"github.com/flotillakv/flotilla/internal/work"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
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
	tx      procedure.Tx
	keys    mvcc.Reader
	compact mvcc.Revision
}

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

func (h history) events(from mvcc.EventPosition) iter.Seq[event] {
	return func(yield func(event) bool) {
		it := mvcc.EventsNear(h.keys, from.Revision, from.Sub)
		defer func() { check(it.Close()) }()
		for it.Next() {
			if it.Revision() == from.Revision && it.Sub() < from.Sub {
				continue
			}
			procedure.Charge(h.tx, 1+len(it.Key())/work.UnitBytes)
			if !yield(event{mvcc.EventPosition{Revision: it.Revision(), Sub: it.Sub()}, it.Key()}) {
				return
			}
		}
	}
}

// changeFor describes an event, or returns false if the trigger does not select it.
func (h history) changeFor(t *record, e event) (keyChange, bool) {
	if !bytes.HasPrefix(e.key, t.GetSettings().GetPrefix()) {
		return keyChange{}, false
	}
	stored := h.smallVersion(e.key, e.Revision)
	c := keyChange{event: e, kind: KindOf(stored)}
	if !wants(t, c.kind) || !t.GetSettings().GetIncludeValues() {
		return c, wants(t, c.kind)
	}
	if c.kind != kindPut {
		if e.Revision <= h.compact { // G2: the previous version may or may not have been purged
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
	var size int
	var err error
	if sizes, ok := mvcc.Optional[mvcc.SizeReader](h.keys); ok {
		_, size, _, err = sizes.VersionSize(key, at)
		check(err)
	}
	if size <= versionBytesMax {
		_, stored, _, err = h.keys.Version(key, at)
		check(err)
		size = len(stored)
	}
	if size == 0 || size > versionBytesMax {
		procedure.Charge(h.tx, 2+size/skippedBytesPerUnit)
		return nil
	}
	procedure.Charge(h.tx, 2+size/work.UnitBytes)
	return stored
}

func check(err error) {
	if err != nil {
		procedure.Fail(fmt.Errorf("read the history for a trigger: %w", err))
	}
}
