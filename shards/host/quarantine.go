package host

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/pacing"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/raft/replica"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/tenancy"
)

// quarantine implements the replica's side of quarantining a namespace, which lets a halted shard resume by skipping that
// namespace's commands. A halted shard cannot agree on that through its own log, so the admin API runs a two-phase commit
// (decision 0018). In the first phase, each replica "holds" the failed entry, which means that it promises not to apply it.
// In the second phase, the catalog commits or aborts the quarantine attempt.
//
//	Q1: a replica holds an entry only if it has failed to apply it, or has never received it.
//	Q2: a hold is durable, and applies even after an upgrade. It ends only when the catalog commits or aborts that attempt.
//	Q3: the catalog commits an attempt only if every replica holds the entry. A replica that is added afterwards
//	    receives the decision before it starts.
//	Q4: an attempt can declare a minority of replicas lost, and Q3 then excludes them. They may have applied the entry, so a
//	    replica drops their messages and snapshots from its hold on. After a commit, it does so for the rest of its life.
type quarantine struct {
	*environment
	supervisor *supervisor
}

// serveHaltRequest responds to a query batch that contains an internal.v1.HaltRequest. It reports the batch as not handled if
// it asks for something else.
func (q *quarantine) serveHaltRequest(ctx context.Context, id shards.ShardID, b *shards.QueryBatch) (handled bool, err error) {
	if len(b.Queries) != 1 || b.Tenant != tenancy.SystemTenant {
		return false, nil
	}
	req, ok := b.Queries[0].Request.(*internalv1.HaltRequest)
	if !ok {
		return false, nil
	}
	if req.GetRecord() != nil {
		if err := q.followRecord(ctx, id, req.GetReplicaId(), req.GetRecord()); err != nil {
			return true, err
		}
	}
	response, err := q.describeHalt(id, req)
	b.Answer(0, response, err)
	return true, nil
}

// SyncQuarantine merges the catalog's quarantine record into the record of a running replica. The catalog's record may be stale
// or nil. SyncQuarantine returns the replica's merged record.
func (q *quarantine) SyncQuarantine(ctx context.Context, id shards.ShardID, decided *internalv1.QuarantineRecord) (*internalv1.QuarantineRecord, error) {
	s, err := q.shard(id)
	if err != nil {
		return nil, err
	}
	record, changed := mergeRecords(s.replica.QuarantineRecord(), decided)
	if changed {
		err = q.followRecord(ctx, id, s.replicaID, decided)
	}
	return record, err
}

// QuarantineAlone quarantines the namespace whose entry halted the local replica, so that the replica resumes. It does not
// consult the other replicas, so call it only if they are permanently lost.
func (q *quarantine) QuarantineAlone(ctx context.Context, id shards.ShardID) error {
	s, err := q.shard(id)
	if err != nil {
		return err
	}
	failed, record := s.haltedAt(), s.replica.QuarantineRecord()
	if failed.GetHash() == 0 || hasEntry(record, failed) {
		return s.failureError()
	}
	return q.followRecord(ctx, id, s.replicaID, &internalv1.QuarantineRecord{Attempts: record.GetAttempts() + 1, Entries: []*internalv1.FailedEntry{failed}})
}

// findReplica returns the running replica with the given ID. It returns nil and no error if that replica has never run on this
// node, and an error if the replica has run here before or another replica of the shard is running.
func (q *quarantine) findReplica(id shards.ShardID, replicaID uint64) (*shard, error) {
	s, err := q.shard(id)
	switch {
	case err == nil && s.replicaID == replicaID:
		return s, nil
	case q.HasReplica(id) || q.supervisor.markers.HasReplica(id, replicaID) || q.engine.HasLog(id, replicaID):
		return nil, notFound(id)
	default:
		return nil, nil
	}
}

func (q *quarantine) describeHalt(id shards.ShardID, req *internalv1.HaltRequest) (*internalv1.HaltResponse, error) {
	s, err := q.findReplica(id, req.GetReplicaId())
	if err != nil {
		return nil, err
	}
	if s == nil {
		record, err := q.Store().Shard(uint64(id)).QuarantineRecord()
		return &internalv1.HaltResponse{Absent: true, Record: record}, err
	}
	response := &internalv1.HaltResponse{
		AppliedIndex: s.replica.AppliedIndex(), HasLeader: s.leader.id.Load() != 0, HaltedAt: s.haltedAt(),
		Record: s.replica.QuarantineRecord(), Quarantines: s.replica.Quarantines(),
	}
	if req.GetEntryOf() != 0 {
		err = s.readNow(func(v *View) (err error) {
			response.Entry, err = machine.QuarantinedEntry(v.rows, tenancy.NamespaceID(req.GetEntryOf()))
			return err
		})
	}
	return response, err
}

func (s *shard) haltedAt() *internalv1.FailedEntry {
	e := s.failedEntry()
	if e == nil {
		return nil
	}
	return &internalv1.FailedEntry{Index: e.Index, Hash: e.Hash, NamespaceId: uint64(e.Namespace), Operation: e.Operation}
}

// followRecord stores the catalog's decisions from the given quarantine record. If the record also asks the replica to hold an
// entry, followRecord then tries to do so.
func (q *quarantine) followRecord(ctx context.Context, id shards.ShardID, replicaID uint64, asked *internalv1.QuarantineRecord) error {
	q.supervisor.changing.Lock()
	defer q.supervisor.changing.Unlock()
	s, err := q.findReplica(id, replicaID)
	if err != nil {
		return err
	}
	rows := q.Store().Shard(uint64(id))
	stored, err := rows.QuarantineRecord()
	if err != nil {
		return err
	}

	record, changed := mergeRecords(stored, asked)
	if changed && s != nil {
		if s, err = q.supervisor.restartLocked(s, func() error { return rows.SetQuarantineRecord(record) }); err != nil {
			return err
		}
		q.log.Info("restarted a replica after an attempt to quarantine a namespace", "shard_id", uint64(id), "replica_id", replicaID)
	}

	if asked.GetHeld() == nil || record.GetHeld() != nil || hasEntry(record, asked.GetHeld()) {
		return nil
	}
	record.Attempts, record.Held, record.HeldWithout = asked.GetAttempts(), asked.GetHeld(), asked.GetHeldWithout()
	if s == nil {
		return rows.SetQuarantineRecord(record)
	}
	return q.hold(ctx, s, record)
}

// hold stores a quarantine record in which the replica promises not to apply an entry, if invariant Q1 allows that promise.
// The caller must have locked supervisor.changing.
//
// A replica can have the entry without knowing that it is committed. It may even have applied and acknowledged it before a crash.
// Such a replica must first try to apply the entry, and may hold it only if that fails.
func (q *quarantine) hold(ctx context.Context, s *shard, record *internalv1.QuarantineRecord) (err error) {
	held := record.GetHeld()
	undecided := func() bool { return s.state().MayApply() && s.replica.AppliedIndex() < held.GetIndex() }
	if undecided() {
		received := false
		if s, err = q.supervisor.restartLocked(s, func() (err error) {
			matches := func(command []byte) bool { return replica.IsEntry(held, held.GetIndex(), command) }
			if received, err = q.engine.MarkCommitted(s.id, s.replicaID, held.GetIndex(), matches); err != nil || received {
				return err
			}
			return s.replica.SetQuarantineRecord(record)
		}); err != nil || !received {
			return err
		}
	}

	for ; undecided(); pacing.Sleep(ctx, q.cfg.RTT) {
		if ctx.Err() != nil {
			return fmt.Errorf("wait for shard %d to reach entry %d: %w", s.id, held.GetIndex(), context.Cause(ctx))
		}
	}
	if !proto.Equal(s.haltedAt(), held) {
		return nil
	}
	return s.replica.SetQuarantineRecord(record)
}

// isLost reports whether a local replica must ignore another replica (Q4). A recovery has no peers, and sends messages on behalf
// of all other replicas.
func (e *environment) isLost(s *shard, other uint64) bool {
	record := s.replica.QuarantineRecord()
	return e.cfg.Ask != nil && (slices.Contains(record.GetLostReplicas(), other) || slices.Contains(record.GetHeldWithout(), other))
}

// forgetLost prepares a stored record for a new replica. A group removes its lost replicas before it adds any, and a shard that
// is created again reuses their IDs.
func forgetLost(rows *store.Shard) error {
	record, err := rows.QuarantineRecord()
	if err != nil || len(record.GetLostReplicas())+len(record.GetHeldWithout()) == 0 {
		return err
	}
	record.LostReplicas, record.HeldWithout = nil, nil
	return rows.SetQuarantineRecord(record)
}

// adoptQuarantine stores the catalog's decisions for a replica that is about to start.
func adoptQuarantine(rows *store.Shard, decided *internalv1.QuarantineRecord) error {
	if decided == nil {
		return nil
	}
	stored, err := rows.QuarantineRecord()
	if record, changed := mergeRecords(stored, decided); err == nil && changed {
		return rows.SetQuarantineRecord(record)
	}
	return err
}

// mergeRecords adds the catalog's decisions to a replica's record. It never removes an entry, so it is safe to pass an outdated
// record from the catalog.
func mergeRecords(local, decided *internalv1.QuarantineRecord) (merged *internalv1.QuarantineRecord, changed bool) {
	merged = &internalv1.QuarantineRecord{
		Attempts: local.GetAttempts(), Entries: slices.Clip(local.GetEntries()),
		Held: local.GetHeld(), HeldWithout: local.GetHeldWithout(), LostReplicas: local.GetLostReplicas(),
	}
	if local.GetHeld() != nil && decided.GetAttempts() > local.GetAttempts() {
		merged.Held, merged.HeldWithout, changed = nil, nil, true
		if hasEntry(decided, local.GetHeld()) {
			merged.LostReplicas = slices.Concat(local.GetLostReplicas(), local.GetHeldWithout())
		}
	}
	for _, failed := range decided.GetEntries() {
		if !hasEntry(merged, failed) {
			merged.Entries, changed = append(merged.Entries, failed), true
		}
	}
	return merged, changed
}

func hasEntry(record *internalv1.QuarantineRecord, failed *internalv1.FailedEntry) bool {
	return slices.ContainsFunc(record.GetEntries(), func(e *internalv1.FailedEntry) bool {
		return e.GetIndex() == failed.GetIndex() && proto.Equal(e, failed)
	})
}
