package rollback

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/scheduling/waitlock"
	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/placement"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
)

// Config connects a Check to its node.
type Config struct {
	// Dir and Host are first called by Start. Host returns nil on a gateway-only node.
	Dir  func() *datadir.Dir
	Host func() *host.Host

	Directory *cluster.Directory
	Log       *slog.Logger
	// BootID identifies this process.
	BootID string
	// DataDir is the configured path of Dir, for log messages.
	DataDir string
	// AcceptOlderCopy declares the directory a copy, and ends the wait for other nodes after a grace period. Standalone is set if the node has no peer port.
	AcceptOlderCopy, Standalone bool
	// HelloValidFor is how long a node counts as running after it has called this one.
	HelloValidFor time.Duration

	// KnownAddresses returns the peer addresses of all other nodes.
	KnownAddresses func() []string
	// PeerAddress returns the peer address of a node, or "".
	PeerAddress func(node string) string
	// Replaceable reports whether a replica's shard is known to have other voters.
	Replaceable func(shard shards.ShardID, replica uint64) bool
	// Damaged returns the replicas that have lost their Raft logs.
	Damaged func() []datadir.Replica
}

// A Check applies M1 to M6 to a node's replicas. The node calls Start, repeats Resolve until it succeeds, and then calls
// ResolveFromCatalog, RecordExcluded and RecordLoss before it registers. Finish ends the check. AwaitNewerLogs runs concurrently.
type Check struct {
	cfg Config
	// unresolved is set if some replicas had to wait for other nodes at startup.
	unresolved bool
	started    time.Time
	// asking is when Start first asked other nodes. forced is set once AcceptOlderCopy overrides the check.
	asking time.Time
	forced atomic.Bool
	// undecided is set from a start with a copy until RecordLoss has applied M5. floor is the highest floor that it has seen.
	undecided atomic.Bool
	floor     atomic.Uint64

	mu waitlock.Mutex
	// memory is the state of each local replica, as reported to other nodes.
	memory map[shards.ShardID]internalv1.Memory
	// kept has the shards whose replicas participate under M3, regardless of the catalog.
	kept map[shards.ShardID]bool
	// lost is set once this node has seen a shard continue from copies.
	lost bool
	// graceStart is when the grace period of M3 began.
	graceStart time.Time
	// excluded maps the nodes excluded by M4 to their synthetic boot IDs, until the catalog has them.
	excluded map[string]string
	// newer has the positions in other nodes' logs that the local replicas have not reached yet (M6).
	newer map[remoteLog]shards.LogPosition
	// lastHello is when each node last called this one.
	lastHello map[string]time.Time
}

const (
	// levelStarts is the first feature level at which nodes record their boot IDs in the data directory.
	levelStarts = 4
	// leftBehind is the prefix of the synthetic boot IDs of M4.
	leftBehind = "left-behind-"
	// startGracePeriod is the allowed delay between the starts of nodes that were restored together.
	startGracePeriod = 20 * time.Second
)

var (
	errUnconfirmed = errors.New("no other node that knows this one is reachable, so its replicas cannot vote, because this data directory may be an older copy: start the other nodes; if they are permanently lost, start this node with --accept-older-copy")
	errOlderCopy   = errors.New("this data directory is an older copy, and its replicas are waiting for other nodes: start them; if they are permanently lost, and you accept losing the writes since the copy, start this node with --accept-older-copy")

	errOthersStarting = errors.New("this data directory is a copy, and its replicas wait up to 20 seconds for the other nodes, which may have newer data: start them")
)

// New creates a Check.
func New(cfg Config) *Check { return &Check{cfg: cfg, started: time.Now()} }

// Start records this process in the data directory, and isolates the replicas that must wait. It must be called before any
// replica starts. found has the responses of the nodes that were reachable at startup.
func (c *Check) Start(found []*internalv1.HelloResponse) error {
	c.asking = time.Now()
	if c.cfg.AcceptOlderCopy {
		c.forced.Store(c.cfg.Standalone || c.cfg.Host() == nil || len(c.cfg.KnownAddresses()) == 0) // there is nothing to wait for
		if err := c.cfg.Dir().Trust(); err != nil {
			return err
		}
	}
	if err := c.recordStart(); err != nil {
		return err
	}
	if c.cfg.Host() == nil {
		return nil
	}
	c.undecided.Store(c.isCopy() && len(c.cfg.Dir().Replicas()) > 0)
	for _, r := range c.cfg.Dir().Outdated() {
		c.cfg.Host().Distrust(r.Shard, r.Replica)
	}
	c.unresolved = c.Resolve(found) != nil
	return nil
}

// isCopy reports whether the data directory is a copy. A volume snapshot looks like the original, so only the operator can say so.
// Other nodes must learn of it too, or each restored node would count the others as an intact quorum.
func (c *Check) isCopy() bool { return c.cfg.Dir().IsCopied() || c.cfg.AcceptOlderCopy }

// UnresolvedAtStart reports whether Start left any replica waiting for other nodes.
func (c *Check) UnresolvedAtStart() bool { return c.unresolved }

// recordStart records that this process uses the data directory.
func (c *Check) recordStart() error {
	recorded := c.cfg.Directory.Node(c.id())
	if c.isRolledBack(recorded) {
		recorded = nil // keep the evidence until the replicas are resolved
	}
	return c.cfg.Dir().NoteStart(c.cfg.BootID, recorded.GetBootId())
}

// isRolledBack reports whether the recorded process ran on a later state of the data directory.
func (c *Check) isRolledBack(recorded *internalv1.NodeRecord) bool {
	return !c.forced.Load() && cluster.SupportedLevel(recorded) >= levelStarts && recorded.GetBootId() != c.cfg.BootID && c.cfg.Dir().IsOlderCopy(recorded.GetBootId())
}

// IsWaiting reports whether any local replica is waiting for other nodes.
func (c *Check) IsWaiting() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, memory := range c.memory {
		if isWaiting(memory) {
			return true
		}
	}
	return false
}

// GuardedHost returns a host that prevents the placement agent from starting replicas that may be from an older copy.
func (c *Check) GuardedHost() placement.Host { return guardedHost{c.cfg.Host(), c} }

type guardedHost struct {
	*host.Host
	check *Check
}

// StartReplica implements placement.Host.
func (h guardedHost) StartReplica(spec shards.ReplicaSpec) error {
	c := h.check
	c.mu.Lock()
	defer c.mu.Unlock() // otherwise, it could be distrusted between the check and the start
	if isWaiting(c.memory[spec.Shard]) && c.cfg.Dir().HasReplica(spec.Shard, spec.Replica) {
		return errOlderCopy
	}
	return h.Host.StartReplica(spec)
}

func isWaiting(m internalv1.Memory) bool {
	return m == internalv1.Memory_MEMORY_UNSURE || m == internalv1.Memory_MEMORY_OLDER
}

// Resolve admits or distrusts the replicas for which the responses suffice. It isolates the rest, and returns why.
func (c *Check) Resolve(found []*internalv1.HelloResponse) error {
	id := c.cfg.Dir().Identity()
	responses := c.responsesByNode(found)
	for _, other := range responses {
		c.cfg.Directory.Seed(other.GetDirectory()) // it lists the replicas
	}
	// Nodes that are restored together may have copies of different ages, so the check applies until all have had time to start.
	if c.cfg.AcceptOlderCopy && time.Since(c.asking) > startGracePeriod {
		c.forced.Store(true)
		if err := c.recordStart(); err != nil {
			return err
		}
	}
	recorded := c.cfg.Directory.Node(id.NodeID)
	rolledBack, known := c.isRolledBack(recorded), false
	for _, other := range responses {
		record := other.GetDirectory().GetNodes()[id.NodeID]
		rolledBack, known = rolledBack || c.isRolledBack(record), known || record != nil
	}
	replicas := c.cfg.Dir().Replicas()
	// An original directory knows whether there are other voters. A copy must ask, if it knows any other node.
	others := slices.ContainsFunc(replicas, func(r datadir.Replica) bool { return c.cfg.Replaceable(r.Shard, r.Replica) }) ||
		c.cfg.Dir().IsCopied() && len(c.cfg.KnownAddresses()) > 0
	switch {
	case rolledBack:
		return c.resolveOlderCopy(responses)
	case known && c.awaitsNewerCopy(replicas, responses):
		c.markUnsure(replicas)
		return errOthersStarting
	case known, !others, recorded == nil, c.cfg.Standalone, c.forced.Load(): // a node without a record joins as a new one
		c.admit(replicas, responses)
		return nil
	default:
		c.markUnsure(replicas)
		return errUnconfirmed
	}
}

// awaitsNewerCopy reports whether this directory is a copy that must give an absent voter time to start (M1).
func (c *Check) awaitsNewerCopy(replicas []datadir.Replica, responses map[string]*internalv1.HelloResponse) bool {
	if !c.isCopy() || c.forced.Load() || time.Since(c.asking) > startGracePeriod {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(replicas, func(r datadir.Replica) bool {
		b := c.ballot(r.Shard, responses)
		// Only a response has the boot IDs that a voter knows, so a voter that has merely called this node is still absent.
		maps.DeleteFunc(b.memory, func(node string, _ internalv1.Memory) bool { return responses[node] == nil })
		b.memory[c.id()] = internalv1.Memory_MEMORY_COPIED
		return b.copiesCouldExcludeAbsent()
	})
}

// markUnsure isolates the replicas until more is known.
func (c *Check) markUnsure(replicas []datadir.Replica) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.memory = make(map[shards.ShardID]internalv1.Memory)
	for _, r := range replicas {
		c.memory[r.Shard] = internalv1.Memory_MEMORY_UNSURE
	}
	c.isolate(c.memory)
}

// responsesByNode indexes the responses of the cluster's other nodes by node ID.
func (c *Check) responsesByNode(found []*internalv1.HelloResponse) map[string]*internalv1.HelloResponse {
	responses := make(map[string]*internalv1.HelloResponse)
	for _, other := range found {
		if other.GetClusterId() == c.cfg.Dir().Identity().ClusterID && other.GetNodeId() != c.id() {
			responses[other.GetNodeId()] = other
		}
	}
	return responses
}

// isolate disconnects the waiting replicas, and reconnects all others.
func (c *Check) isolate(memory map[shards.ShardID]internalv1.Memory) {
	var waiting []shards.ShardID
	for shard, m := range memory {
		if isWaiting(m) {
			waiting = append(waiting, shard)
		}
	}
	if c.cfg.Host() != nil {
		c.cfg.Host().Isolate(waiting)
	}
}

// admit lets all replicas participate, because the directory is not known to be an older copy.
func (c *Check) admit(replicas []datadir.Replica, responses map[string]*internalv1.HelloResponse) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.memory = make(map[shards.ShardID]internalv1.Memory)
	forgotten := 0
	c.noteNewerLogs(responses)
	if c.isCopy() {
		for _, r := range replicas {
			c.memory[r.Shard] = internalv1.Memory_MEMORY_COPIED
			if b := c.ballot(r.Shard, responses); c.cfg.Replaceable(r.Shard, r.Replica) && !b.hasIntactQuorum() {
				forgotten++
			}
		}
	}
	if forgotten > 0 {
		c.lost = true
		c.cfg.Log.Warn("this data directory and those of most other nodes are copies, and the cluster continues from them: later writes are lost, unless a running node has them",
			"data_dir", c.cfg.DataDir, "replicas", forgotten)
	}
	c.isolate(c.memory)
}

// resolveOlderCopy applies M2 to M4 to each replica of an older copy.
func (c *Check) resolveOlderCopy(responses map[string]*internalv1.HelloResponse) error {
	c.mu.Lock() // from now on, other nodes see only the result
	defer c.mu.Unlock()
	starting := !c.unresolved // Start has not returned yet
	if c.kept == nil {
		c.cfg.Log.Error("this data directory is an older copy: its replicas do not participate, and are replaced once a quorum of other nodes is running. Start those nodes. If they are lost, and you accept losing the writes since the copy, start this node with --accept-older-copy",
			"data_dir", c.cfg.DataDir)
		c.kept = make(map[shards.ShardID]bool)
	}
	left := c.isLeftBehind(c.id())
	for _, other := range responses {
		left = left || strings.HasPrefix(other.GetDirectory().GetNodes()[c.id()].GetBootId(), leftBehind)
	}
	waited, provisional, waits := !c.graceStart.IsZero() && time.Since(c.graceStart) > startGracePeriod, false, false
	c.memory = make(map[shards.ShardID]internalv1.Memory)
	for _, r := range c.replicasOnRecord() {
		c.memory[r.Shard] = internalv1.Memory_MEMORY_OLDER
		b := c.ballot(r.Shard, responses)
		b.ends = c.logEnds(r.Shard, responses)
		outcome, early := b.decide(c.id())
		if starting { // the end of the local log is unknown until the replica runs
			outcome, early = mustWait, false
		}
		provisional = provisional || early
		switch {
		case c.kept[r.Shard]:
			c.memory[r.Shard] = internalv1.Memory_MEMORY_COPIED
		case outcome == mustBeReplaced && (!early || waited), slices.Contains(c.cfg.Dir().Outdated(), r), !c.cfg.Dir().HasReplica(r.Shard, r.Replica), c.cfg.Host() == nil:
			c.memory[r.Shard] = internalv1.Memory_MEMORY_REPLACED
			c.distrust(r)
		case outcome == mayParticipate && (!early || waited) && !left:
			c.memory[r.Shard], c.kept[r.Shard] = internalv1.Memory_MEMORY_COPIED, true
			c.lost = true
			c.undecided.Store(true)
			c.exclude(b.absent())
			c.cfg.Log.Error("most nodes of a shard were restored from older copies, and the shard continues from them: later writes are lost, unless a running node has them",
				"shard_id", uint64(r.Shard), "replica_id", r.Replica, "left_behind", b.absent())
		default:
			waits = true
		}
	}
	for _, r := range c.cfg.Dir().Replicas() {
		if !c.cfg.Replaceable(r.Shard, r.Replica) && c.mayHaveOtherVoters(r.Shard, responses) {
			c.memory[r.Shard], waits = internalv1.Memory_MEMORY_OLDER, true
		}
	}
	switch {
	case !provisional:
		c.graceStart = time.Time{}
	case c.graceStart.IsZero():
		c.graceStart = time.Now()
	}
	c.isolate(c.memory)
	if waits {
		return errOlderCopy
	}
	return nil
}

// exclude gives nodes the synthetic boot IDs of M4. The caller must hold mu.
func (c *Check) exclude(nodes []string) {
	if c.excluded == nil {
		c.excluded = make(map[string]string)
	}
	for _, node := range nodes {
		c.excluded[node] = cmp.Or(c.excluded[node], leftBehind+rand.Text())
	}
}

// mayHaveOtherVoters reports whether a single-voter shard may have gained voters since the copy. It checks the
// replicas that nodes have, because a node may have stopped before its cached catalog caught up.
func (c *Check) mayHaveOtherVoters(shard shards.ShardID, responses map[string]*internalv1.HelloResponse) bool {
	for id, node := range c.cfg.Directory.Nodes() {
		if id == c.id() || node.GetState() == internalv1.NodeState_NODE_STATE_REMOVED {
			continue
		}
		if response := responses[id]; response == nil || slices.Contains(response.GetShards(), uint64(shard)) {
			return true
		}
	}
	return false
}

// ballot collects the states of a shard's voters. The caller must hold mu.
func (c *Check) ballot(shard shards.ShardID, responses map[string]*internalv1.HelloResponse) ballot {
	b := ballot{memory: make(map[string]internalv1.Memory)}
	for _, r := range c.cfg.Directory.Placement(shard).GetReplicas() {
		node := r.GetNodeId()
		if r.GetState() != internalv1.ReplicaState_REPLICA_STATE_VOTER {
			continue
		}
		b.voters = append(b.voters, node)
		if response, ok := responses[node]; ok {
			b.memory[node] = response.GetMemory()[uint64(shard)]
		} else if time.Since(c.lastHello[node]) < c.cfg.HelloValidFor {
			b.memory[node] = internalv1.Memory_MEMORY_UNSURE // it has just started
		}
		if node == c.id() {
			b.memory[node] = c.memory[shard]
		}
	}
	return b
}

// Describe adds the state of the local replicas to the Hello response for caller.
func (c *Check) Describe(caller string, response *internalv1.HelloResponse) {
	c.describeLogs(response)
	outdated := append(c.cfg.Dir().Outdated(), c.cfg.Damaged()...)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cfg.Directory.Node(caller) != nil { // this bounds the map
		if c.lastHello == nil {
			c.lastHello = make(map[string]time.Time)
		}
		c.lastHello[caller] = time.Now()
	}
	for _, r := range c.cfg.Dir().Replicas() {
		response.Shards = append(response.Shards, uint64(r.Shard))
	}
	response.Memory = make(map[uint64]internalv1.Memory)
	for shard, memory := range c.memory {
		response.Memory[uint64(shard)] = memory
	}
	for _, r := range c.replicasOnRecord() {
		if slices.Contains(outdated, r) {
			response.Memory[uint64(r.Shard)] = internalv1.Memory_MEMORY_REPLACED
		}
	}
	if len(c.excluded) > 0 {
		response.Directory = proto.CloneOf(response.GetDirectory())
		for id, process := range c.excluded {
			if node := response.GetDirectory().GetNodes()[id]; node != nil {
				node.BootId = process
			}
		}
	}
}

// ResolveFromCatalog handles a rollback that only the catalog reveals, because no reachable node knew of the later start.
func (c *Check) ResolveFromCatalog(recorded *internalv1.NodeRecord, found []*internalv1.HelloResponse) error {
	if !c.isRolledBack(recorded) {
		return nil
	}
	responses, outdated := c.responsesByNode(found), c.cfg.Dir().Outdated()
	c.mu.Lock()
	defer c.mu.Unlock()
	var gone []datadir.Replica
	for _, r := range c.replicasOnRecord() {
		if c.kept[r.Shard] || slices.Contains(outdated, r) {
			continue
		}
		b := c.ballot(r.Shard, responses)
		b.memory[c.id()] = internalv1.Memory_MEMORY_OLDER
		switch outcome := b.review(); {
		case c.cfg.Host() == nil, outcome == mustBeReplaced: // it cannot participate without a host
			gone = append(gone, r)
		case outcome == mustWait:
			return errors.New("another node is not sure yet whether its data directory is an older copy")
		}
	}
	for _, r := range gone {
		c.cfg.Log.Error("this data directory is an older copy: a replica is discarded and will be replaced",
			"shard_id", uint64(r.Shard), "replica_id", r.Replica)
		c.distrust(r)
	}
	return c.cfg.Dir().NoteStart(c.cfg.BootID, recorded.GetBootId())
}

// RecordExcluded writes the synthetic boot IDs of M4 to the catalog.
func (c *Check) RecordExcluded(ctx context.Context, cat *catalog.Catalog, records *cluster.Records) error {
	c.mu.Lock()
	without := maps.Clone(c.excluded)
	c.mu.Unlock()
	change, left := records.Change(), false
	for id, process := range without {
		node := records.Directory.GetNodes()[id]
		if node == nil || node.GetState() == internalv1.NodeState_NODE_STATE_REMOVED || node.GetBootId() == process {
			continue
		}
		node = proto.CloneOf(node)
		node.BootId, left = process, true
		change.PutNode(id, node)
	}
	if !left {
		return nil
	}
	if err := cat.Commit(ctx, change); err != nil {
		return fmt.Errorf("record the excluded nodes: %w", err)
	}
	return nil
}

// Finish marks the data directory as current, after the node has registered.
func (c *Check) Finish() error {
	c.mu.Lock()
	c.memory, c.excluded = nil, nil
	c.mu.Unlock()
	return c.cfg.Dir().Settle()
}

// ShardPeers returns the peer addresses of the nodes that share a shard with this node, or that host the system shard.
func (c *Check) ShardPeers() []string {
	addresses := make(map[string]bool)
	for _, r := range slices.Concat(c.replicasOnRecord(), c.cfg.Dir().Replicas(), []datadir.Replica{{Shard: shards.SystemShard}}) {
		for _, other := range c.cfg.Directory.Placement(r.Shard).GetReplicas() {
			if address := c.cfg.PeerAddress(other.GetNodeId()); address != "" && other.GetNodeId() != c.id() {
				addresses[address] = true
			}
		}
	}
	return slices.Collect(maps.Keys(addresses))
}

// replicasOnRecord returns this node's replaceable replicas in the catalog, even if the data directory lacks them.
func (c *Check) replicasOnRecord() (list []datadir.Replica) {
	for id, placed := range c.cfg.Directory.Records().GetPlacements() {
		for _, r := range placed.GetReplicas() {
			if r.GetNodeId() == c.id() && r.GetState() != internalv1.ReplicaState_REPLICA_STATE_ADDING &&
				c.cfg.Replaceable(shards.ShardID(id), r.GetReplicaId()) {
				list = append(list, datadir.Replica{Shard: shards.ShardID(id), Replica: r.GetReplicaId()})
			}
		}
	}
	return list
}

// distrust prevents a replica from ever starting again.
func (c *Check) distrust(r datadir.Replica) {
	if c.cfg.Host() != nil {
		c.cfg.Host().Distrust(r.Shard, r.Replica)
		return
	}
	if err := c.cfg.Dir().DistrustReplica(r.Shard, r.Replica); err != nil {
		c.cfg.Log.Error("cannot record that a replica must not start again", "shard_id", uint64(r.Shard), "replica_id", r.Replica, "err", err)
	}
}

func (c *Check) id() string { return c.cfg.Dir().Identity().NodeID }
