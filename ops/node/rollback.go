package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/catalog"
	"github.com/flotillakv/flotilla/internal/waitlock"
	"github.com/flotillakv/flotilla/ops/datadir"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
)

// If a data directory is restored from an older copy, its replicas have forgotten their votes and acknowledgments.
// One such replica in a quorum can elect a leader that lacks acknowledged writes. These rules prevent that:
//
// M1: A replica is isolated until another node reports the boot ID that it has for this node. If the directory has
// never seen that ID, it is an older copy. In a copied directory, this also applies to replicas that were the only
// voter, if other nodes are known. Such a replica in an older copy starts only after all other nodes report that
// they never had the shard.
//
// M2: A replica in an older copy is replaced as soon as the other voters form a quorum. It waits as long as the
// voters that are not copies could form one.
//
// M3: If the voters that are not copies cannot form a quorum, waiting does not help. After a grace period for other
// nodes to start, just enough older copies participate to complete a quorum. An election then needs every
// participant, so the leader has every entry that any of them has. Nothing on a reachable node is lost.
//
// M4: A node that was absent during M3 has a diverging history. It is recorded with a boot ID that its directory
// has never seen, so its replicas are replaced before they participate. M3 does not apply to it.
//
// M3 relies on what each node reports: that others know a later boot ID, or that its files were recreated. The
// latter is also true of a directory that was moved by copying, until the node has registered again.

// rollbackCheck starts the node's replicas according to M1 to M4.
type rollbackCheck struct {
	*localNode
	peers   *peerClient
	storage *storage
	// unresolved is set if some replicas had to wait for other nodes at startup.
	unresolved bool

	mu waitlock.Mutex
	// memory is the state of each local replica, as reported to other nodes.
	memory map[shards.ShardID]internalv1.Memory
	// kept has the shards whose replicas participate under M3, regardless of the catalog.
	kept map[shards.ShardID]bool
	// graceStart is when the grace period of M3 began.
	graceStart time.Time
	// excluded maps the nodes excluded by M4 to their synthetic boot IDs, until the catalog has them.
	excluded map[string]string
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
	// helloValidFor is how long a node counts as running after it has called this one.
	helloValidFor = 2 * helloTimeout
)

var (
	errUnconfirmed = errors.New("no other node that knows this one is reachable, so its replicas cannot vote, because this data directory may be an older copy: start the other nodes; if they are permanently lost, start this node with --accept-older-copy")
	errOlderCopy   = errors.New("this data directory is an older copy, and its replicas are waiting for other nodes: start them; if they are permanently lost, and you accept losing the writes since the copy, start this node with --accept-older-copy")
)

// startReplicas starts the existing replicas without consulting the catalog, which may need them for its quorum. A
// new cluster starts with its system shard.
func (c *rollbackCheck) startReplicas(context.Context) (func() error, error) {
	if err := c.recordStart(); err != nil {
		return nil, err
	}
	if !c.cfg.hosts() {
		return noStop, nil
	}
	for _, r := range c.dir.Outdated() {
		c.storage.host.Distrust(r.Shard, r.Replica)
	}
	c.unresolved = c.resolve(c.peers.startupResponses) != nil
	if c.bootstraps && len(c.dir.Replicas()) == 0 {
		if err := c.storage.host.StartReplica(shards.ReplicaSpec{Shard: shards.SystemShard, Replica: shards.FirstReplica, First: true}); err != nil {
			return nil, err
		}
	} else if err := c.storage.startKnown(c.unresolved && c.dir.IsCopied()); err != nil {
		return nil, err
	}
	return noStop, datadir.EndFounding(c.dir.Path())
}

// recordStart records that this process uses the data directory.
func (c *rollbackCheck) recordStart() error {
	if c.cfg.AcceptOlderCopy {
		if err := c.dir.Trust(); err != nil {
			return err
		}
	}
	recorded := c.directory.Node(c.id())
	if c.isRolledBack(recorded) {
		recorded = nil // keep the evidence until the replicas are resolved
	}
	return c.dir.NoteStart(c.bootID, recorded.GetBootId())
}

// isRolledBack reports whether the recorded process ran on a later state of the data directory.
func (c *rollbackCheck) isRolledBack(recorded *internalv1.NodeRecord) bool {
	return !c.cfg.AcceptOlderCopy && catalog.SupportedLevel(recorded) >= levelStarts && recorded.GetBootId() != c.bootID && c.dir.IsOlderCopy(recorded.GetBootId())
}

// await polls other nodes until every local replica is resolved.
func (c *rollbackCheck) await(ctx context.Context) error {
	if !c.unresolved {
		return nil
	}
	err := retry(ctx, c.log, "checking the data directory with other nodes", func(ctx context.Context) error {
		addresses := c.peers.knownAddresses()
		found, err := c.peers.helloAll(ctx, addresses)
		if len(addresses) > helloFanOutMax { // only a sample was called
			shardPeers, _ := c.peers.helloAll(ctx, c.shardPeers())
			found = append(found, shardPeers...)
		}
		if err := c.checkGivenUp(found); err != nil {
			return permanent(err)
		}
		if waits := c.resolve(found); waits != nil {
			return errors.Join(waits, err)
		}
		return nil
	})
	if err != nil || c.storage.host == nil {
		return err
	}
	return c.storage.startKnown(false)
}

// isWaiting reports whether any local replica is waiting for other nodes.
func (c *rollbackCheck) isWaiting() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, memory := range c.memory {
		if isWaiting(memory) {
			return true
		}
	}
	return false
}

// rollbackHost prevents the placement agent from starting replicas that may be from an older copy.
type rollbackHost struct {
	*host.Host
	rollback *rollbackCheck
}

// StartReplica implements placement.Host.
func (h rollbackHost) StartReplica(spec shards.ReplicaSpec) error {
	c := h.rollback
	c.mu.Lock()
	defer c.mu.Unlock() // otherwise, it could be distrusted between the check and the start
	if isWaiting(c.memory[spec.Shard]) && c.dir.HasReplica(spec.Shard, spec.Replica) {
		return errOlderCopy
	}
	return h.Host.StartReplica(spec)
}

func isWaiting(m internalv1.Memory) bool {
	return m == internalv1.Memory_MEMORY_UNSURE || m == internalv1.Memory_MEMORY_OLDER
}

// resolve admits or distrusts the replicas for which the responses suffice. It isolates the rest, and returns why.
func (c *rollbackCheck) resolve(found []*internalv1.HelloResponse) error {
	id := c.dir.Identity()
	responses := c.responsesByNode(found)
	for _, other := range responses {
		c.directory.Seed(other.GetDirectory()) // it lists the replicas
	}
	recorded := c.directory.Node(id.NodeID)
	rolledBack, known := c.isRolledBack(recorded), false
	for _, other := range responses {
		record := other.GetDirectory().GetNodes()[id.NodeID]
		rolledBack, known = rolledBack || c.isRolledBack(record), known || record != nil
	}
	replicas := c.dir.Replicas()
	// An original directory knows whether there are other voters. A copy must ask, if it knows any other node.
	others := slices.ContainsFunc(replicas, func(r datadir.Replica) bool { return c.replaceable(r.Shard, r.Replica) }) ||
		c.dir.IsCopied() && len(c.peers.knownAddresses()) > 0
	switch {
	case rolledBack:
		return c.resolveOlderCopy(responses)
	case known, !others, recorded == nil, c.cfg.standalone(), c.cfg.AcceptOlderCopy: // a node without a record joins as a new one
		c.admit(replicas, responses)
		return nil
	default:
		c.mu.Lock()
		defer c.mu.Unlock()
		c.memory = make(map[shards.ShardID]internalv1.Memory)
		for _, r := range replicas {
			c.memory[r.Shard] = internalv1.Memory_MEMORY_UNSURE
		}
		c.isolate(c.memory)
		return errUnconfirmed
	}
}

// responsesByNode indexes the responses of the cluster's other nodes by node ID.
func (c *rollbackCheck) responsesByNode(found []*internalv1.HelloResponse) map[string]*internalv1.HelloResponse {
	responses := make(map[string]*internalv1.HelloResponse)
	for _, other := range found {
		if other.GetClusterId() == c.clusterID() && other.GetNodeId() != c.id() {
			responses[other.GetNodeId()] = other
		}
	}
	return responses
}

// isolate disconnects the waiting replicas, and reconnects all others.
func (c *rollbackCheck) isolate(memory map[shards.ShardID]internalv1.Memory) {
	var waiting []shards.ShardID
	for shard, m := range memory {
		if isWaiting(m) {
			waiting = append(waiting, shard)
		}
	}
	if c.storage.host != nil {
		c.storage.host.Isolate(waiting)
	}
}

// admit lets all replicas participate, because the directory is not known to be an older copy.
func (c *rollbackCheck) admit(replicas []datadir.Replica, responses map[string]*internalv1.HelloResponse) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.memory = make(map[shards.ShardID]internalv1.Memory)
	forgotten := 0
	if c.dir.IsCopied() {
		for _, r := range replicas {
			c.memory[r.Shard] = internalv1.Memory_MEMORY_COPIED
			if b := c.ballot(r.Shard, responses); c.replaceable(r.Shard, r.Replica) && !b.hasIntactQuorum() {
				forgotten++
			}
		}
	}
	if forgotten > 0 {
		c.log.Warn("this data directory and those of most other nodes are copies, and the cluster continues from them: later writes are lost, unless a running node has them",
			"data_dir", c.cfg.DataDir, "replicas", forgotten)
	}
	c.isolate(c.memory)
}

// resolveOlderCopy applies M2 to M4 to each replica of an older copy.
func (c *rollbackCheck) resolveOlderCopy(responses map[string]*internalv1.HelloResponse) error {
	c.mu.Lock() // from now on, other nodes see only the result
	defer c.mu.Unlock()
	if c.kept == nil {
		c.log.Error("this data directory is an older copy: its replicas do not participate, and are replaced once a quorum of other nodes is running. Start those nodes. If they are lost, and you accept losing the writes since the copy, start this node with --accept-older-copy",
			"data_dir", c.cfg.DataDir)
		c.kept, c.excluded = make(map[shards.ShardID]bool), make(map[string]string)
	}
	left := strings.HasPrefix(c.directory.Node(c.id()).GetBootId(), leftBehind)
	for _, other := range responses {
		left = left || strings.HasPrefix(other.GetDirectory().GetNodes()[c.id()].GetBootId(), leftBehind)
	}
	waited, provisional, waits := !c.graceStart.IsZero() && time.Since(c.graceStart) > startGracePeriod, false, false
	c.memory = make(map[shards.ShardID]internalv1.Memory)
	for _, r := range c.replicasOnRecord() {
		c.memory[r.Shard] = internalv1.Memory_MEMORY_OLDER
		b := c.ballot(r.Shard, responses)
		outcome, early := b.decide(c.id())
		provisional = provisional || early
		switch {
		case c.kept[r.Shard]:
			c.memory[r.Shard] = internalv1.Memory_MEMORY_COPIED
		case outcome == mustBeReplaced && (!early || waited), slices.Contains(c.dir.Outdated(), r), !c.dir.HasReplica(r.Shard, r.Replica), c.storage.host == nil:
			c.memory[r.Shard] = internalv1.Memory_MEMORY_REPLACED
			c.storage.distrust(r)
		case outcome == mayParticipate && (!early || waited) && !left:
			c.memory[r.Shard], c.kept[r.Shard] = internalv1.Memory_MEMORY_COPIED, true
			for _, node := range b.absent() {
				c.excluded[node] = cmp.Or(c.excluded[node], leftBehind+rand.Text())
			}
			c.log.Error("most nodes of a shard were restored from older copies, and the shard continues from them: later writes are lost, unless a running node has them",
				"shard_id", uint64(r.Shard), "replica_id", r.Replica, "left_behind", b.absent())
		default:
			waits = true
		}
	}
	for _, r := range c.dir.Replicas() {
		if !c.replaceable(r.Shard, r.Replica) && c.mayHaveOtherVoters(r.Shard, responses) {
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

// mayHaveOtherVoters reports whether a single-voter shard may have gained voters since the copy. It checks the
// replicas that nodes have, because a node may have stopped before its cached catalog caught up.
func (c *rollbackCheck) mayHaveOtherVoters(shard shards.ShardID, responses map[string]*internalv1.HelloResponse) bool {
	for id, node := range c.directory.Nodes() {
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
func (c *rollbackCheck) ballot(shard shards.ShardID, responses map[string]*internalv1.HelloResponse) ballot {
	b := ballot{memory: make(map[string]internalv1.Memory)}
	for _, r := range c.directory.Placement(shard).GetReplicas() {
		node := r.GetNodeId()
		if r.GetState() != internalv1.ReplicaState_REPLICA_STATE_VOTER {
			continue
		}
		b.voters = append(b.voters, node)
		if response, ok := responses[node]; ok {
			b.memory[node] = response.GetMemory()[uint64(shard)]
		} else if time.Since(c.lastHello[node]) < helloValidFor {
			b.memory[node] = internalv1.Memory_MEMORY_UNSURE // it has just started
		}
		if node == c.id() {
			b.memory[node] = c.memory[shard]
		}
	}
	return b
}

// describe adds the state of the local replicas to the Hello response for caller.
func (c *rollbackCheck) describe(caller string, response *internalv1.HelloResponse) {
	outdated := append(c.dir.Outdated(), c.storage.damaged.all()...)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.directory.Node(caller) != nil { // this bounds the map
		if c.lastHello == nil {
			c.lastHello = make(map[string]time.Time)
		}
		c.lastHello[caller] = time.Now()
	}
	for _, r := range c.dir.Replicas() {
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

// resolveFromCatalog handles a rollback that only the catalog reveals, because no reachable node knew of the later start.
func (c *rollbackCheck) resolveFromCatalog(recorded *internalv1.NodeRecord, found []*internalv1.HelloResponse) error {
	if !c.isRolledBack(recorded) {
		return nil
	}
	responses, outdated := c.responsesByNode(found), c.dir.Outdated()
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
		case c.storage.host == nil, outcome == mustBeReplaced: // it cannot participate without a host
			gone = append(gone, r)
		case outcome == mustWait:
			return errors.New("another node is not sure yet whether its data directory is an older copy")
		}
	}
	for _, r := range gone {
		c.log.Error("this data directory is an older copy: a replica is discarded and will be replaced",
			"shard_id", uint64(r.Shard), "replica_id", r.Replica)
		c.storage.distrust(r)
	}
	return c.dir.NoteStart(c.bootID, recorded.GetBootId())
}

// recordExcluded writes the synthetic boot IDs of M4 to the catalog.
func (c *rollbackCheck) recordExcluded(ctx context.Context, cat *catalog.Catalog, records *catalog.Records) error {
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

// finish marks the data directory as current, after the node has registered.
func (c *rollbackCheck) finish() error {
	c.mu.Lock()
	c.memory, c.excluded = nil, nil
	c.mu.Unlock()
	return c.dir.Settle()
}

// shardPeers returns the peer addresses of the nodes that share a shard with this node.
func (c *rollbackCheck) shardPeers() []string {
	addresses := make(map[string]bool)
	for _, r := range c.replicasOnRecord() {
		for _, other := range c.directory.Placement(r.Shard).GetReplicas() {
			if address := c.peers.peerAddress(other.GetNodeId()); address != "" && other.GetNodeId() != c.id() {
				addresses[address] = true
			}
		}
	}
	return slices.Collect(maps.Keys(addresses))
}

// replicasOnRecord returns this node's replaceable replicas in the catalog, even if the data directory lacks them.
func (c *rollbackCheck) replicasOnRecord() (list []datadir.Replica) {
	for id, placed := range c.directory.Records().GetPlacements() {
		for _, r := range placed.GetReplicas() {
			if r.GetNodeId() == c.id() && r.GetState() != internalv1.ReplicaState_REPLICA_STATE_ADDING &&
				c.replaceable(shards.ShardID(id), r.GetReplicaId()) {
				list = append(list, datadir.Replica{Shard: shards.ShardID(id), Replica: r.GetReplicaId()})
			}
		}
	}
	return list
}
