package machine

import (
	"bytes"
	"fmt"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// tx is the transaction of a command that does more than write keys. It changes keys, procedure rows and lease attachments
// atomically. Nothing is stored before commit.
type tx struct {
	s  *scope
	kv *mvcc.Transaction
	// rows holds the rows that were read or written. commit sorts them, so that the history hash and the change log of a move do not
	// depend on the order of the accesses (R4).
	rows []*heldRow
	// byKey is a map of the same rows, for fast lookups. It is built once the transaction has more than rowsFewMax rows.
	byKey  map[string]*heldRow
	hangs  []attachmentChange
	timers []timer
	token  uint64
	// signals wake the waiting calls that this transaction affects.
	signals []Signal
	// applied lists the request IDs to record as applied.
	applied []requestDigest
	// unitsBefore is the work that the command had done when the transaction began.
	unitsBefore int
	scan        *txScan
	// triggers is the namespace's new number of triggers, or nil if that does not change.
	triggers *uint32
}

// Signal wakes the calls that wait for a name in a namespace, so that they check their condition again. The name starts with the
// procedure's ID. An empty name wakes all waiting calls in the namespace.
type Signal struct {
	Namespace tenancy.NamespaceID
	Name      string
	// Most limits the number of calls to wake. 0 means all.
	Most int
}

// heldRow is a row of a procedure as the transaction sees it.
type heldRow struct {
	key, value             []byte
	existed, exists, wrote bool
	// stored is the size of the value before the transaction.
	stored int
}

// change returns the row's effect on the namespace's row count and size.
func (r *heldRow) change() (rows, bytes int) {
	if r.exists {
		rows, bytes = 1, len(r.key)+len(r.value)
	}
	if r.existed {
		rows, bytes = rows-1, bytes-len(r.key)-r.stored
	}
	return rows, bytes
}

// attachmentChange is a pending attachment of a procedure object to a lease, or a detachment if gone is set.
type attachmentChange struct {
	lease int64
	held  heldName
	gone  bool
	size  int // see leaseBytesMax
}

func (s *scope) begin() *tx {
	s.tx = &tx{s: s, kv: mvcc.Begin(s.keySpace(), &s.ns.state, s), token: s.ns.token, unitsBefore: s.m.meter.Units()}
	s.m.meter.Rows += s.m.overhead
	return s.tx
}

// of returns one procedure's view of the transaction.
func (t *tx) of(id byte) procedureTx { return procedureTx{tx: t, id: id} }

// commit stores all changes, unless they would exceed the namespace's quota.
func (t *tx) commit() error {
	exempt := 0
	for _, row := range t.rows {
		rows, bytes := row.change()
		if isMark := procedures.Procedure(row.key[0]).IsMark; isMark == nil || !isMark(row.key[1:]) {
			t.kv.Hold(rows, bytes)
		} else {
			exempt += rows*mvcc.RowOverheadBytes + bytes
		}
	}

	if err := t.kv.Commit(); err != nil {
		return err
	}
	t.s.m.countExempt(t.s.ns, exempt)
	t.s.ns.token = t.token
	if t.triggers != nil {
		t.s.ns.triggers = *t.triggers
	}
	if !t.s.m.predatesSortedRows() {
		slices.SortFunc(t.rows, func(a, b *heldRow) int { return bytes.Compare(a.key, b.key) })
	}
	for _, row := range t.rows {
		if err := t.store(row); err != nil {
			return err
		}
	}

	for _, h := range t.hangs {
		if err := t.s.applyAttachment(h); err != nil {
			return err
		}
	}

	for _, timer := range t.timers {
		if err := t.s.setTimer(timer); err != nil {
			return err
		}
	}

	for _, digest := range t.applied {
		if t.s.m.requests.applied(digest) {
			continue
		}
		t.s.m.requests.keep(t.s.id, &asked{digest: digest, kind: kindCall}, t.s.ns.state.Revision, &internalv1.CallAnswer{})
	}
	t.s.m.signals = append(t.s.m.signals, t.signals...)
	return nil
}

func (t *tx) store(row *heldRow) (err error) {
	switch {
	case !row.wrote || !row.existed && !row.exists:
		return nil
	case row.exists:
		err = t.s.batch.SetRow(TableProcedures, t.s.id, row.key, row.value)
	default:
		err = t.s.batch.DeleteRow(TableProcedures, t.s.id, row.key)
		t.s.batch.Namespace(t.s.id).NoteGarbage(len(row.key) + row.stored)
	}
	if err != nil {
		return fmt.Errorf("store a row of a procedure: %w", err)
	}
	t.s.m.hashRow(t.s.id, row.key, row.value)
	return nil
}

// applyAttachment stores or removes a lease attachment.
func (s *scope) applyAttachment(h attachmentChange) (err error) {
	key := append(appendAttachedKey(s.m.memory.buffer(8+1+len(h.held.name)), h.lease, []byte{h.held.procedure}), h.held.name...)
	held := s.m.leases.find(leaseName{s.id, h.lease})
	if h.gone {
		err = s.detach(TableLeaseHeld, key, held)
	} else if held, err = s.leaseToAttach(h.lease); err == nil {
		err = s.attach(TableLeaseHeld, key, held, h.size)
	}
	if err != nil {
		return fmt.Errorf("store a lease attachment: %w", err)
	}
	if held == nil { // the lease is being ended
		return nil
	}
	if h.gone {
		held.Held--
	} else {
		held.Held++
	}
	if err := storeLease(s.batch, s.ns, h.lease, held.Lease); err != nil {
		return err
	}
	return s.unshareIfAlone(held)
}

// procedureTx implements procedure.Tx.
type procedureTx struct {
	*tx
	id    byte
	whole bool
}

// Of implements procedure.Tx.
func (t procedureTx) Of(id byte) procedure.Tx { return procedureTx{t.tx, id, t.whole} }

// InTransaction implements procedure.Tx.
func (t procedureTx) InTransaction() bool { return t.whole }

// Level implements procedure.Tx.
func (t procedureTx) Level() uint32 {
	// The command may declare a higher feature level than the shard has. Using that level is safe, because a replica that does
	// not support it halts instead of applying the command.
	return max(t.s.m.shard.GetLevel(), t.s.m.command.GetLevel())
}

// MaySend implements procedure.Env.
func (t procedureTx) MaySend(queue string) bool { return isAmong(t.s.sendable, queue) }

// MayWrite implements procedure.Tx.
func (t procedureTx) MayWrite(name string) bool {
	return t.s.writable.everything() || t.s.writable.has([]byte(name))
}

// MessagesMax implements procedure.Tx.
func (t procedureTx) MessagesMax() uint64 { return t.s.messagesMax }

// row returns a row as the transaction sees it, and reads it from storage on first access. If the caller is about to replace the
// row, only the size of the stored value is kept, for the storage quota. Loading it still counts as work.
func (t procedureTx) row(key []byte, replace bool) *heldRow {
	full := t.s.m.memory.key(t.id, key)
	if row := t.find(full); row != nil {
		return row
	}
	value, ok, err := t.s.batch.Row(TableProcedures, t.s.id, full)
	if err != nil {
		procedure.Fail(fmt.Errorf("read a row of a procedure: %w", err))
	}
	if replace {
		t.s.m.meter.ReadBytes += len(value)
		return t.hold(heldRow{key: full, existed: ok, stored: len(value)})
	}
	return t.hold(heldRow{key: full, value: bytes.Clone(value), existed: ok, exists: ok, stored: len(value)})
}

// rowsFewMax is the number of rows up to which find uses a linear search.
const rowsFewMax = 24

// find returns a row that the transaction has already read or written, or nil if it has not accessed the row.
func (t *tx) find(key []byte) *heldRow {
	if t.byKey != nil {
		return t.byKey[string(key)]
	}
	for _, row := range t.rows {
		if bytes.Equal(row.key, key) {
			return row
		}
	}
	return nil
}

// hold adds a row to the transaction.
func (t *tx) hold(added heldRow) *heldRow {
	row := t.s.m.memory.row(added)
	if t.rows == nil {
		t.rows = make([]*heldRow, 0, 4)
	}
	t.rows = append(t.rows, row)
	switch {
	case t.byKey != nil:
		t.byKey[string(row.key)] = row
	case len(t.rows) > rowsFewMax:
		t.byKey = make(map[string]*heldRow, 2*len(t.rows))
		for _, row := range t.rows {
			t.byKey[string(row.key)] = row
		}
	}
	return row
}

// Row implements procedure.Reader.
func (t procedureTx) Row(key []byte) ([]byte, bool) {
	row := t.row(key, false)
	t.countRead(len(key) + len(row.value))
	return row.value, row.exists
}

// HasRow implements procedure.Tx.
func (t procedureTx) HasRow(key []byte) bool {
	t.countRead(len(key))
	if row := t.find(t.s.m.memory.key(t.id, key)); row != nil {
		return row.exists
	}
	return procedureRows{t.s.batch, t.s.id, t.id}.HasRow(key)
}

// SetRow implements procedure.Tx.
func (t procedureTx) SetRow(key, value []byte) {
	row := t.row(key, true)
	t.countWrite(len(key) + len(value))
	row.value, row.exists, row.wrote = value, true, true
}

// AddRow implements procedure.Tx.
func (t procedureTx) AddRow(key, value []byte) {
	t.countWrite(len(key) + len(value))
	full := t.s.m.memory.key(t.id, key)
	row := t.find(full)
	if row == nil {
		row = t.hold(heldRow{key: full})
	}
	row.value, row.exists, row.wrote = value, true, true
}

// DeleteRow implements procedure.Tx.
func (t procedureTx) DeleteRow(key []byte) {
	row := t.row(key, true)
	t.countWrite(len(key))
	row.value, row.exists, row.wrote = nil, false, true
}

// DropRow implements procedure.Tx.
func (t procedureTx) DropRow(key []byte, size int) {
	t.countWrite(len(key))
	full := t.s.m.memory.key(t.id, key)
	row := t.find(full)
	if row == nil {
		row = t.hold(heldRow{key: full, existed: true, stored: size})
	}
	row.value, row.exists, row.wrote = nil, false, true
}

// AttachToLease implements procedure.Tx.
func (t procedureTx) AttachToLease(lease int64, name []byte) error {
	return t.AttachSizedToLease(lease, name, 0)
}

// AttachSizedToLease implements procedure.Tx.
func (t procedureTx) AttachSizedToLease(lease int64, name []byte, size int) error {
	if err := t.s.checkAttach(leaseName{t.s.id, lease}); mvcc.IsRefusal(err) {
		return err
	} else if err != nil {
		procedure.Fail(err)
	}
	if err := t.s.admitAttachment(lease, procedures.Procedure(t.id).Follows != nil); mvcc.IsRefusal(err) {
		return err
	} else if err != nil {
		procedure.Fail(err)
	}
	t.countWrite(len(name))
	t.hangs = append(t.hangs, attachmentChange{lease: lease, held: heldName{t.id, name}, size: size})
	return nil
}

// DetachFromLease implements procedure.Tx.
func (t procedureTx) DetachFromLease(lease int64, name []byte) {
	t.countWrite(len(name))
	t.hangs = append(t.hangs, attachmentChange{lease: lease, held: heldName{t.id, name}, gone: true})
}

// NextToken implements procedure.Tx.
func (t procedureTx) NextToken() uint64 {
	t.token++
	return t.token
}

// Signal implements procedure.Tx.
func (t procedureTx) Signal(name []byte) {
	t.SignalSome(name, 0)
}

// SignalSome implements procedure.Tx.
func (t procedureTx) SignalSome(name []byte, most int) {
	t.signals = append(t.signals, Signal{t.s.id, string(t.s.m.memory.key(t.id, name)), most})
}

// WakeAt implements procedure.Tx.
func (t procedureTx) WakeAt(clockMS uint64, name []byte) {
	t.countWrite(len(name))
	t.timers = append(t.timers, timer{atMS: clockMS, procedure: t.id, name: name})
}

// CancelWakeAt implements procedure.Tx.
func (t procedureTx) CancelWakeAt(clockMS uint64, name []byte) {
	t.countWrite(len(name))
	t.timers = append(t.timers, timer{atMS: clockMS, procedure: t.id, name: name, gone: true})
}

// WakeOn implements procedure.Tx.
func (t procedureTx) WakeOn(timeMS uint64, name []byte) { t.WakeAt(timeMS|calendar, name) }

// CancelWakeOn implements procedure.Tx.
func (t procedureTx) CancelWakeOn(timeMS uint64, name []byte) { t.CancelWakeAt(timeMS|calendar, name) }

// PostponedUntil implements procedure.Tx.
func (t procedureTx) PostponedUntil() (untilMS uint64, off bool) {
	if !t.s.alone {
		return 0, false
	}
	return t.s.m.postponedUntil(t.s.id)
}

// Sent implements procedure.Tx.
func (t procedureTx) Sent(bytes int) {
	if !t.s.alone {
		return
	}
	m, id := t.s.m, uint64(t.s.id)
	if n := len(m.sent); n == 0 || m.sent[n-1].GetNamespaceId() != id {
		m.sent = append(m.sent, &internalv1.NamespaceSent{NamespaceId: id})
	}
	last := m.sent[len(m.sent)-1]
	last.Bytes = append(last.Bytes, uint64(bytes))
	m.sentCount++
}

// Full implements procedure.Tx.
func (t procedureTx) Full() bool { return t.s.ns.limits.Reached(&t.s.ns.state) }

// Actor implements procedure.Tx.
func (t procedureTx) Actor() string { return t.s.actor }

// Fits implements procedure.Tx.
func (t procedureTx) Fits(bytes uint64) bool {
	most := t.s.ns.limits.StoredBytesMax
	return most == 0 || t.s.ns.state.LiveBytes+bytes <= most
}

// Applied implements procedure.Tx.
func (t procedureTx) Applied(requestID string) bool {
	return t.s.m.requests.applied(digestOf(t.s.id, requestID))
}

// SetApplied implements procedure.Tx.
func (t procedureTx) SetApplied(requestID string) {
	t.applied = append(t.applied, digestOf(t.s.id, requestID))
}

// ClockMS implements procedure.Tx.
func (t procedureTx) ClockMS() uint64 { return t.s.ns.clock(t.s.m) }

// TimeMS implements procedure.Tx.
func (t procedureTx) TimeMS() uint64 { return t.s.m.Now() }

// Forget implements procedure.Tx.
func (t procedureTx) Forget() { t.s.forgets = true }
