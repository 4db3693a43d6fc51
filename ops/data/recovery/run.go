package recovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

// Run prepares the node to start without the lost nodes. If the report has obstacles, it returns
// *ObstacleError and changes nothing. After any other error, the next recovery resumes this one.
func (r *Recovery) Run() error {
	if r.cfg.DryRun {
		return errors.New("a dry run cannot recover the node")
	}
	if r.scratch != nil && len(r.report.Obstacles) == 0 {
		if err := r.release(); err != nil {
			return err
		}
		if err := r.open(r.cfg.DataDir, true); err != nil {
			return err
		}
	}
	if len(r.report.Obstacles) > 0 {
		return &ObstacleError{r.report.Obstacles}
	}

	cluster := ""
	if r.cfg.After != nil {
		cluster = r.cfg.After.Recovered
	}
	cluster, err := r.dir.BeginRecovery(cluster)
	if err != nil {
		return err
	}

	if err := r.act(cluster); err != nil {
		return fmt.Errorf("the recovery is not finished; run the command again to resume it: %w", errors.Join(err, context.Cause(r.ctx)))
	}
	return nil
}

func (r *Recovery) act(cluster string) error {
	ctx, cancel := context.WithTimeout(r.ctx, actTimeout)
	defer cancel()
	if err := r.reopenNonVoting(ctx); err != nil {
		return err
	}

	r.standIn.Speak()
	if err := errors.Join(r.outlive(ctx), r.dropEmptied(ctx)); err != nil {
		return err
	}

	directory, err := r.settle(ctx, cluster)
	if err != nil {
		return err
	}
	if err := r.dir.SaveDirectory(directory); err != nil {
		return err
	}

	if err := r.dropSurplus(ctx); err != nil {
		return err
	}
	if err := r.skipLost(ctx); err != nil {
		return err
	}
	if err := r.stop(); err != nil {
		return err
	}

	r.report.Recovered = cluster
	for i := range r.report.Shards {
		r.report.Shards[i].NamespaceCopies = nil
	}
	if r.report.Directory, err = protojson.Marshal(directory); err != nil {
		return fmt.Errorf("encode the directory for the other nodes: %w", err)
	}
	if err := r.saveReport(); err != nil {
		return err
	}
	return r.dir.FinishRecovery(r.givenUp())
}

// reopenNonVoting restarts the Raft engine if any shard is to continue from a local non-voting replica, and opens those replicas
// outside the engine. Such a replica needs a new Raft log in order to become a voter, and its log cannot be replaced while the
// engine has it loaded.
func (r *Recovery) reopenNonVoting(ctx context.Context) error {
	if !slices.ContainsFunc(r.dir.ReplicaSpecs(), r.keepsNonVoting) {
		return nil
	}
	if err := r.stopHost(); err != nil {
		return err
	}
	if err := r.startHost(); err != nil {
		return err
	}
	_, err := r.copies(ctx)
	return err
}

// ReportFile is the file in the data directory where the recovery report is saved. The other surviving nodes
// need it for their own recovery.
const ReportFile = "recovered.json"

func (r *Recovery) saveReport() error {
	if r.cfg.After != nil {
		return nil // only the first recovered node saves a report, because the other nodes need only that one
	}
	text, err := json.MarshalIndent(r.report, "", "  ")
	if err == nil {
		err = datadir.WriteSecret(filepath.Join(r.dir.Path(), ReportFile), append(text, '\n'))
	}
	if err != nil {
		return fmt.Errorf("save the recovery report: %w", err)
	}
	return nil
}

// outlive makes each selected local replica the only member of its Raft group.
func (r *Recovery) outlive(ctx context.Context) error {
	var (
		changing sync.WaitGroup
		turns    = make(chan struct{}, atOnce)
		errs     = make([]error, len(r.report.Shards))
	)
	for i, s := range r.report.Shards {
		if s.Kept != r.report.NodeID || s.Empty {
			continue
		}
		changing.Go(func() {
			turns <- struct{}{}
			defer func() { <-turns }()
			errs[i] = r.outliveShard(ctx, shards.ShardID(s.Shard))
		})
	}
	changing.Wait()
	return errors.Join(errs...)
}

// dropEmptied deletes the damaged replicas of shards that restart empty, because the shard's new first replica
// may get the same ID.
func (r *Recovery) dropEmptied(ctx context.Context) error {
	for _, replica := range r.dir.Replicas() {
		s := r.report.shard(uint64(replica.Shard))
		status, _ := r.host.ShardStatus(replica.Shard)
		// Also drop an empty replica of a shard that the catalog does not know. This happens if the catalog entry that created
		// the shard was lost too.
		forgotten := s == nil && status.Applied == 0 && !r.host.HasLog(replica.Shard, replica.Replica)
		if forgotten || s != nil && (s.Damaged || r.isRebuilding(replica)) && s.Replica == 0 && s.Kept == r.report.NodeID {
			if err := r.host.DropReplica(ctx, replica.Shard, replica.Replica); err != nil {
				return err
			}
		}
	}
	return nil
}

// givenUp lists the local replicas that are no longer needed, because their shard continues from another replica or their state
// was lost when a damaged store was moved aside.
func (r *Recovery) givenUp() []datadir.Replica {
	return slices.DeleteFunc(r.dir.Replicas(), func(replica datadir.Replica) bool {
		s := r.report.shard(uint64(replica.Shard))
		return !r.isRebuilding(replica) && (s == nil || s.Kept == r.report.NodeID && s.KeptReplica == replica.Replica)
	})
}

// settle records the new cluster in the catalog, and returns the resulting cluster metadata. A recovery that follows another
// node's recovery takes the metadata from that node's report instead.
func (r *Recovery) settle(ctx context.Context, clusterID string) (*internalv1.Directory, error) {
	if r.cfg.After != nil {
		directory := &internalv1.Directory{}
		if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(r.cfg.After.Directory, directory); err != nil {
			return nil, fmt.Errorf("read the report of the first node: %w", err)
		}
		return directory, nil
	}

	cat, err := r.catalog(r.host)
	if err != nil {
		return nil, err
	}
	ctx = audit.WithAct(ctx, audit.Act{Actor: audit.ActorPlatform, Procedure: "recover"})
	if err := cat.ChangeRecords(ctx, func(records *cluster.Records, change *cluster.Change) (subject, detail string, err error) {
		return r.rewrite(records, change, clusterID)
	}); err != nil {
		return nil, fmt.Errorf("update the catalog: %w", err)
	}

	r.readNamespaceCopies() // the replicas have now applied their uncommitted entries too
	if err := r.checkMoves(ctx, r.host, false); err != nil {
		return nil, err
	}
	if err := r.planSkip(ctx, cat); err != nil {
		return nil, err
	}
	for _, id := range r.cfg.Empty {
		// When an interrupted recovery is resumed, the report omits a shard that was already reset to empty (see isUnborn).
		if s := r.report.shard(uint64(id)); s != nil && s.Empty || s == nil && r.report.Begun {
			if err := cat.BeginAnew(ctx, shards.ShardID(id)); err != nil {
				return nil, err
			}
		}
	}

	records, err := cat.Records(ctx)
	if err != nil {
		return nil, err
	}
	return records.Directory, nil
}

// replicasPassedOver is the number of replica IDs that a recovery skips in each shard. The local catalog may not have recorded
// the most recently assigned IDs, and a Raft group never accepts the same replica ID twice. A recovery also skips namespace IDs
// (see catalog.PassOver), because reusing one would expose another tenant's data.
const replicasPassedOver = 1000

// rewrite changes the catalog records to describe a cluster of only the surviving nodes. It returns the subject and detail of the
// audit log entry. Both are empty if an interrupted recovery has already made the change.
func (r *Recovery) rewrite(records *cluster.Records, change *cluster.Change, id string) (subject, detail string, err error) {
	before := records.Directory
	if before.GetCluster().GetClusterId() == id {
		return "", "", nil
	}

	clusterRecord := proto.CloneOf(before.GetCluster())
	clusterRecord.ClusterId = id
	cluster.PassOver(clusterRecord, time.Now())
	change.PutCluster(clusterRecord)

	self := proto.CloneOf(before.GetNodes()[r.report.NodeID])
	if self.GetState() == internalv1.NodeState_NODE_STATE_REMOVED { // the node was removed, but still had its replicas
		self.State, self.DeadSinceMs = internalv1.NodeState_NODE_STATE_ACTIVE, 0
		change.PutNode(r.report.NodeID, self)
	}

	var lost []string
	for _, other := range r.report.Others {
		if other.Left {
			continue
		}
		lost = append(lost, other.Name)
		record := proto.CloneOf(before.GetNodes()[other.NodeID])
		record.State, record.DeadSinceMs = internalv1.NodeState_NODE_STATE_REMOVED, uint64(time.Now().UnixMilli())
		change.PutNode(other.NodeID, record)
	}

	for _, s := range r.report.Shards {
		placed := proto.CloneOf(before.GetPlacements()[s.Shard])
		state := internalv1.ReplicaState_REPLICA_STATE_VOTER
		if s.Empty {
			state = internalv1.ReplicaState_REPLICA_STATE_FIRST // the node's placement agent will start this replica as a new group
		}
		placed.Replicas = []*internalv1.ReplicaRecord{{ReplicaId: s.KeptReplica, NodeId: s.Kept, State: state}}
		placed.NextReplicaId += replicasPassedOver
		placed.LeaderNodeId, placed.Move = "", nil
		change.PutPlacement(shards.ShardID(s.Shard), placed)
	}

	return r.report.Node, fmt.Sprintf("recovered cluster %s as %s from this node, without %s", before.GetCluster().GetClusterId(), id, strings.Join(lost, ", ")) + r.quarantineNote(), nil
}
