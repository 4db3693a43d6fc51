package machine

import (
	"bytes"
	"fmt"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/trigger"
	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tenancy"
)

// triggerWriter is the key space of a namespace that has triggers. It starts the cursor of each idle trigger that a write matches.
// Versions are stored only once a command can no longer be rejected.
type triggerWriter struct {
	mvcc.Writer

	s      *scope
	filter trigger.Filter
	loaded bool
}

// withTriggers wraps the scope's key space if necessary. It ignores the shard's feature level, because a namespace can move to a
// shard whose level is about to be raised.
func (s *scope) withTriggers(w mvcc.Writer) mvcc.Writer {
	if s.ns.triggers == 0 {
		return w
	}
	return &triggerWriter{Writer: w, s: s}
}

// PutVersion implements mvcc.Writer.
func (w *triggerWriter) PutVersion(key []byte, rev mvcc.Revision, stored []byte) error {
	s, kind := w.s, trigger.KindOf(stored)
	if err := w.Writer.PutVersion(key, rev, stored); err != nil {
		return err
	}
	if !w.loaded {
		row, _, err := s.batch.Row(TableProcedures, s.id, trigger.FilterKey())
		if err != nil {
			return fmt.Errorf("read the filter of the triggers: %w", err)
		}
		s.m.meter.Read(len(row))
		w.filter, w.loaded = bytes.Clone(row), true
	}
	if !w.filter.Matches(key, kind) {
		return nil
	}
	s.m.meter.Limited = false // the write is already stored
	tx := s.m.alone(s.batch, s.ns).begin()
	if err := procedure.Try(func() { w.filter = trigger.Start(tx.of(trigger.ID), key, kind, rev) }); err != nil {
		return err
	}
	return tx.commit()
}

// unsentChanges returns the result of trigger.Unsent for a namespace with the given number of triggers.
func unsentChanges(rows Rows, id tenancy.NamespaceID, triggers uint32) (oldest mvcc.Revision, sending bool, err error) {
	if triggers > 0 {
		err = procedure.Try(func() { oldest, sending = trigger.Unsent(procedureRows{rows, id, trigger.ID}) })
	}
	return oldest, sending, err
}

// saveUnsent saves the compacted changes that a namespace's triggers have not sent yet, with about the given units of work. It
// returns the units that it has used, and whether the compacted history may now be purged.
func (m *Machine) saveUnsent(b Batch, ns *namespace, units int) (used int, done bool, err error) {
	if ns.triggers == 0 || m.predatesBacklogs() {
		return 0, true, nil
	}
	before, tx := ns.state, m.alone(b, ns).begin()
	var changed bool
	err = procedure.Try(func() { changed, done = trigger.SaveCompacted(tx.of(trigger.ID), max(units, work.SliceUnits)) })
	if err == nil && changed {
		if err = tx.commit(); err == nil {
			err = m.changed(b, ns, before, ns.historySeconds)
		}
	}
	return m.meter.Units() - tx.unitsBefore, done, err
}

// History implements procedure.Tx.
func (t procedureTx) History() mvcc.Reader { return t.s.batch.Namespace(t.s.id) }

// StorageQuota implements procedure.Tx.
func (t procedureTx) StorageQuota() mvcc.Quota { return t.s.quota }

// SetTriggerCount implements procedure.Tx.
func (t procedureTx) SetTriggerCount(count int) { t.triggers = new(uint32(count)) }

// KeyState implements procedure.Env.
func (t procedureTx) KeyState() mvcc.State { return t.s.ns.state }

// StoredBytesMax implements procedure.Env.
func (t procedureTx) StoredBytesMax() uint64 { return t.s.ns.limits.StoredBytesMax }

// KeyState implements procedure.Env.
func (r callRows) KeyState() mvcc.State { return StateOf(r.namespaceState()) }

// StoredBytesMax implements procedure.Env.
func (r callRows) StoredBytesMax() uint64 { return r.namespaceState().GetStoredBytesMax() }

func (r callRows) namespaceState() *internalv1.NamespaceState {
	var rec internalv1.NamespaceState
	if err := readState(r.rows, r.ns, &rec); err != nil {
		procedure.Fail(err)
	}
	return &rec
}
