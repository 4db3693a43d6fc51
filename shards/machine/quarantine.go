package machine

import (
	"bytes"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// A quarantined namespace keeps its rows, but nothing runs in it: calls are rejected, and leases, timers and compaction
// wait. It can still be backed up and deleted.

// ErrQuarantined rejects a call to a quarantined namespace. The call may be a retry of a write that was applied before the
// quarantine. This error therefore does not prove that an earlier attempt with an unknown outcome has failed.
var ErrQuarantined = refusal.ByState(refusal.Error{
	Reason: flotillav1.Reason_REASON_NOT_LEADER, Code: codes.Unavailable,
	Message:  "the namespace is quarantined after an internal error",
	Advice:   "its data is intact; an operator must release it",
	Metadata: refusal.Metadata{"quarantined": "true"}, RetryAfter: time.Second,
})

// IsQuarantined reports whether an error is ErrQuarantined, from this node or another.
func IsQuarantined(err error) bool {
	described, ok := refusal.Of(err)
	return ok && described.Metadata["quarantined"] == "true"
}

// Quarantine quarantines the namespace in which a log entry has failed, and saves that namespace's commands from the entry. It
// must be called just before the entry is passed to Apply again. Quarantine does not go through the log, so the caller is
// responsible for keeping the replicas identical (R4): every replica that applies the entry must call it.
func (m *Machine) Quarantine(b Batch, failed *internalv1.FailedEntry, entry []byte) error {
	ns, err := m.namespaces.get(b, tenancy.NamespaceID(failed.GetNamespaceId()))
	if err != nil {
		return err
	}
	sealed := failed.GetOperation() == "MoveNamespace" || failed.GetOperation() == "DropNamespaceSlice" || m.quarantineOf(ns.id).GetSealed()
	m.shard.Quarantines = append(m.quarantinesExcept(ns.id), &internalv1.Quarantine{Entry: failed, Sealed: sealed})
	m.shard.Moved = true                       // makes Load check which namespaces have paused leases; see leaseClock
	ns.quarantined, ns.fellAsleep = true, true // setting fellAsleep ends the namespace's watches
	if ns.drop != nil {
		ns.drop.LeasesRest = true
	}
	m.alone(b, ns).pauseTTLs()
	m.namespaces.touch(ns)
	return errors.Join(saveEntry(b, ns.id, entry), m.restLeases(b, ns.id), m.unlistPurge(b, ns.id))
}

// Quarantines lists the quarantined namespaces. The machine never modifies a list that it has returned.
func (m *Machine) Quarantines() []*internalv1.Quarantine { return m.shard.GetQuarantines() }

// QuarantinedEntry returns the entry that Quarantine has saved, or nil.
func QuarantinedEntry(rows Rows, id tenancy.NamespaceID) ([]byte, error) {
	entry, _, err := rows.Row(TableQuarantined, shardRows, namespaceKey(id))
	return bytes.Clone(entry), err
}

// saveEntry stores a copy of a failed log entry that contains only one namespace's commands. The commands of other namespaces are
// left out, because the copy would keep their data even after their tenants are deleted.
func saveEntry(b Batch, id tenancy.NamespaceID, entry []byte) error {
	header, commands, err := DecodeHeader(entry)
	if err != nil {
		return err
	}
	saved := AppendHeader(nil, Header{TimeMS: header.TimeMS, ClockMS: header.ClockMS})
	for raw, err := range splitCommands(commands) {
		var c internalv1.Command
		if err := errors.Join(err, decodeCommand(raw, &c)); err != nil {
			return err
		}
		if owner := tenancy.NamespaceID(c.GetNamespaceId()); owner == id || owner == shardRows {
			saved = AppendCommand(saved, raw)
		}
	}
	return b.SetRow(TableQuarantined, shardRows, namespaceKey(id), saved)
}

// blockedByQuarantine reports whether a command must be rejected with ErrQuarantined.
func (m *Machine) blockedByQuarantine(c *internalv1.Command) bool {
	q := m.quarantineOf(tenancy.NamespaceID(c.GetNamespaceId()))
	switch {
	case q == nil:
		return false
	case q.GetEntry().GetIndex() == m.Applied():
		return true
	case c.GetReleaseNamespace() != nil:
		return false
	default:
		return q.GetSealed() || c.GetDropNamespaceSlice() == nil && !isBackupStep(c.GetMoveNamespace())
	}
}

// isBackupStep reports whether a move step is one of those that a backup uses. STAY and SETTLE also abort a move, so it returns
// true for that use too.
func isBackupStep(req *internalv1.MoveNamespace) bool {
	step := req.GetStep()
	return step == internalv1.MoveStep_MOVE_STEP_FOLLOW && req.GetWithoutLeases() ||
		step == internalv1.MoveStep_MOVE_STEP_STAY || step == internalv1.MoveStep_MOVE_STEP_SETTLE
}

// release ends a namespace's quarantine. It does not apply the saved entry, because the callers may already have received an
// error for their commands. The namespace's leases get their full TTL, so that their holders have time to reconnect.
func (m *Machine) release(b Batch, id tenancy.NamespaceID) error {
	if m.quarantineOf(id) == nil {
		return nil
	}
	ns, err := m.namespaces.get(b, id)
	if err != nil {
		return err
	}
	if err := m.endQuarantine(b, ns); err != nil {
		return err
	}
	if ns.state.PurgedRevision != ns.state.CompactRevision {
		if err := m.listPurge(b, id); err != nil {
			return err
		}
	}
	if !m.predatesCompleteSetBack() { // sweeps have skipped the namespace's schedules
		if err := m.startSweep(b); err != nil {
			return err
		}
	}
	if err := m.alone(b, ns).resumeTTLs(); err != nil {
		return err
	}
	if !ns.here() || ns.clockStopped() || ns.asleep {
		return nil
	}
	return m.renewLeases(b, ns)
}

func (m *Machine) endQuarantine(b Batch, ns *namespace) error {
	if m.quarantineOf(ns.id) == nil {
		return nil
	}
	m.shard.Quarantines, ns.quarantined = m.quarantinesExcept(ns.id), false
	m.namespaces.touch(ns)
	return errors.Join(b.DeleteRow(TableQuarantined, shardRows, namespaceKey(ns.id)), m.findTimers(b))
}

func (m *Machine) quarantineOf(id tenancy.NamespaceID) *internalv1.Quarantine {
	return findQuarantine(&m.shard, id)
}

func (m *Machine) quarantinesExcept(id tenancy.NamespaceID) []*internalv1.Quarantine {
	return slices.DeleteFunc(slices.Clone(m.Quarantines()), func(q *internalv1.Quarantine) bool { return q.GetEntry().GetNamespaceId() == uint64(id) })
}

func findQuarantine(shard *internalv1.ShardState, id tenancy.NamespaceID) *internalv1.Quarantine {
	for _, q := range shard.GetQuarantines() {
		if q.GetEntry().GetNamespaceId() == uint64(id) {
			return q
		}
	}
	return nil
}
