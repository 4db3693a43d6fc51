package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/data/repair"
	"github.com/flotillakv/flotilla/ops/data/rollback"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/store"
)

// health reports readiness and status.
type health struct {
	*localNode
	peers    *peerClient
	clocks   *clockMonitor
	storage  *storage
	rollback *rollback.Check
	routing  *routing

	// serving is set while all components and listeners are running. Probes must not use the host before that.
	serving atomic.Bool
	// filled is set once a check has found that all local shards have leaders, and that no shard is waiting for a replica here.
	filled atomic.Bool
	// haltedElsewhere has the IDs of the shards that haltMonitor has found halted.
	haltedElsewhere sync.Map
}

func (h *health) start(context.Context) (func() error, error) {
	h.serving.Store(true)
	return func() error {
		h.serving.Store(false)
		return nil
	}, nil
}

func (h *health) ready() error {
	if !h.serving.Load() {
		return fmt.Errorf("the node is starting or stopping: %s", *h.life.activity.Load())
	}
	if problem := h.storage.repair.StoreProblem(); problem != "" {
		if h.storage.repair.IsBlocked() {
			return gateway.DiskError(problem)
		}
		return errors.New(problem)
	}
	if err := h.settled(); err != nil {
		if _, leaderless := errors.AsType[*shards.NotLeaderError](err); (leaderless || errors.Is(err, errBeingCreated)) && h.filled.Load() {
			return &gateway.QuorumError{Cause: err, Otherwise: h.writable()}
		}
		return err
	}
	if h.storage.host != nil && !h.filled.Load() {
		records := h.directory.Records()
		awaited := repair.AwaitedShards(records, h.id())
		for _, shard := range awaited {
			if !h.isHaltedElsewhere(shards.ShardID(shard)) {
				return fmt.Errorf("shard %d lacks a replica, and the node will be ready once it has been copied: do not stop another node until then", shard)
			}
		}
		if len(awaited) > 0 { // they cannot add a replica until the fix is rolled out
			return &gateway.QuorumError{Cause: haltedError(shards.ShardID(awaited[0])), Otherwise: h.writable()}
		}
		h.filled.Store(len(records.GetNodes()) >= h.cfg.BootstrapExpect) // shards get their replicas once there are enough nodes
	}
	// Neither ends before a rollout has reached the other nodes, so the probe of the Helm chart must ignore them.
	if err := cmp.Or(h.halted(), h.checkServing()); err != nil {
		return &gateway.QuorumError{Cause: err, Otherwise: h.writable()}
	}
	return h.writable() // last, because a probe can exclude this check
}

// halted returns an error if a local replica is waiting for a fixed binary. That must not block the rollout of the fix.
func (h *health) halted() error {
	if h.storage.host == nil {
		return nil
	}
	for _, s := range h.storage.host.Replicas() {
		if h.isHalted(s) {
			return haltedError(s.Shard)
		}
	}
	return nil
}

func haltedError(shard shards.ShardID) error {
	return fmt.Errorf("shard %d is halted at an entry that cannot be applied: see `flotilla shard halts`", shard)
}

func (h *health) isHalted(s shards.ReplicaStatus) bool {
	return s.HaltedAt != nil || s.ShardHalted || s.Leader == 0 && h.isHaltedElsewhere(s.Shard)
}

func (h *health) isHaltedElsewhere(shard shards.ShardID) bool {
	_, ok := h.haltedElsewhere.Load(shard)
	return ok
}

func (h *health) writable() error {
	if h.storage.host != nil && h.storage.host.ReadOnly() {
		return gateway.ErrReadOnly
	}
	return nil
}

// errBeingCreated can last as long as the system shard has no quorum.
var errBeingCreated = errors.New("is being created")

// settled returns nil if the node knows its cluster and all its shards have leaders or are halted.
func (h *health) settled() error {
	if err := h.storage.repair.Damaged.Err(); err != nil {
		return err
	}
	if h.directory.ClusterID() == "" {
		return errors.New("the catalog has not been read yet")
	}
	if h.storage.host == nil {
		return nil
	}
	if err := h.storage.host.Stalled(); err != nil {
		return err
	}
	if h.rollback.IsWaiting() {
		return errors.New("replicas are waiting for other nodes: see the log")
	}
	for id, placed := range h.directory.Records().GetPlacements() {
		for _, r := range placed.GetReplicas() {
			if r.GetNodeId() == h.id() && r.GetState() == internalv1.ReplicaState_REPLICA_STATE_FIRST {
				return fmt.Errorf("shard %d %w", id, errBeingCreated)
			}
		}
	}
	for _, s := range h.storage.host.Replicas() {
		if s.Leader == 0 && !h.isHalted(s) {
			return &shards.NotLeaderError{Shard: s.Shard}
		}
	}
	if waiting, _ := h.storage.host.AwaitingSkip(); waiting {
		return errors.New("a data directory is a copy, and earlier fencing tokens may still have to be invalidated")
	}
	return nil
}

const (
	settleInterval = 10 * time.Millisecond
	// settleLogInterval is how often the node logs why it is not ready yet.
	settleLogInterval = 10 * time.Second
)

// settle waits until settled and checkLevelDue return nil, which may depend on other nodes. It returns false if ctx is done first.
func (h *health) settle(ctx context.Context) bool {
	logged := time.Now()
	for range pacing.Every(ctx, settleInterval) {
		err := cmp.Or(h.settled(), h.checkLevelDue())
		if err == nil {
			return true
		}
		if time.Since(logged) > settleLogInterval {
			h.log.Warn("the node is not ready yet", "err", err)
			logged = time.Now()
		}
	}
	return false
}

// Status is the response of /status: the node's state and its view of the cluster. Fields are never removed.
type Status struct {
	NodeID        string                 `json:"node_id"`
	Name          string                 `json:"name"`
	ClusterID     string                 `json:"cluster_id"`
	UptimeSeconds float64                `json:"uptime_seconds"`
	ReadOnly      bool                   `json:"read_only"`
	FeatureLevel  uint32                 `json:"feature_level"`
	UpgradeHeld   bool                   `json:"upgrade_held"`
	Nodes         []Member               `json:"nodes,omitempty"`
	BrokenLinks   []BrokenLink           `json:"broken_links,omitempty"`
	Placements    []PlacementStatus      `json:"placements,omitempty"`
	Shards        []shards.ReplicaStatus `json:"shards,omitempty"`
	Store         *store.Metrics         `json:"store,omitempty"`
	// Stale is set while the node cannot reach a quorum of the system shard. Nodes and Placements are then the last known state.
	Stale bool `json:"stale,omitempty"`
}

// Warning explains why the status may be outdated, or returns "" if it is current.
func (s *Status) Warning() string {
	if !s.Stale {
		return ""
	}
	return "this information may be stale, because " + s.Name + " has no contact with a quorum of the system shard: run 'flotilla status'"
}

// Member is a node of the cluster.
type Member struct {
	NodeID      string `json:"node_id"`
	Name        string `json:"name"`
	Region      string `json:"region,omitempty"`
	Zone        string `json:"zone,omitempty"`
	Hosts       bool   `json:"hosts"`
	State       string `json:"state"`
	Version     string `json:"version"`
	PeerAddress string `json:"peer_address,omitempty"`
	APIURL      string `json:"api_url"`
	// Unreachable is set if the reporting node's probes do not reach it. Unlike State, that does not depend on a quorum.
	Unreachable bool `json:"unreachable,omitempty"`
	// DeadSince is when the node's heartbeats stopped.
	DeadSince *time.Time `json:"dead_since,omitempty"`
	// ClockSkewSeconds is how far its clock is ahead of the reporting node's, or nil if that is not measured yet.
	ClockSkewSeconds *float64 `json:"clock_skew_seconds,omitempty"`
}

// PlacementStatus lists a shard's replicas according to the catalog.
type PlacementStatus struct {
	Shard    shards.ShardID  `json:"shard"`
	Replicas []PlacedReplica `json:"replicas"`
}

// PlacedReplica is one replica of a shard. State is the lowercase name of an internal.v1.ReplicaState.
type PlacedReplica struct {
	Replica  uint64 `json:"replica"`
	NodeID   string `json:"node_id"`
	NodeName string `json:"node_name"`
	// NodeRemoved is set if the node was removed from the cluster, and the replica has not been replaced yet.
	NodeRemoved bool   `json:"node_removed,omitempty"`
	State       string `json:"state"`
}

func (h *health) status() Status {
	s := Status{
		NodeID: h.id(), ClusterID: h.clusterID(), Name: h.cfg.Name,
		UptimeSeconds: time.Since(h.started).Seconds(), Nodes: h.nodes(), Placements: h.placements(), BrokenLinks: h.peers.brokenLinks(),
		FeatureLevel: h.directory.Level(), UpgradeHeld: h.directory.Records().GetCluster().GetUpgradeHold() != nil,
	}
	s.Stale = !h.serving.Load() || h.routing.catalog.Unreachable()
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
			NodeID: id, Name: record.GetName(), Region: record.GetRegion(), Zone: record.GetZone(), Hosts: record.GetHosts(),
			State:   strings.ToLower(strings.TrimPrefix(record.GetState().String(), "NODE_STATE_")),
			Version: record.GetVersion(), PeerAddress: record.GetPeerAddress(), APIURL: record.GetApiUrl(), Unreachable: !h.peers.links.Reachable(id),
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
