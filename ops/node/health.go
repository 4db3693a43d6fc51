package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/ops/clock"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/store"
)

// health reports readiness and status.
type health struct {
	*localNode
	clocks   *clockMonitor
	storage  *storage
	rollback *rollbackCheck

	// serving is set while all components and listeners are running. Probes must not use the host before that.
	serving atomic.Bool
	// filled is set once no shard is waiting for a replica on this node.
	filled atomic.Bool
}

func (h *health) start(context.Context) (func() error, error) {
	h.serving.Store(true)
	return func() error {
		h.serving.Store(false)
		return nil
	}, nil
}

// ready implements gateway.Health: a shard without a leader, a full disk, or a
// catalog that was never read makes the node less than ready.
func (h *health) ready() error {
	if !h.serving.Load() {
		return fmt.Errorf("the node is starting or stopping: %s", *h.life.doing.Load())
	}
	if problem := h.storage.storeProblem(); problem != "" {
		if h.storage.repair.blocked.Load() != nil {
			return gateway.DiskError(problem)
		}
		return errors.New(problem)
	}
	if err := h.settled(); err != nil {
		return err
	}
	if h.storage.host != nil && !h.filled.Load() {
		records := h.directory.Records()
		if shard, waits := awaitedBy(records, h.id()); waits {
			return fmt.Errorf("shard %d lacks a replica, and the node is ready once it has been copied: do not stop another node before", shard)
		}
		h.filled.Store(len(records.GetNodes()) >= h.cfg.BootstrapExpect) // shards get their replicas once there are enough nodes
	}
	if h.storage.host != nil && h.storage.host.ReadOnly() {
		return gateway.ErrReadOnly // last, as a probe may leave it out
	}
	return nil
}

// awaitedBy finds the first shard that has too few voters, and could have its next one on a node. A node that
// has lost its disk must not look ready until there is none: whoever waits for that goes on to the next node,
// and the shard would lose its quorum.
func awaitedBy(records *internalv1.Directory, node string) (first uint64, waits bool) {
	if !takesReplicas(records.GetNodes()[node]) {
		return 0, false
	}
	hosts := countHosts(records)
	for id, placed := range records.GetPlacements() {
		voters, here := uint32(0), false
		for _, r := range placed.GetReplicas() {
			if r.GetState() == internalv1.ReplicaState_REPLICA_STATE_VOTER && records.GetNodes()[r.GetNodeId()].GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
				voters, here = voters+1, here || r.GetNodeId() == node
			}
		}
		wanted := cmp.Or(placed.GetReplication(), records.GetCluster().GetReplication())
		if !placed.GetRemoved() && !here && voters < wanted && wanted <= hosts && (!waits || id < first) {
			first, waits = id, true
		}
	}
	return first, waits
}

func takesReplicas(n *internalv1.NodeRecord) bool {
	return n.GetHosts() && n.GetDrain() == nil && n.GetState() != internalv1.NodeState_NODE_STATE_REMOVED
}

// countHosts returns the number of nodes that take replicas.
func countHosts(records *internalv1.Directory) (hosts uint32) {
	for _, node := range records.GetNodes() {
		if takesReplicas(node) {
			hosts++
		}
	}
	return hosts
}

// settled reports whether the node knows its cluster, and its shards have leaders.
func (h *health) settled() error {
	if err := h.storage.damaged.err(); err != nil {
		return err
	}
	if h.directory.ClusterID() == "" {
		return errors.New("the catalog was not read yet")
	}
	if h.storage.host == nil {
		return nil
	}
	if err := h.storage.host.Stalled(); err != nil {
		return err
	}
	if h.rollback.isWaiting() {
		return errors.New("replicas wait for other nodes: see the log")
	}
	for id, placed := range h.directory.Records().GetPlacements() {
		for _, r := range placed.GetReplicas() {
			if r.GetNodeId() == h.id() && r.GetState() == internalv1.ReplicaState_REPLICA_STATE_FIRST {
				return fmt.Errorf("shard %d is being made", id)
			}
		}
	}
	for _, s := range h.storage.host.Replicas() {
		if s.Leader == 0 {
			return &shards.NotLeaderError{Shard: s.Shard}
		}
	}
	return nil
}

const (
	settleInterval = 10 * time.Millisecond
	// settleTold is how often an operator is told what a start waits for.
	settleTold = 10 * time.Second
)

// settle waits until the node is settled, and returns false if ctx ends before. In a
// cluster it may wait for others.
func (h *health) settle(ctx context.Context) bool {
	told := time.Now()
	for range clock.Every(ctx, settleInterval) {
		err := h.settled()
		if err == nil {
			return true
		}
		if time.Since(told) > settleTold {
			h.log.Warn("the node is not ready yet", "err", err)
			told = time.Now()
		}
	}
	return false
}

// Status is what /status tells of a node, and of the cluster as it knows it. It
// only grows.
type Status struct {
	NodeID        string                 `json:"node_id"`
	Name          string                 `json:"name"`
	ClusterID     string                 `json:"cluster_id"`
	UptimeSeconds float64                `json:"uptime_seconds"`
	ReadOnly      bool                   `json:"read_only"`
	FeatureLevel  uint32                 `json:"feature_level"`
	UpgradeHeld   bool                   `json:"upgrade_held"`
	Nodes         []Member               `json:"nodes,omitempty"`
	Placements    []PlacementStatus      `json:"placements,omitempty"`
	Shards        []shards.ReplicaStatus `json:"shards,omitempty"`
	Store         *store.Metrics         `json:"store,omitempty"`
}

// Member is a node of the cluster.
type Member struct {
	NodeID      string `json:"node_id"`
	Name        string `json:"name"`
	Zone        string `json:"zone,omitempty"`
	Hosts       bool   `json:"hosts"`
	State       string `json:"state"`
	Version     string `json:"version"`
	PeerAddress string `json:"peer_address,omitempty"`
	APIURL      string `json:"api_url"`
	// DeadSince is since when it gives no sign of life.
	DeadSince *time.Time `json:"dead_since,omitempty"`
	// ClockSkewSeconds is how far its clock is ahead of that of the node that
	// tells, once that one has asked it.
	ClockSkewSeconds *float64 `json:"clock_skew_seconds,omitempty"`
}

// PlacementStatus is where a shard's replicas are, as the catalog has it.
type PlacementStatus struct {
	Shard    shards.ShardID  `json:"shard"`
	Replicas []PlacedReplica `json:"replicas"`
}

// PlacedReplica is one replica of a shard: how far it is in its life is told in
// the words of internal.v1.ReplicaState.
type PlacedReplica struct {
	Replica  uint64 `json:"replica"`
	NodeID   string `json:"node_id"`
	NodeName string `json:"node_name"`
	// NodeRemoved tells that the node was removed from the cluster, and the replica
	// waits for another node to replace it.
	NodeRemoved bool   `json:"node_removed,omitempty"`
	State       string `json:"state"`
}

func (h *health) status() Status {
	s := Status{
		NodeID: h.id(), ClusterID: h.clusterID(), Name: h.cfg.Name,
		UptimeSeconds: time.Since(h.started).Seconds(), Nodes: h.nodes(), Placements: h.placements(),
		FeatureLevel: h.directory.Level(), UpgradeHeld: h.directory.Records().GetCluster().GetUpgradeHold() != nil,
	}
	if h.serving.Load() && h.storage.host != nil {
		metrics := h.storage.host.Store().Metrics()
		s.ReadOnly, s.Shards, s.Store = h.storage.host.ReadOnly(), h.storage.host.Replicas(), &metrics
	}
	return s
}

// nodes lists the nodes of the cluster by name, without those that were removed.
func (h *health) nodes() []Member {
	var list []Member
	for id, record := range h.directory.Nodes() {
		if record.GetState() == internalv1.NodeState_NODE_STATE_REMOVED {
			continue
		}
		s := Member{
			NodeID: id, Name: record.GetName(), Zone: record.GetZone(), Hosts: record.GetHosts(), State: strings.ToLower(strings.TrimPrefix(record.GetState().String(), "NODE_STATE_")),
			Version: record.GetVersion(), PeerAddress: record.GetPeerAddress(), APIURL: record.GetApiUrl(),
		}
		if ms := record.GetDeadSinceMs(); ms != 0 {
			since := time.UnixMilli(int64(ms))
			s.DeadSince, s.State = &since, "dead"
		}
		if skew, ok := h.clocks.skews.of(id); ok {
			seconds := skew.Seconds()
			s.ClockSkewSeconds = &seconds
		}
		list = append(list, s)
	}
	slices.SortFunc(list, func(a, b Member) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// placements lists the shards with their replicas.
func (h *health) placements() []PlacementStatus {
	var list []PlacementStatus
	for id, placed := range h.directory.Records().GetPlacements() {
		if placed.GetRemoved() {
			continue
		}
		p := PlacementStatus{Shard: shards.ShardID(id), Replicas: []PlacedReplica{}}
		for _, r := range placed.GetReplicas() {
			state := strings.ToLower(strings.TrimPrefix(r.GetState().String(), "REPLICA_STATE_"))
			host := h.directory.Node(r.GetNodeId())
			p.Replicas = append(p.Replicas, PlacedReplica{
				Replica: r.GetReplicaId(), NodeID: r.GetNodeId(), NodeName: host.GetName(),
				NodeRemoved: host.GetState() == internalv1.NodeState_NODE_STATE_REMOVED, State: state,
			})
		}
		list = append(list, p)
	}
	slices.SortFunc(list, func(a, b PlacementStatus) int { return cmp.Compare(a.Shard, b.Shard) })
	return list
}
