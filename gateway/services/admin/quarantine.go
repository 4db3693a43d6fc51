package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

const (
	// restartTimeout limits a request for which a replica may have to flush its store and restart.
	restartTimeout = 15 * time.Second
	// quarantinesMax limits the quarantines in a shard's lifetime, because its placement record keeps them all.
	quarantinesMax = 256

	seeHalts   = "see `flotilla shard halts`"
	installFix = "install a fixed binary"
)

// QuarantineNamespace implements QuarantineService. It coordinates the two-phase commit that shards/host/quarantine.go
// describes. If it is interrupted, the nodes finish or abort the attempt.
func (h *quarantineHandler) QuarantineNamespace(ctx context.Context, req *adminv1.QuarantineNamespaceRequest) (*adminv1.QuarantineNamespaceResponse, error) {
	if shards.ShardID(req.GetShard()) == shards.SystemShard {
		return nil, haltError("the system shard cannot be quarantined", installFix)
	}
	placed, err := h.placement(ctx, req.GetShard())
	if err != nil {
		return nil, err
	}
	done, decided := &adminv1.QuarantineNamespaceResponse{}, placed.GetQuarantine().GetEntries()
	reports := h.survey(ctx, req.GetShard(), placed, &internalv1.HaltRequest{})
	isAsked := func(e *internalv1.FailedEntry) bool {
		return e != nil && e.GetIndex() == req.GetIndex() && e.GetNamespaceId() == req.GetNamespaceId()
	}
	var failed *internalv1.FailedEntry
	for _, r := range reports {
		if isAsked(r.GetHaltedAt()) {
			failed = r.GetHaltedAt()
		}
	}
	switch {
	case slices.ContainsFunc(decided, func(e *internalv1.FailedEntry) bool { return isAsked(e) && (failed == nil || proto.Equal(e, failed)) }):
		return done, nil
	case failed == nil:
		return nil, haltError("no replica is halted at this entry and namespace", seeHalts)
	case failed.GetHash() == 0:
		return nil, haltError("the entry did not fail within a namespace, or this version cannot read it", installFix)
	case len(decided) >= quarantinesMax:
		return nil, haltError(fmt.Sprintf("the shard has reached its limit of %d quarantines", quarantinesMax), installFix)
	}
	reports, lost, err := withoutLost(reports, req.GetLostNodes())
	if err != nil {
		return nil, err
	}
	if err := checkReplicas(reports, failed, nil); err != nil || req.GetDryRun() {
		return done, err
	}
	return done, h.attempt(ctx, req.GetShard(), placed, failed, lost)
}

func (h *quarantineHandler) attempt(ctx context.Context, shard uint64, placed *internalv1.PlacementRecord, failed *internalv1.FailedEntry, lost []uint64) error {
	hold := &internalv1.QuarantineRecord{Attempts: placed.GetQuarantine().GetAttempts(), Entries: placed.GetQuarantine().GetEntries(), Held: failed, HeldWithout: lost}
	remaining := proto.CloneOf(placed)
	remaining.Replicas = slices.DeleteFunc(remaining.Replicas, func(r *internalv1.ReplicaRecord) bool { return slices.Contains(lost, r.GetReplicaId()) })
	err := checkReplicas(h.survey(ctx, shard, remaining, &internalv1.HaltRequest{Record: hold}), failed, hold)
	if err == nil {
		err = h.catalog.CommitQuarantine(ctx, shards.ShardID(shard), placed, failed, h.nameOf(ctx, failed.GetNamespaceId()), lost)
	}
	if err != nil {
		_ = h.catalog.AbortQuarantine(ctx, shards.ShardID(shard), hold.GetAttempts()) // otherwise the holds time out
	}
	return err
}

// withoutLost separates the missing replicas on the given nodes from the others, which must include a majority of the voters.
// A name can match both a lost node and the new node that has replaced it.
func withoutLost(reports []replicaReport, nodes []string) (remaining []replicaReport, lost []uint64, err error) {
	for _, node := range nodes {
		if !slices.ContainsFunc(reports, func(r replicaReport) bool { return r.isMissingOn(node) }) {
			return nil, nil, haltError(fmt.Sprintf("node %.64q has no replica of the shard, or its replica still responds", node), seeHalts)
		}
	}
	margin := 0
	for _, r := range reports {
		if !slices.ContainsFunc(nodes, r.isMissingOn) {
			if remaining = append(remaining, r); r.voter {
				margin++
			}
			continue
		}
		lost = append(lost, r.replica.GetReplicaId())
		// The record does not show whether a promotion or removal has taken effect.
		if state := r.replica.GetState(); r.voter || state == internalv1.ReplicaState_REPLICA_STATE_PROMOTING || state == internalv1.ReplicaState_REPLICA_STATE_REMOVING {
			margin--
		}
	}
	if len(lost) > 0 && margin <= 0 {
		return nil, nil, haltError("the remaining voters are not a majority of the shard", "use `flotilla recover --quarantine`")
	}
	return remaining, lost, nil
}

// isMissing reports whether the replica's state is unknown.
func (r replicaReport) isMissing() bool { return r.err != nil || r.GetAbsent() && r.voter }

func (r replicaReport) isMissingOn(node string) bool {
	return r.isMissing() && (r.node == node || r.replica.GetNodeId() == node)
}

// checkReplicas returns an error if a replica may have applied an entry. Unless hold is nil, each must have stored that hold.
func checkReplicas(reports []replicaReport, failed *internalv1.FailedEntry, hold *internalv1.QuarantineRecord) error {
	for _, r := range reports {
		replica := "the replica on " + r.node
		switch {
		case r.isMissing():
			return haltError(replica+" did not respond, and may have acknowledged the entry",
				"start the node and try again, "+installFix+", or add `--lost "+r.node+"` if its data is permanently lost")
		case r.GetAppliedIndex() >= failed.GetIndex():
			return haltError(replica+" has applied the entry, and may have acknowledged it", "restart the halted nodes with the binary of that node")
		case r.GetHaltedAt() != nil && !proto.Equal(r.GetHaltedAt(), failed):
			return haltError(replica+" is halted at another entry or operation", seeHalts)
		case hold != nil && (r.GetRecord().GetAttempts() != hold.GetAttempts() || !proto.Equal(r.GetRecord().GetHeld(), failed) ||
			!slices.Equal(r.GetRecord().GetHeldWithout(), hold.GetHeldWithout())):
			return haltError(replica+" is part of another quarantine attempt", "try again")
		case len(hold.GetHeldWithout()) > 0 && r.voter && r.GetHaltedAt() == nil: // the hold has halted every replica that has the entry
			return haltError(replica+" has not received the entry, but all remaining voters must be halted at it", installFix+", or use `flotilla recover --quarantine`")
		}
	}
	return nil
}

// ReleaseNamespace implements QuarantineService.
func (h *quarantineHandler) ReleaseNamespace(ctx context.Context, req *adminv1.ReleaseNamespaceRequest) (*adminv1.ReleaseNamespaceResponse, error) {
	if req.GetNamespaceId() == 0 {
		return nil, &mvcc.InvalidError{Field: "namespace_id", Message: "must be set"}
	}
	if _, err := h.placement(ctx, req.GetShard()); err != nil {
		return nil, err
	}
	name := h.nameOf(ctx, req.GetNamespaceId())
	return &adminv1.ReleaseNamespaceResponse{}, h.catalog.ReleaseNamespace(ctx, shards.ShardID(req.GetShard()), tenancy.NamespaceID(req.GetNamespaceId()), name)
}

func haltError(what, advice string) error {
	return &refusal.Error{Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition, Message: what, Advice: advice}
}
