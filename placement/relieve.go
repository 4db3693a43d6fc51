package placement

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// lookupTimeout limits the lookup of one namespace, so that an unresponsive shard does not keep others from being relieved.
	lookupTimeout = time.Second
	// listPagesMax limits the catalog pages that one search for a shard's namespaces reads. lookupTimeout limits it too.
	listPagesMax = 10
	// adviceTimeout limits all lookups for an operator's request.
	adviceTimeout = 3 * time.Second
	// targetLagMax is how many log entries a replica may lag before its shard gets no more namespaces from hot shards.
	targetLagMax = 10_000
)

// relief is the mover's state for moving namespaces off hot shards.
type relief struct {
	// steering is nil if the mover has no load reports.
	steering *Steering
	policy   plan.Policy
	reliever plan.Reliever
	checked  time.Time // the time of the last check
	// after holds, for each shard, the position in the catalog at which the search for its namespaces continues.
	after map[uint64]string
}

// WithPolicy sets the policy that defines a hot shard, and returns m. Call it before Run.
func (m *Mover) WithPolicy(policy plan.Policy) *Mover {
	m.relief.policy = policy
	return m
}

// relieve checks for hot shards, if a check is due. plan/relief.go has the rules.
func (m *Mover) relieve(ctx context.Context) {
	r := &m.relief
	since := time.Since(r.checked)
	if r.steering == nil || since < plan.ReliefInterval {
		return
	}
	r.checked = time.Now()
	if since > 2*plan.ReliefInterval { // this node has just become the leader, so what it observed earlier is outdated
		r.reliever = plan.Reliever{}
		return
	}
	if err := withTimeout(ctx, m.checkHotShards); err != nil {
		r.reliever = plan.Reliever{}
		m.log.Debug("cannot check for hot shards", "err", err)
	}
}

// checkHotShards starts the moves that the planner proposes, and keeps new namespaces away from hot shards.
func (m *Mover) checkHotShards(ctx context.Context) error {
	s := m.relief.steering
	s.loads.noOlderThan(ctx, loadEvery)
	view, _, err := s.View(ctx)
	if err != nil {
		return err
	}
	candidates := make(map[uint64]namespaces.MoveCandidate)
	if m.relief.after == nil {
		m.relief.after = make(map[uint64]string)
	}
	t, err := s.tenancy(ctx, view, candidates, m.relief.after)
	if err != nil {
		return err
	}
	moves, hot := m.relief.reliever.Check(view, m.relief.policy, t)
	for _, move := range moves {
		if err := s.catalog.BeginRelief(ctx, candidates[move.Namespace], shards.ShardID(move.To), move.Reason); err != nil {
			m.log.Info("cannot move load off a hot shard", "shard_id", move.From, "namespace_id", move.Namespace, "err", err)
		}
	}
	for _, id := range hot {
		if err := s.catalog.MarkHot(ctx, shards.ShardID(id)); err != nil {
			m.log.Debug("cannot mark a shard as hot", "shard_id", id, "err", err)
		}
	}
	return nil
}

// HotShards describes the hot shards of a view, and what would relieve them. It reads the catalog only if there are any.
func (s *Steering) HotShards(ctx context.Context, view plan.View, policy plan.Policy) []string {
	threshold := policy.WithDefaults().HotShard
	if !slices.ContainsFunc(view.Shards, func(shard plan.Shard) bool { return shard.Load.Utilization() >= threshold }) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, adviceTimeout)
	defer cancel()
	t, err := s.tenancy(ctx, view, make(map[uint64]namespaces.MoveCandidate), make(map[uint64]string))
	if err != nil {
		return []string{fmt.Sprintf("cannot examine the hot shards: %v", err)}
	}
	return plan.HotShards(view, policy, t)
}

// tenancy reads what the planner needs to know about namespaces. The namespaces that the planner looks up are added to candidates.
// Listing a shard's namespaces advances that shard's position in after.
func (s *Steering) tenancy(
	ctx context.Context, view plan.View, candidates map[uint64]namespaces.MoveCandidate, after map[uint64]string,
) (plan.Tenancy, error) {
	states, err := s.catalog.ShardStates(ctx)
	if err != nil {
		return plan.Tenancy{}, err
	}
	moves, err := s.catalog.Moves(ctx)
	if err != nil {
		return plan.Tenancy{}, err
	}

	t := plan.Tenancy{Shards: make(map[uint64]plan.DataShard, len(states))}
	if view.Paused {
		t.Blocked = "namespaces do not move automatically while placement is paused"
	}
	moving := make(map[uint64]bool)
	for _, move := range moves {
		if from, to := move.Record.GetFromShardId(), move.Record.GetToShardId(); from != 0 && to != 0 { // not a backup or a restore
			moving[from], moving[to] = true, true
			t.Moves++
		}
	}
	healthy := healthyShards(view, s.loads.known(), s.loads.Silent())
	for _, state := range states {
		id := uint64(state.Shard)
		t.Shards[id] = plan.DataShard{Namespaces: state.Namespaces, Moving: moving[id], Degraded: state.Unavailable || !healthy[id]}
	}
	t.Namespace = func(id uint64) (plan.NamespaceInfo, bool) {
		ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
		defer cancel()
		c, err := s.catalog.MoveCandidate(ctx, tenancy.NamespaceID(id))
		candidates[id] = c
		return plan.NamespaceInfo{
			Name: string(c.Tenant) + "/" + c.Name, Shard: uint64(c.Route.Shard), Bytes: c.Bytes, Revisions: c.Revisions, Keys: c.Keys,
			MovedAt: c.MoveTime, Occupied: c.Occupied,
		}, err == nil
	}
	t.List = func(shard uint64, limit int) (ids []uint64) {
		ids, after[shard] = s.listNamespaces(ctx, shards.ShardID(shard), after[shard], limit)
		return ids
	}
	return t, nil
}

// listNamespaces returns up to limit namespaces of a shard, and the position for the next call. The catalog has no index by shard,
// so it scans from the position after, and wraps around at the end. If a read fails, it returns the namespaces found so far.
func (s *Steering) listNamespaces(ctx context.Context, shard shards.ShardID, after string, limit int) (ids []uint64, next string) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	fromStart := false
	for range listPagesMax {
		fromStart = fromStart || after == ""
		page, position, err := s.catalog.NamespacesOnShard(ctx, shard, after, limit-len(ids))
		if err != nil {
			break
		}
		for _, id := range page {
			if !slices.Contains(ids, uint64(id)) {
				ids = append(ids, uint64(id))
			}
		}
		if after = position; len(ids) == limit || after == "" && fromStart {
			break
		}
	}
	return ids, after
}

// healthyShards returns the shards that have a leader, and whose replicas have all reported and keep up. The reports tell an idle
// shard from one whose load is unknown.
func healthyShards(view plan.View, reports map[string]*internalv1.LoadResponse, silent map[string]bool) map[uint64]bool {
	replicas := make(map[uint64][]*internalv1.ReplicaLoad)
	for node, report := range reports {
		for _, r := range report.GetReplicas() {
			if !silent[node] {
				replicas[r.GetShard()] = append(replicas[r.GetShard()], r)
			}
		}
	}
	healthy := make(map[uint64]bool, len(view.Shards))
	for _, shard := range view.Shards {
		list := replicas[shard.ID]
		leader := slices.IndexFunc(list, (*internalv1.ReplicaLoad).GetLeads)
		healthy[shard.ID] = leader >= 0 && len(list) >= len(shard.Record.GetReplicas()) &&
			!slices.ContainsFunc(list, func(r *internalv1.ReplicaLoad) bool {
				return r.GetAppliedIndex()+targetLagMax < list[leader].GetAppliedIndex()
			})
	}
	return healthy
}
