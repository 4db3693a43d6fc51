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

// Replicas in a data directory that was put back to an older copy have forgotten whom they
// voted for, and what they acknowledged. One of them in a quorum is enough to elect somebody
// who lacks acknowledged writes. So:
//
// M1: a replica hears nobody until another node has said as which process it knows this one.
// If the directory has never seen that process, it is an older copy. In a copied directory that
// holds also for replicas that had no other voter then, if it is known whom to ask: one of an
// older copy does not start before all others say that they never had the shard.
//
// M2: what is of an older copy gives way to a new replica as soon as others are a quorum of
// its shard, and waits for them while those that are no copies could be one.
//
// M3: if so many are copies that the rest is no quorum, nobody who waits learns more. After
// a while in which others may start, as few older copies take part as a quorum lacks. So
// each of those that take part is needed to elect a leader, which therefore has all that
// any of them has: what a node knows that answers is not lost.
//
// M4: who was not there then has a history of its own. It is known as a process that its
// directory has never seen, so its replicas give way before they take part. M3 is not for it.
//
// M3 goes by what nodes say of themselves: that others know a later start, or that their
// files were made anew. The second is also true of a directory that was moved by copying,
// until the cluster has taken the node in.

// rollbackCheck is what the node has found out about that.
type rollbackCheck struct {
	*localNode
	peers   *peerClient
	storage *storage
	// unresolved is set if some replicas had to wait for other nodes at startup.
	unresolved bool

	mu waitlock.Mutex
	// memory is what other nodes are told of the replicas here.
	memory map[shards.ShardID]internalv1.Memory
	// kept are the shards whose replicas take part by M3, whatever the catalog knows.
	kept map[shards.ShardID]bool
	// hasty is since when only those are waited for that may yet start.
	hasty time.Time
	// without are the nodes that were left behind by M4, with the process that each is said
	// to have been, until the catalog says so.
	without map[string]string
	// askedBy is when each node asked this one last.
	askedBy map[string]time.Time
}

const (
	// levelStarts is the feature level of the first version that notes its starts in the data
	// directory: what an earlier one ran as is not there.
	levelStarts = 4
	// leftBehind begins the names of the processes that M4 makes up.
	leftBehind = "left-behind-"
	// startsWithin is how long after each other nodes may start that were put back together.
	startsWithin = 20 * time.Second
	// askedLately is for how long a node that asked is taken to run.
	askedLately = 2 * helloTimeout
)

var (
	errPastUnknown = errors.New("no other node answers that knows this one, and its replicas vote only after that, as this data directory may be an older copy: start the others; if they are lost for good, start this node with --accept-older-copy")
	errPastOlder   = errors.New("this data directory is an older copy, and replicas wait for other nodes: start them; if they are lost for good, and what was written since the copy may be lost, start this node with --accept-older-copy")
)

// startReplicas starts the replicas that ran here before, without asking anybody:
// the catalog itself may need them. A new cluster begins with its system shard.
func (c *rollbackCheck) startReplicas(context.Context) (func() error, error) {
	if err := c.noteStart(); err != nil {
		return nil, err
	}
	if !c.cfg.hosts() {
		return nothing, nil
	}
	for _, r := range c.dir.Outdated() {
		c.storage.host.Distrust(r.Shard, r.Replica)
	}
	c.unresolved = c.settlePast(c.peers.met) != nil
	if c.bootstraps && len(c.dir.Replicas()) == 0 {
		if err := c.storage.host.StartReplica(shards.ReplicaSpec{Shard: shards.SystemShard, Replica: shards.FirstReplica, First: true}); err != nil {
			return nil, err
		}
	} else if err := c.storage.startKnown(c.unresolved && c.dir.IsCopied()); err != nil {
		return nil, err
	}
	return nothing, datadir.EndFounding(c.dir.Path())
}

// noteStart records that this process uses the data directory.
func (c *rollbackCheck) noteStart() error {
	if c.cfg.AcceptOlderCopy {
		if err := c.dir.Trust(); err != nil {
			return err
		}
	}
	recorded := c.directory.Node(c.id())
	if c.forgot(recorded) {
		recorded = nil // what becomes of its replicas is not settled yet
	}
	return c.dir.NoteStart(c.bootID, recorded.GetBootId())
}

// forgot reports whether the node was started, as others recorded, on another state of the
// data directory than this one.
func (c *rollbackCheck) forgot(recorded *internalv1.NodeRecord) bool {
	return !c.cfg.AcceptOlderCopy && catalog.SupportedLevel(recorded) >= levelStarts && recorded.GetBootId() != c.bootID && c.dir.IsOlderCopy(recorded.GetBootId())
}

// askPast waits until it is settled what this node's replicas do.
func (c *rollbackCheck) askPast(ctx context.Context) error {
	if !c.unresolved {
		return nil
	}
	err := again(ctx, c.log, "asking others about this node's past", func(ctx context.Context) error {
		addresses := c.peers.others()
		found, err := c.peers.meet(ctx, addresses)
		if len(addresses) > meetMax { // so not all of them were asked
			companions, _ := c.peers.meet(ctx, c.companions())
			found = append(found, companions...)
		}
		if err := c.checkGivenUp(found); err != nil {
			return final(err)
		}
		if waits := c.settlePast(found); waits != nil {
			return errors.Join(waits, err)
		}
		return nil
	})
	if err != nil || c.storage.host == nil {
		return err
	}
	return c.storage.startKnown(false)
}

// isWaiting reports whether replicas here wait for other nodes.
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

// doubtingHost is the host as the follower of placements sees it. Placements ask for replicas that must not
// start yet, because their disk may have been put back to an older copy.
type doubtingHost struct {
	*host.Host
	rollback *rollbackCheck
}

// StartReplica implements placement.Host.
func (h doubtingHost) StartReplica(spec shards.ReplicaSpec) error {
	c := h.rollback
	c.mu.Lock()
	defer c.mu.Unlock() // or it could be given up between the question and the start
	if isWaiting(c.memory[spec.Shard]) && c.dir.HasReplica(spec.Shard, spec.Replica) {
		return errPastOlder
	}
	return h.Host.StartReplica(spec)
}

func isWaiting(m internalv1.Memory) bool {
	return m == internalv1.Memory_MEMORY_UNSURE || m == internalv1.Memory_MEMORY_OLDER
}

// settlePast has replicas take part or give way, as far as those that were met can tell, and
// isolates the others. It returns why there are any.
func (c *rollbackCheck) settlePast(found []*internalv1.HelloResponse) error {
	id := c.dir.Identity()
	answers := c.answersOf(found)
	for _, other := range answers {
		c.directory.Seed(other.GetDirectory()) // it says which replicas there are
	}
	recorded := c.directory.Node(id.NodeID)
	forgot, known := c.forgot(recorded), false
	for _, other := range answers {
		word := other.GetDirectory().GetNodes()[id.NodeID]
		forgot, known = forgot || c.forgot(word), known || word != nil
	}
	replicas := c.dir.Replicas()
	// What is no copy says whether there are other voters; a copy has to ask, if it knows whom.
	others := slices.ContainsFunc(replicas, func(r datadir.Replica) bool { return c.replaceable(r.Shard, r.Replica) }) ||
		c.dir.IsCopied() && len(c.peers.others()) > 0
	switch {
	case forgot:
		return c.settleOlder(answers)
	case known, !others, recorded == nil, c.cfg.standalone(), c.cfg.AcceptOlderCopy: // one that was forgotten joins anew
		c.takePart(replicas, answers)
		return nil
	default:
		c.mu.Lock()
		defer c.mu.Unlock()
		c.memory = make(map[shards.ShardID]internalv1.Memory)
		for _, r := range replicas {
			c.memory[r.Shard] = internalv1.Memory_MEMORY_UNSURE
		}
		c.isolate(c.memory)
		return errPastUnknown
	}
}

// answersOf are the answers of other nodes of the cluster, by node.
func (c *rollbackCheck) answersOf(found []*internalv1.HelloResponse) map[string]*internalv1.HelloResponse {
	answers := make(map[string]*internalv1.HelloResponse)
	for _, other := range found {
		if other.GetClusterId() == c.clusterID() && other.GetNodeId() != c.id() {
			answers[other.GetNodeId()] = other
		}
	}
	return answers
}

// isolate lets the replicas in that do not wait.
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

// takePart lets in the replicas of a directory that nobody knows to be an older copy.
func (c *rollbackCheck) takePart(replicas []datadir.Replica, answers map[string]*internalv1.HelloResponse) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.memory = make(map[shards.ShardID]internalv1.Memory)
	forgotten := 0
	if c.dir.IsCopied() {
		for _, r := range replicas {
			c.memory[r.Shard] = internalv1.Memory_MEMORY_COPIED
			if b := c.ballot(r.Shard, answers); c.replaceable(r.Shard, r.Replica) && !b.remembers() {
				forgotten++
			}
		}
	}
	if forgotten > 0 {
		c.log.Warn("this data directory and those of most other nodes are copies, and the cluster goes on from them: what was written since is lost, unless a node that runs has it",
			"data_dir", c.cfg.DataDir, "replicas", forgotten)
	}
	c.isolate(c.memory)
}

// settleOlder settles what becomes of the replicas of an older copy, one by one.
func (c *rollbackCheck) settleOlder(answers map[string]*internalv1.HelloResponse) error {
	c.mu.Lock() // who asks from now on is told what is settled here
	defer c.mu.Unlock()
	if c.kept == nil {
		c.log.Error("this data directory is an older copy of what the node had: its replicas take no part, and are replaced once a quorum of other nodes runs. Start these. If they are lost, and what was written since the copy may be lost, start this node with --accept-older-copy",
			"data_dir", c.cfg.DataDir)
		c.kept, c.without = make(map[shards.ShardID]bool), make(map[string]string)
	}
	left := strings.HasPrefix(c.directory.Node(c.id()).GetBootId(), leftBehind)
	for _, other := range answers {
		left = left || strings.HasPrefix(other.GetDirectory().GetNodes()[c.id()].GetBootId(), leftBehind)
	}
	waited, hasty, waits := !c.hasty.IsZero() && time.Since(c.hasty) > startsWithin, false, false
	c.memory = make(map[shards.ShardID]internalv1.Memory)
	for _, r := range c.replicasOnRecord() {
		c.memory[r.Shard] = internalv1.Memory_MEMORY_OLDER
		b := c.ballot(r.Shard, answers)
		fate, early := b.judge(c.id())
		hasty = hasty || early
		switch {
		case c.kept[r.Shard]:
			c.memory[r.Shard] = internalv1.Memory_MEMORY_COPIED
		case fate == givesWay && (!early || waited), slices.Contains(c.dir.Outdated(), r), !c.dir.HasReplica(r.Shard, r.Replica), c.storage.host == nil:
			c.memory[r.Shard] = internalv1.Memory_MEMORY_REPLACED
			c.storage.distrust(r)
		case fate == takesPart && (!early || waited) && !left:
			c.memory[r.Shard], c.kept[r.Shard] = internalv1.Memory_MEMORY_COPIED, true
			for _, node := range b.absent() {
				c.without[node] = cmp.Or(c.without[node], leftBehind+rand.Text())
			}
			c.log.Error("most nodes of a shard were put back to older copies, and it goes on from these: what was written since is lost, unless a node that runs has it",
				"shard_id", uint64(r.Shard), "replica_id", r.Replica, "left_behind", b.absent())
		default:
			waits = true
		}
	}
	for _, r := range c.dir.Replicas() {
		if !c.replaceable(r.Shard, r.Replica) && c.mayHaveMore(r.Shard, answers) {
			c.memory[r.Shard], waits = internalv1.Memory_MEMORY_OLDER, true
		}
	}
	switch {
	case !hasty:
		c.hasty = time.Time{}
	case c.hasty.IsZero():
		c.hasty = time.Now()
	}
	c.isolate(c.memory)
	if waits {
		return errPastOlder
	}
	return nil
}

// mayHaveMore reports whether a shard that has no voters but one here, as far as is known, may have
// got others since the directory was copied. Those who were met may know less than they have:
// they are told of the catalog's changes, and may have ended before.
func (c *rollbackCheck) mayHaveMore(shard shards.ShardID, answers map[string]*internalv1.HelloResponse) bool {
	for id, node := range c.directory.Nodes() {
		if id == c.id() || node.GetState() == internalv1.NodeState_NODE_STATE_REMOVED {
			continue
		}
		if answer := answers[id]; answer == nil || slices.Contains(answer.GetShards(), uint64(shard)) {
			return true
		}
	}
	return false
}

// ballot is what the voters of a shard say. It needs past.mu.
func (c *rollbackCheck) ballot(shard shards.ShardID, answers map[string]*internalv1.HelloResponse) ballot {
	b := ballot{memory: make(map[string]internalv1.Memory)}
	for _, r := range c.directory.Placement(shard).GetReplicas() {
		node := r.GetNodeId()
		if r.GetState() != internalv1.ReplicaState_REPLICA_STATE_VOTER {
			continue
		}
		b.voters = append(b.voters, node)
		if answer, ok := answers[node]; ok {
			b.memory[node] = answer.GetMemory()[uint64(shard)]
		} else if time.Since(c.askedBy[node]) < askedLately {
			b.memory[node] = internalv1.Memory_MEMORY_UNSURE // it has just started
		}
		if node == c.id() {
			b.memory[node] = c.memory[shard]
		}
	}
	return b
}

// tellPast adds to an answer what another node must know of this one's past. It is for the
// node that asks.
func (c *rollbackCheck) tellPast(asks string, answer *internalv1.HelloResponse) {
	outdated := append(c.dir.Outdated(), c.storage.damaged.all()...)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.directory.Node(asks) != nil { // so there is a bound
		if c.askedBy == nil {
			c.askedBy = make(map[string]time.Time)
		}
		c.askedBy[asks] = time.Now()
	}
	for _, r := range c.dir.Replicas() {
		answer.Shards = append(answer.Shards, uint64(r.Shard))
	}
	answer.Memory = make(map[uint64]internalv1.Memory)
	for shard, memory := range c.memory {
		answer.Memory[uint64(shard)] = memory
	}
	for _, r := range c.replicasOnRecord() {
		if slices.Contains(outdated, r) {
			answer.Memory[uint64(r.Shard)] = internalv1.Memory_MEMORY_REPLACED
		}
	}
	if len(c.without) > 0 {
		answer.Directory = proto.CloneOf(answer.GetDirectory())
		for id, process := range c.without {
			if node := answer.GetDirectory().GetNodes()[id]; node != nil {
				node.BootId = process
			}
		}
	}
}

// settleWith settles what only the catalog knows: that this node was started since its
// directory was copied, though nobody who was asked knew it.
func (c *rollbackCheck) settleWith(recorded *internalv1.NodeRecord, found []*internalv1.HelloResponse) error {
	if !c.forgot(recorded) {
		return nil
	}
	answers, outdated := c.answersOf(found), c.dir.Outdated()
	c.mu.Lock()
	defer c.mu.Unlock()
	var gone []datadir.Replica
	for _, r := range c.replicasOnRecord() {
		if c.kept[r.Shard] || slices.Contains(outdated, r) {
			continue
		}
		b := c.ballot(r.Shard, answers)
		b.memory[c.id()] = internalv1.Memory_MEMORY_OLDER
		switch fate := b.review(); {
		case c.storage.host == nil, fate == givesWay: // without a host it cannot take part
			gone = append(gone, r)
		case fate == waits:
			return errors.New("another node is not sure yet whether its data directory is an older copy")
		}
	}
	for _, r := range gone {
		c.log.Error("this data directory is an older copy of what the node had: a replica is given up, and another one takes its place",
			"shard_id", uint64(r.Shard), "replica_id", r.Replica)
		c.storage.distrust(r)
	}
	return c.dir.NoteStart(c.bootID, recorded.GetBootId())
}

// leaveBehind has the catalog know who was left behind.
func (c *rollbackCheck) leaveBehind(ctx context.Context, cat *catalog.Catalog, records *catalog.Records) error {
	c.mu.Lock()
	without := maps.Clone(c.without)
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
		return fmt.Errorf("note which nodes were left behind: %w", err)
	}
	return nil
}

// endDoubts ends the doubts about the data directory: the cluster has taken the node in.
func (c *rollbackCheck) endDoubts() error {
	c.mu.Lock()
	c.memory, c.without = nil, nil
	c.mu.Unlock()
	return c.dir.Settle()
}

// companions are the peer addresses of the nodes that have voters of this node's shards.
func (c *rollbackCheck) companions() []string {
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

// replicasOnRecord are this node's replicas that others can replace, whether the data
// directory knows them or not.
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
