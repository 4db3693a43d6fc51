package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

// CommitQuarantine decides that a shard's replicas quarantine a namespace at an entry. All replicas in seen must hold the
// entry (Q3 in shards/host), except those in lost, which it marks for removal (Q4). It returns ErrConflict if the attempt was aborted,
// or a replica was added since. name is the namespace's name for the audit log.
func (c *Topology) CommitQuarantine(
	ctx context.Context, id shards.ShardID, seen *internalv1.PlacementRecord, failed *internalv1.FailedEntry, name string, lost []uint64,
) error {
	return c.ChangeRecords(ctx, func(records *Records, t *Change) (subject, detail string, err error) {
		placed := proto.CloneOf(records.Directory.GetPlacements()[uint64(id)])
		record := placed.GetQuarantine()
		if slices.ContainsFunc(record.GetEntries(), func(e *internalv1.FailedEntry) bool { return proto.Equal(e, failed) }) {
			return "", "", nil
		}
		if record.GetAttempts() != seen.GetQuarantine().GetAttempts() || placed.GetNextReplicaId() != seen.GetNextReplicaId() {
			return "", "", store.ErrConflict
		}
		placed.Quarantine = &internalv1.QuarantineRecord{Attempts: record.GetAttempts() + 1, Entries: append(record.GetEntries(), failed)}
		details := []string{fmt.Sprintf("quarantined namespace ID %d at entry %d (%s) of shard %d", failed.GetNamespaceId(), failed.GetIndex(), failed.GetOperation(), id)}
		for _, r := range placed.GetReplicas() {
			if slices.Contains(lost, r.GetReplicaId()) {
				r.State = internalv1.ReplicaState_REPLICA_STATE_REMOVING
				details = append(details, fmt.Sprintf("declared replica %d on %s lost", r.GetReplicaId(), records.Directory.GetNodes()[r.GetNodeId()].GetName()))
			}
		}
		t.PutPlacement(id, placed)
		return name, strings.Join(details, "; "), nil
	})
}

// AbortQuarantine aborts the attempt that began after the given number of attempts, unless it is already decided.
func (c *Topology) AbortQuarantine(ctx context.Context, id shards.ShardID, attempts uint64) error {
	return c.ChangeRecords(ctx, func(records *Records, t *Change) (subject, detail string, err error) {
		placed := proto.CloneOf(records.Directory.GetPlacements()[uint64(id)])
		if placed == nil || placed.GetQuarantine().GetAttempts() > attempts {
			return "", "", nil
		}
		placed.Quarantine = &internalv1.QuarantineRecord{Attempts: attempts + 1, Entries: placed.GetQuarantine().GetEntries()}
		t.PutPlacement(id, placed)
		return fmt.Sprintf("shard %d", id), "aborted an unfinished quarantine", nil
	})
}
