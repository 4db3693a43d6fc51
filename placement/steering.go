package placement

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// Steering handles operators' placement requests, such as draining a node. It stores each request in the catalog records, so that
// the placement loop sees it no matter which node runs the loop. A request that cannot be carried out is rejected with a reason,
// and changes nothing.
type Steering struct {
	catalog *catalog.Catalog
	loads   *Loads
	now     func() time.Time
}

// NewSteering returns a Steering for the cluster in the catalog.
func NewSteering(cat *catalog.Catalog, loads *Loads, now func() time.Time) *Steering {
	return &Steering{cat, loads, now}
}

// refused converts the reason why a request is impossible to an error for the client. It returns nil if the reason is nil.
func refused(what string, why error) error {
	switch {
	case why == nil:
		return nil
	case errors.Is(why, plan.ErrNoShard):
		return namespaces.ErrShardNotFound
	}
	return &refusal.Error{
		Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition, Message: what + ": " + why.Error(), Advice: "nothing was changed",
	}
}

// View returns the planner's current view of the cluster. It also returns the details of the pause if placement is paused, and
// otherwise nil.
func (s *Steering) View(ctx context.Context) (plan.View, *internalv1.PlacementPause, error) {
	records, err := s.catalog.Records(ctx)
	if err != nil {
		return plan.View{}, nil, err
	}
	return s.viewOf(ctx, records), records.Directory.GetCluster().GetPause(), nil
}

func (s *Steering) viewOf(ctx context.Context, records *cluster.Records) plan.View {
	view := ViewOf(records, s.now())
	// A standalone node holds no liveness lease, but it must be alive, because it is running this code. It also has no peer port,
	// so no other node can join and one replica per shard is enough.
	if len(view.Nodes) == 1 && view.Nodes[0].Record.GetPeerAddress() == "" {
		view.Nodes[0].Alive, view.Replication = true, 1
	}
	addLoad(&view, s.loads.Known(ctx))
	return view
}

// Steps lists the most recent placement steps, newest first.
func (s *Steering) Steps(ctx context.Context) ([]*internalv1.PlacementStepRecord, error) {
	steps, _, err := s.catalog.Steps(ctx)
	return steps, err
}

// Pause stops automatic moves until Resume is called. Placement still marks nodes as dead or alive, and replaces leaders that can
// no longer lead.
func (s *Steering) Pause(ctx context.Context, reason string) error {
	return s.changeCluster(ctx, func(cluster *internalv1.ClusterRecord) string {
		cluster.Pause = &internalv1.PlacementPause{SinceMs: s.ms(), By: audit.ActorOf(ctx), Reason: reason}
		if reason == "" {
			return "paused"
		}
		return "paused: " + reason
	})
}

// Apply temporarily lifts a pause, so that placement takes all pending steps. Placement then pauses again.
func (s *Steering) Apply(ctx context.Context) error {
	paused := true
	err := s.changeCluster(ctx, func(cluster *internalv1.ClusterRecord) string {
		if paused = cluster.GetPause() != nil; !paused || cluster.GetPause().GetLifted() {
			return ""
		}
		cluster.GetPause().Lifted = true
		return "applied"
	})
	if err == nil && !paused {
		return refused("there is nothing to apply", errors.New("placement is not paused, so it applies its steps automatically"))
	}
	return err
}

// Resume ends a pause.
func (s *Steering) Resume(ctx context.Context) error {
	return s.changeCluster(ctx, func(cluster *internalv1.ClusterRecord) string {
		if cluster.GetPause() == nil {
			return ""
		}
		cluster.Pause = nil
		return "resumed"
	})
}

// PreferRegions sets the regions that should lead the shards, best first. An empty list clears the preference. The names are
// not case-sensitive.
func (s *Steering) PreferRegions(ctx context.Context, regions []string) error {
	regions = slices.Clone(regions)
	for i, region := range regions {
		regions[i] = strings.ToLower(region)
	}
	return s.catalog.ChangeRecords(ctx, func(records *cluster.Records, t *cluster.Change) (subject, detail string, err error) {
		cluster := proto.CloneOf(records.Directory.GetCluster())
		if slices.Equal(cluster.GetPreferredRegions(), regions) {
			return "", "", nil
		}
		if err := plan.MayPrefer(ViewOf(records, s.now()), regions); err != nil {
			return "", "", refused("cannot set the preferred regions", err)
		}
		cluster.PreferredRegions = regions
		t.PutCluster(cluster)
		if len(regions) == 0 {
			return "placement", "preferred regions cleared", nil
		}
		return "placement", "preferred regions set to " + strings.Join(regions, ", "), nil
	})
}

// changeCluster changes the cluster record by calling the edit function. That function returns the text for the audit log, or ""
// if there is nothing to change.
func (s *Steering) changeCluster(ctx context.Context, edit func(*internalv1.ClusterRecord) string) error {
	return s.catalog.ChangeRecords(ctx, func(records *cluster.Records, t *cluster.Change) (subject, detail string, err error) {
		cluster := proto.CloneOf(records.Directory.GetCluster())
		detail = edit(cluster)
		t.PutCluster(cluster)
		return "placement", detail, nil
	})
}

// Drain moves all replicas off a node, and keeps them off until Undrain is called. fewerZones allows the drain even if the
// replicas end up in fewer zones or regions.
func (s *Steering) Drain(ctx context.Context, name string, fewerZones bool) error {
	s.loads.Fresh(ctx) // refresh the load reports, because a disk may have filled up since the last ones
	return s.changeNode(ctx, name, func(id string, node *internalv1.NodeRecord, view plan.View) (string, error) {
		if node.GetDrain() != nil {
			return "", nil
		}
		if err := plan.MayDrain(view, id, fewerZones); err != nil {
			return "", refused(fmt.Sprintf("the node %q cannot be drained", node.GetName()), err)
		}
		node.Drain = &internalv1.NodeDrain{SinceMs: s.ms(), By: audit.ActorOf(ctx), Replicas: uint32(replicasOn(view, id))}
		return "drained", nil
	})
}

// Undrain allows a node to host replicas again.
func (s *Steering) Undrain(ctx context.Context, name string) error {
	return s.changeNode(ctx, name, func(_ string, node *internalv1.NodeRecord, _ plan.View) (string, error) {
		if node.GetDrain() == nil {
			return "", nil
		}
		node.Drain = nil
		return "undrained", nil
	})
}

func (s *Steering) changeNode(ctx context.Context, name string, edit func(id string, node *internalv1.NodeRecord, view plan.View) (string, error)) error {
	return s.catalog.ChangeRecords(ctx, func(records *cluster.Records, t *cluster.Change) (subject, detail string, err error) {
		id, node, err := records.FindNode(name)
		if err != nil {
			return "", "", err
		}
		detail, err = edit(id, node, s.viewOf(ctx, records))
		t.PutNode(id, node)
		return node.GetName(), detail, err
	})
}

func replicasOn(view plan.View, node string) int {
	n := 0
	for _, s := range view.Shards {
		for _, r := range s.Record.GetReplicas() {
			if r.GetNodeId() == node {
				n++
			}
		}
	}
	return n
}

// Move requests that a shard's replica move from one node to another. Balancing may move it again later.
func (s *Steering) Move(ctx context.Context, shard shards.ShardID, from, to string) error {
	s.loads.Fresh(ctx) // refresh the load reports, because a disk may have filled up since the last ones
	return s.changeShard(ctx, shard, []string{from, to}, func(placed *internalv1.PlacementRecord, view plan.View, nodes []named) (string, error) {
		if err := plan.MayMove(view, uint64(shard), nodes[0].id, nodes[1].id); err != nil {
			return "", refused(fmt.Sprintf("the replica of shard %d cannot be moved from %s to %s", shard, nodes[0].name, nodes[1].name), err)
		}
		placed.Move = &internalv1.ReplicaMove{
			FromNodeId: nodes[0].id, ToNodeId: nodes[1].id, SinceMs: s.ms(), By: audit.ActorOf(ctx),
			UntilMs: uint64(s.now().Add(plan.MoveTime).UnixMilli()),
		}
		return fmt.Sprintf("replica moved from %s to %s", nodes[0].name, nodes[1].name), nil
	})
}

// SetReplicas sets a shard's replica count. 0 selects the cluster's default.
func (s *Steering) SetReplicas(ctx context.Context, shard shards.ShardID, replicas int) error {
	return s.changeShard(ctx, shard, nil, func(placed *internalv1.PlacementRecord, view plan.View, _ []named) (string, error) {
		if replicas != 0 {
			if err := plan.MayHave(view, uint64(shard), replicas); err != nil {
				return "", refused(fmt.Sprintf("shard %d cannot have %d replicas", shard, replicas), err)
			}
		}
		placed.Replication = uint32(replicas)
		return fmt.Sprintf("replica count set to %d", replicas), nil
	})
}

// Lead assigns a shard's leadership to a node. Balancing may reassign it later.
func (s *Steering) Lead(ctx context.Context, shard shards.ShardID, node string) error {
	return s.changeShard(ctx, shard, []string{node}, func(placed *internalv1.PlacementRecord, view plan.View, nodes []named) (string, error) {
		if err := plan.MayLead(view, uint64(shard), nodes[0].id); err != nil {
			return "", refused(fmt.Sprintf("%s cannot lead shard %d", nodes[0].name, shard), err)
		}
		placed.LeaderNodeId = nodes[0].id
		return "leader set to " + nodes[0].name, nil
	})
}

// NoteSnapshot records in the audit log that a snapshot and log compaction were requested for a shard.
func (s *Steering) NoteSnapshot(ctx context.Context, shard shards.ShardID) error {
	return s.changeShard(ctx, shard, nil, func(*internalv1.PlacementRecord, plan.View, []named) (string, error) {
		return "snapshot and log compaction requested", nil
	})
}

// named is a node's ID and display name.
type named struct{ id, name string }

// changeShard changes a shard's placement record by calling the edit function. It first looks up the given node names or IDs, and
// passes the resulting nodes to that function.
func (s *Steering) changeShard(
	ctx context.Context, shard shards.ShardID, names []string, edit func(placed *internalv1.PlacementRecord, view plan.View, nodes []named) (string, error),
) error {
	return s.catalog.ChangeRecords(ctx, func(records *cluster.Records, t *cluster.Change) (subject, detail string, err error) {
		placed := proto.CloneOf(records.Directory.GetPlacements()[uint64(shard)])
		if placed == nil || placed.GetRemoved() {
			return "", "", namespaces.ErrShardNotFound
		}
		nodes := make([]named, len(names))
		for i, name := range names {
			id, node, err := records.FindNode(name)
			if err != nil {
				return "", "", fmt.Errorf("%s: %w", name, err)
			}
			nodes[i] = named{id, node.GetName()}
		}
		detail, err = edit(placed, s.viewOf(ctx, records), nodes)
		t.PutPlacement(shard, placed)
		return fmt.Sprintf("shard %d", shard), detail, err
	})
}

func (s *Steering) ms() uint64 { return uint64(s.now().UnixMilli()) }
