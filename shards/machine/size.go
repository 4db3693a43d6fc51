package machine

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// A tenant's totals span shards, so the machine cannot check them. It reports the size of each namespace instead. The leader adds
// them up outside the log, and marks the commands of a tenant that has reached a total, so that all replicas decide alike (R4).

// sizeStepBytes is the change in bytes from which a namespace's size is reported again.
const sizeStepBytes = 4 << 10

// Size is a namespace's contribution to its tenant's totals. It is empty if the shard does not serve the namespace.
type Size struct {
	Namespace tenancy.NamespaceID
	// Tenant is 0 if it is unknown.
	Tenant TenantKey
	// StoredBytes includes the overhead of rows, and the rows that stored_bytes_max leaves out.
	StoredBytes, HistoryBytes, Leases uint64
	// KeyBytes is the length of the live keys, which deleting them would write again.
	KeyBytes uint64
	// WrittenBytes is what the namespace's commands have written since its previous Size. Only Machine.Sizes sets it.
	WrittenBytes uint64
	// Uncounted is set if the namespace has history that it has not started to count.
	Uncounted bool
	// Purging is set while compacted history is waiting to be purged.
	Purging bool
}

// SizeOf returns the size in a namespace's record.
func SizeOf(id tenancy.NamespaceID, rec *internalv1.NamespaceState) Size {
	if rec.GetDrop() != nil || isElsewhere(rec.GetMove()) {
		return Size{Namespace: id}
	}
	return Size{
		Namespace: id, Tenant: TenantKey(rec.GetTenant()), HistoryBytes: rec.GetHistoryBytes(), Leases: rec.GetLeases(),
		StoredBytes: rec.GetLiveBytes() + rec.GetKeys()*2*mvcc.RowOverheadBytes + rec.GetExemptBytes(),
		KeyBytes:    rec.GetKeyBytes(),
		Uncounted:   !rec.GetCountsHistory() && rec.GetRevision() > max(rec.GetPurgedRevision(), uint64(NewState(id).Revision)),
		Purging:     rec.GetPurgedRevision() != rec.GetCompactRevision(),
	}
}

// ReadSize returns a namespace's size.
func ReadSize(rows Rows, id tenancy.NamespaceID) (Size, error) {
	var rec internalv1.NamespaceState
	err := readState(rows, id, &rec)
	return SizeOf(id, &rec), err
}

// differsFrom reports whether a change is worth reporting.
func (s Size) differsFrom(old Size) bool {
	s.StoredBytes, s.HistoryBytes = s.StoredBytes/sizeStepBytes, s.HistoryBytes/sizeStepBytes
	old.StoredBytes, old.HistoryBytes = old.StoredBytes/sizeStepBytes, old.HistoryBytes/sizeStepBytes
	s.KeyBytes, old.KeyBytes = s.KeyBytes/sizeStepBytes, old.KeyBytes/sizeStepBytes
	return s != old
}

// Sizes returns the sizes that the last finished batch has changed. The slice is valid until the next call of Finish.
func (m *Machine) Sizes() []Size { return m.namespaces.sizes }

// countHistory makes a namespace count its history, unless it already does. The history up to the given revision is counted by
// later PurgeSlice commands. A new namespace has none, and its first write has replaced nothing.
func (m *Machine) countHistory(b Batch, ns *namespace, upTo mvcc.Revision) error {
	if ns.state.History.Enabled || m.predatesTotals() {
		return nil
	}
	m.namespaces.touch(ns)
	if upTo == NewState(ns.id).Revision {
		ns.state.History.Enabled = true
		return nil
	}
	ns.state.StartCounting()
	return m.listPurge(b, ns.id)
}

// countExempt adds to the size of the rows that stored_bytes_max leaves out. Rows from before feature level 13 were never added.
func (m *Machine) countExempt(ns *namespace, bytes int) {
	if bytes != 0 && !m.predatesTotals() {
		ns.exemptBytes = uint64(max(int64(ns.exemptBytes)+int64(bytes), 0))
		m.namespaces.touch(ns)
	}
}

// writtenBytes returns what the current command has written so far, including the response that is stored for retries.
func (m *Machine) writtenBytes() int { return m.meter.WrittenBytes + m.keptBytes }

// reached returns the error for a limit that the leader has added to a command, or nil.
func reached(limit *internalv1.ReachedLimit) *tenancy.QuotaError {
	if limit == nil {
		return nil
	}
	return &tenancy.QuotaError{Limit: limit.GetLimit(), Value: limit.GetValue()}
}
