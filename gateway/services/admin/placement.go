package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/internal/quorum"
	"github.com/flotillakv/flotilla/placement/plan"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// stepsAheadMax bounds the steps of one PlanPlacement.
	stepsAheadMax = 1000
	// namespacesAskedMax bounds the namespaces of one GetPlacement.
	namespacesAskedMax = 100
)

// A shardSet selects the shards in a response. Nil selects all.
type shardSet map[uint64]bool

func (s shardSet) has(shard uint64) bool { return s == nil || s[shard] }

// GetPlacement implements AdminService.
func (h *operatorHandler) GetPlacement(ctx context.Context, req *adminv1.GetPlacementRequest) (*adminv1.GetPlacementResponse, error) {
	only, byName, err := h.shardsAskedFor(ctx, req)
	if err != nil {
		return nil, err
	}
	given := h.loads.Fresh(ctx)
	view, pause, err := h.steering.View(ctx)
	if err != nil {
		return nil, err
	}
	response := newPlacementTeller(view, h.leader, given).answer(only)
	response.NamespaceShards = byName
	response.Regions, response.PreferredRegions = describeRegions(view, given), view.PreferredRegions
	response.Warnings = append(response.Warnings, regionWarnings(view, h.policy)...)
	response.Warnings = append(response.Warnings, proximityWarnings(view, response.GetRegions())...)
	response.Warnings = append(response.Warnings, h.steering.HotShards(ctx, view, h.policy)...)
	if h.warnings != nil {
		response.Warnings = append(response.Warnings, h.warnings()...)
	}
	silent := h.loads.Silent()
	for _, n := range response.GetNodes() {
		n.Silent = silent[n.GetId()] && n.GetDeadSince() == nil
	}
	if pause != nil {
		response.Pause = &adminv1.PlacementPause{Since: timeOf(pause.GetSinceMs()), By: pause.GetBy(), Reason: pause.GetReason(), Lifted: pause.GetLifted()}
	}
	removals, err := h.catalog.Removals(ctx)
	if err != nil {
		return nil, err
	}
	for _, s := range response.GetShards() {
		for _, removal := range removals {
			if uint64(removal.Shard) == s.GetId() {
				r := removal.Record.GetRemoval()
				s.Removal = &adminv1.ShardRemoval{
					Since: timeOf(r.GetSinceMs()), By: r.GetBy(), Namespaces: r.GetNamespaces(), Left: removal.Record.GetNamespaces(),
				}
			}
		}
	}
	response.Waits = placementWaits(view, h.policy, only)
	response.Moves, err = h.namespaceMoves(ctx, only)
	return response, err
}

// shardsAskedFor returns the shards of the requested namespaces, as a set and by namespace.
func (h *operatorHandler) shardsAskedFor(ctx context.Context, req *adminv1.GetPlacementRequest) (shardSet, map[string]uint64, error) {
	names := req.GetNamespaces()
	switch {
	case req.GetTenant() == "" && req.GetNamespace() == "" && len(names) == 0:
		return nil, nil, nil
	case len(names) > namespacesAskedMax:
		return nil, nil, &mvcc.InvalidError{Field: "namespaces", Message: fmt.Sprintf("must contain at most %d names", namespacesAskedMax)}
	case len(names) > 0 && req.GetNamespace() != "":
		return nil, nil, &mvcc.InvalidError{Field: "namespaces", Message: "must be empty if namespace is set"}
	}
	tenant, err := tenantID(req.GetTenant())
	if err != nil {
		return nil, nil, err
	}
	if len(names) == 0 {
		route, err := h.catalog.Locate(ctx, tenant, cmp.Or(req.GetNamespace(), "default"))
		return shardSet{uint64(route.Shard): true}, nil, err
	}
	only, byName := shardSet{}, make(map[string]uint64, len(names))
	for _, name := range names {
		route, err := h.catalog.Locate(ctx, tenant, name)
		if errors.Is(err, tenancy.ErrNamespaceNotFound) {
			continue // it may have been deleted since the caller listed it
		}
		if err != nil {
			return nil, nil, err
		}
		only[uint64(route.Shard)], byName[name] = true, uint64(route.Shard)
	}
	return only, byName, nil
}

// placementWaits lists the shards' blocked changes.
func placementWaits(view plan.View, policy plan.Policy, only shardSet) []*adminv1.PlacementWait {
	var waits []*adminv1.PlacementWait
	for _, w := range plan.Waits(view, policy) {
		if only.has(w.Shard) {
			waits = append(waits, &adminv1.PlacementWait{Shard: w.Shard, NodeId: w.Node, Reason: w.Reason})
		}
	}
	return waits
}

// AddShards implements AdminService.
func (h *operatorHandler) AddShards(ctx context.Context, req *adminv1.AddShardsRequest) (*adminv1.AddShardsResponse, error) {
	if req.GetCount() == 0 {
		return nil, &mvcc.InvalidError{Field: "count", Message: "must be greater than 0"}
	}
	added, err := h.catalog.AddShards(ctx, int(min(req.GetCount(), math.MaxInt32)))
	response := &adminv1.AddShardsResponse{}
	for _, id := range added {
		response.Shards = append(response.Shards, uint64(id))
	}
	return response, err
}

// RemoveShard implements AdminService.
func (h *operatorHandler) RemoveShard(ctx context.Context, req *adminv1.RemoveShardRequest) (*adminv1.RemoveShardResponse, error) {
	return &adminv1.RemoveShardResponse{}, h.catalog.RemoveShard(ctx, shards.ShardID(req.GetShard()), false)
}

// KeepShard implements AdminService.
func (h *operatorHandler) KeepShard(ctx context.Context, req *adminv1.KeepShardRequest) (*adminv1.KeepShardResponse, error) {
	return &adminv1.KeepShardResponse{}, h.catalog.RemoveShard(ctx, shards.ShardID(req.GetShard()), true)
}

// namespaceMoves lists the namespaces moving to or from the shards.
func (h *operatorHandler) namespaceMoves(ctx context.Context, only shardSet) ([]*adminv1.NamespaceMove, error) {
	moves, err := h.catalog.Moves(ctx)
	var list []*adminv1.NamespaceMove
	for _, m := range moves {
		r := m.Record
		if !only.has(r.GetFromShardId()) && !only.has(r.GetToShardId()) {
			continue
		}
		list = append(list, &adminv1.NamespaceMove{
			Tenant: r.GetTenant(), Namespace: r.GetNamespace(), FromShard: r.GetFromShardId(), ToShard: r.GetToShardId(),
			State: strings.ToLower(strings.TrimPrefix(r.GetState().String(), "NAMESPACE_MOVE_STATE_")), Since: timeOf(r.GetSinceMs()),
			By: r.GetBy(), Reason: r.GetReason(), KeysDone: r.GetKeysDone(), Keys: r.GetKeys(), RowsDone: r.GetRowsDone(),
		})
	}
	return list, err
}

// MoveNamespace implements AdminService.
func (h *operatorHandler) MoveNamespace(ctx context.Context, req *adminv1.MoveNamespaceRequest) (*adminv1.MoveNamespaceResponse, error) {
	tenant, err := tenantID(req.GetTenant())
	if err != nil {
		return nil, err
	}
	return &adminv1.MoveNamespaceResponse{}, h.catalog.BeginMove(ctx, tenant, cmp.Or(req.GetNamespace(), "default"), shards.ShardID(req.GetShard()), "")
}

// CancelNamespaceMove implements AdminService.
func (h *operatorHandler) CancelNamespaceMove(ctx context.Context, req *adminv1.CancelNamespaceMoveRequest) (*adminv1.CancelNamespaceMoveResponse, error) {
	tenant, err := tenantID(req.GetTenant())
	if err != nil {
		return nil, err
	}
	return &adminv1.CancelNamespaceMoveResponse{}, h.catalog.CancelMove(ctx, tenant, cmp.Or(req.GetNamespace(), "default"))
}

// placementTeller describes a cluster for operators.
type placementTeller struct {
	view     plan.View
	leader   func(shards.ShardID) string
	load     *loadTeller
	nodes    map[string]*adminv1.PlacementNode
	warnings []string
}

func newPlacementTeller(view plan.View, leader func(shards.ShardID) string, given map[string]*internalv1.LoadResponse) *placementTeller {
	return &placementTeller{view: view, leader: leader, load: newLoadTeller(given), nodes: make(map[string]*adminv1.PlacementNode)}
}

// answer describes all nodes and the given shards.
func (t *placementTeller) answer(only shardSet) *adminv1.GetPlacementResponse {
	response := &adminv1.GetPlacementResponse{}
	for _, n := range t.view.Nodes {
		info := t.node(n)
		t.nodes[n.ID] = info
		if n.Record.GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
			response.Nodes = append(response.Nodes, info)
		}
	}
	slices.SortFunc(response.Nodes, func(a, b *adminv1.PlacementNode) int { return cmp.Compare(a.GetName(), b.GetName()) })
	for _, s := range t.view.Shards {
		if shard := t.shard(s); only.has(s.ID) {
			response.Shards = append(response.Shards, shard)
		}
	}
	for _, n := range response.GetNodes() {
		if n.GetDrain() != nil {
			n.Drain.Left = n.GetReplicas()
		}
		if n.GetState() == "dead" && n.GetReplicas() > 0 {
			t.warn("%s is dead, and %d of the replicas are on it", n.GetName(), n.GetReplicas())
		}
	}
	response.Warnings = t.warnings
	return response
}

func (t *placementTeller) warn(format string, args ...any) {
	t.warnings = append(t.warnings, fmt.Sprintf(format, args...))
}

func (t *placementTeller) node(n plan.Node) *adminv1.PlacementNode {
	record := n.Record
	info := &adminv1.PlacementNode{
		Id: n.ID, Name: cmp.Or(record.GetName(), n.ID), Region: record.GetRegion(), Zone: record.GetZone(), Hosts: record.GetHosts(),
		State: strings.ToLower(strings.TrimPrefix(record.GetState().String(), "NODE_STATE_")),
		Load:  t.load.node(n),
	}
	if damage := info.GetLoad().GetDamage(); damage != "" {
		t.warn("%s: %s", record.GetName(), damage)
	}
	if lacks := plan.Lacks(n); lacks != "" && record.GetHosts() {
		t.warn("%s: it accepts no new replicas, and its replicas move to other nodes", lacks)
	}
	if ms := record.GetDeadSinceMs(); ms != 0 {
		info.State, info.DeadSince = "dead", timeOf(ms)
	}
	if drain := record.GetDrain(); drain != nil {
		info.Drain = &adminv1.NodeDrain{Since: timeOf(drain.GetSinceMs()), By: drain.GetBy(), Replicas: drain.GetReplicas()}
	}
	return info
}

func (t *placementTeller) shard(s plan.Shard) *adminv1.PlacementShard {
	info := &adminv1.PlacementShard{Id: s.ID, Wanted: uint32(plan.Wanted(t.view, s)), LeaderNodeId: s.Record.GetLeaderNodeId(), Load: t.load.shard(s)}
	if t.leader != nil {
		info.LeaderNodeId = cmp.Or(t.leader(shards.ShardID(s.ID)), info.GetLeaderNodeId())
	}
	voters, living := 0, 0
	for _, r := range s.Record.GetReplicas() {
		replica := &adminv1.PlacementReplica{
			Id: r.GetReplicaId(), NodeId: r.GetNodeId(), State: strings.ToLower(strings.TrimPrefix(r.GetState().String(), "REPLICA_STATE_")),
			Load: t.load.replica(s.ID, r),
		}
		info.Replicas = append(info.Replicas, replica)
		n := t.nodes[r.GetNodeId()]
		if behind := replica.GetLoad().GetBehind(); behind > farBehind && r.GetState() == internalv1.ReplicaState_REPLICA_STATE_VOTER {
			t.warn("the replica of shard %d on %s is %d log entries behind", s.ID, n.GetName(), behind)
		}
		if n != nil {
			n.Replicas++
		}
		if r.GetState() == internalv1.ReplicaState_REPLICA_STATE_VOTER {
			voters++
			if n != nil && n.GetState() != "dead" {
				living++
			}
		}
	}
	if len(info.GetReplicas()) == 1 {
		info.LeaderNodeId = info.GetReplicas()[0].GetNodeId()
	}
	if n := t.nodes[info.GetLeaderNodeId()]; n != nil {
		n.Leads++
	}
	if voters > 0 && !quorum.Reached(living, voters) {
		t.warn("shard %d has no quorum: %d of its %d voters are alive", s.ID, living, voters)
	}
	if move := s.Record.GetMove(); move != nil {
		info.Move = &adminv1.ReplicaMove{
			FromNodeId: move.GetFromNodeId(), ToNodeId: move.GetToNodeId(), Since: timeOf(move.GetSinceMs()), Until: timeOf(move.GetUntilMs()), By: move.GetBy(),
		}
	}
	return info
}

func timeOf(ms uint64) *timestamppb.Timestamp { return timestamppb.New(time.UnixMilli(int64(ms))) }

// PlanPlacement implements AdminService.
func (h *operatorHandler) PlanPlacement(ctx context.Context, req *adminv1.PlanPlacementRequest) (*adminv1.PlanPlacementResponse, error) {
	view, _, err := h.steering.View(ctx)
	if err != nil {
		return nil, err
	}
	most := min(cmp.Or(int(req.GetLimit()), stepsAheadMax), stepsAheadMax)
	response := &adminv1.PlanPlacementResponse{Score: plan.ScoreOf(view).String()}
	view.Paused, view.Lifted = false, false // plan as if not paused
	steps, after := plan.LookAhead(view, h.policy, most+1)
	if response.More = len(steps) > most; !response.More {
		response.Waits = placementWaits(after, h.policy, nil)
	}
	for _, step := range steps[:min(len(steps), most)] {
		response.Steps = append(response.Steps, &adminv1.PlacementStep{
			Kind: string(step.Kind), Shard: step.Shard, NodeId: step.Node, Text: step.String(), Score: step.After.String(),
		})
	}
	return response, nil
}

// ListPlacementSteps implements AdminService.
func (h *operatorHandler) ListPlacementSteps(ctx context.Context, _ *adminv1.ListPlacementStepsRequest) (*adminv1.ListPlacementStepsResponse, error) {
	steps, err := h.steering.Steps(ctx)
	response := &adminv1.ListPlacementStepsResponse{}
	for _, step := range steps {
		response.Steps = append(response.Steps, &adminv1.PlacementStep{
			Kind: step.GetKind(), Shard: step.GetShard(), NodeId: step.GetNodeId(), Text: step.GetText(), Time: timeOf(step.GetTimeMs()),
		})
	}
	return response, err
}

// PausePlacement implements AdminService.
func (h *operatorHandler) PausePlacement(ctx context.Context, req *adminv1.PausePlacementRequest) (*adminv1.PausePlacementResponse, error) {
	if len(req.GetReason()) > descriptionBytesMax {
		return nil, &mvcc.InvalidError{Field: "reason", Message: fmt.Sprintf("must be at most %d bytes", descriptionBytesMax)}
	}
	return &adminv1.PausePlacementResponse{}, h.steering.Pause(ctx, req.GetReason())
}

// ResumePlacement implements AdminService.
func (h *operatorHandler) ResumePlacement(ctx context.Context, _ *adminv1.ResumePlacementRequest) (*adminv1.ResumePlacementResponse, error) {
	return &adminv1.ResumePlacementResponse{}, h.steering.Resume(ctx)
}

// ApplyPlacement implements AdminService.
func (h *operatorHandler) ApplyPlacement(ctx context.Context, _ *adminv1.ApplyPlacementRequest) (*adminv1.ApplyPlacementResponse, error) {
	return &adminv1.ApplyPlacementResponse{}, h.steering.Apply(ctx)
}

// DrainNode implements AdminService.
func (h *operatorHandler) DrainNode(ctx context.Context, req *adminv1.DrainNodeRequest) (*adminv1.DrainNodeResponse, error) {
	return &adminv1.DrainNodeResponse{}, h.steering.Drain(ctx, req.GetNode(), req.GetFewerZones())
}

// UndrainNode implements AdminService.
func (h *operatorHandler) UndrainNode(ctx context.Context, req *adminv1.UndrainNodeRequest) (*adminv1.UndrainNodeResponse, error) {
	return &adminv1.UndrainNodeResponse{}, h.steering.Undrain(ctx, req.GetNode())
}

// MoveReplica implements AdminService.
func (h *operatorHandler) MoveReplica(ctx context.Context, req *adminv1.MoveReplicaRequest) (*adminv1.MoveReplicaResponse, error) {
	return &adminv1.MoveReplicaResponse{}, h.steering.Move(ctx, shards.ShardID(req.GetShard()), req.GetFrom(), req.GetTo())
}

// SetShardReplicas implements AdminService.
func (h *operatorHandler) SetShardReplicas(ctx context.Context, req *adminv1.SetShardReplicasRequest) (*adminv1.SetShardReplicasResponse, error) {
	return &adminv1.SetShardReplicasResponse{}, h.steering.SetReplicas(ctx, shards.ShardID(req.GetShard()), int(req.GetReplicas()))
}

// TransferLeader implements AdminService.
func (h *operatorHandler) TransferLeader(ctx context.Context, req *adminv1.TransferLeaderRequest) (*adminv1.TransferLeaderResponse, error) {
	return &adminv1.TransferLeaderResponse{}, h.steering.Lead(ctx, shards.ShardID(req.GetShard()), req.GetNode())
}
