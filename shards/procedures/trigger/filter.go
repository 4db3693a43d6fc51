package trigger

import (
	"bytes"
	"cmp"
	"encoding/binary"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
)

const (
	kindPut    = flotillav1.ChangeKind_CHANGE_KIND_PUT
	kindDelete = flotillav1.ChangeKind_CHANGE_KIND_DELETE
	kindExpire = flotillav1.ChangeKind_CHANGE_KIND_EXPIRE
)

// A Filter describes the changes that the idle triggers wait for. Every write reads it, so it needs no decoding. For each trigger:
//
//	a bit for each kind (1 B) | length of the prefix (2 B) | prefix
type Filter []byte

const filterHeaderBytes = 3

// FilterKey returns the key of the Filter in machine.TableProcedures. The row does not exist if no trigger is idle.
func FilterKey() []byte { return []byte{ID, filterRow} }

func filterOf(triggers []*internalv1.TriggerRecord) (f Filter) {
	for _, t := range triggers {
		if s := t.GetSettings(); t.GetCursorRevision() == 0 {
			f = binary.BigEndian.AppendUint16(append(f, kindBits(s)), uint16(len(s.GetPrefix())))
			f = append(f, s.GetPrefix()...)
		}
	}
	return f
}

// Matches reports whether an idle trigger waits for a change. If so, the caller must call Start.
func (f Filter) Matches(key []byte, kind flotillav1.ChangeKind) bool {
	for len(f) >= filterHeaderBytes {
		end := min(filterHeaderBytes+int(binary.BigEndian.Uint16(f[1:])), len(f))
		if f[0]&(1<<kind) != 0 && bytes.HasPrefix(key, f[filterHeaderBytes:end]) {
			return true
		}
		f = f[end:]
	}
	return false
}

// Start gives a cursor to each idle trigger that waits for a change. It returns the new Filter.
func Start(tx procedure.Tx, key []byte, kind flotillav1.ChangeKind, revision mvcc.Revision) Filter {
	s := open(tx)
	for _, t := range s.GetTriggers() {
		if t.GetCursorRevision() == 0 && wants(t.GetSettings(), kind) && bytes.HasPrefix(key, t.GetSettings().GetPrefix()) {
			t.CursorRevision, t.BehindSinceMs = uint64(revision), cmp.Or(t.GetBehindSinceMs(), tx.TimeMS())
		}
	}
	s.saveAndSignal()
	return filterOf(s.GetTriggers())
}

// KindOf returns the kind of change that wrote a stored version.
func KindOf(stored []byte) flotillav1.ChangeKind {
	if !mvcc.IsTombstone(stored) {
		return kindPut
	}
	if v, _ := mvcc.DecodeVersion(stored); v.Expired { // a tombstone is always valid
		return kindExpire
	}
	return kindDelete
}

func wants(s *flotillav1.TriggerSettings, kind flotillav1.ChangeKind) bool {
	return kindBits(s)&(1<<kind) != 0
}

func kindBits(s *flotillav1.TriggerSettings) (bits byte) {
	for _, kind := range s.GetKinds() {
		bits |= 1 << kind
	}
	return cmp.Or(bits, 1<<kindPut|1<<kindDelete|1<<kindExpire)
}
