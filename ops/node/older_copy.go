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

// past is what the node has found out about that.
type past struct {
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

// noteStart records that this process uses the data directory.
func (n *Node) noteStart() error {
	if n.cfg.AcceptOlderCopy {
		if err := n.dir.Trust(); err != nil {
			return err
		}
	}
	recorded := n.directory.Node(n.dir.Identity().NodeID)
	if n.forgot(recorded) {
		recorded = nil // what becomes of its replicas is not settled yet
	}
	return n.dir.NoteStart(n.bootID, recorded.GetBootId())
}

// forgot reports whether the node was started, as others recorded, on another state of the
// data directory than this one.
func (n *Node) forgot(recorded *internalv1.NodeRecord) bool {
	return !n.cfg.AcceptOlderCopy && catalog.SupportedLevel(recorded) >= levelStarts && recorded.GetBootId() != n.bootID && n.dir.IsOlderCopy(recorded.GetBootId())
}

// askPast waits until it is settled what this node's replicas do.
func (n *Node) askPast(ctx context.Context) error {
	if !n.doubts {
		return nil
	}
	err := again(ctx, n.cfg.Log, "asking others about this node's past", func(ctx context.Context) error {
		addresses := n.others()
		found, err := n.meet(ctx, addresses)
		if len(addresses) > meetMax { // so not all of them were asked
			companions, _ := n.meet(ctx, n.companions())
			found = append(found, companions...)
		}
		if err := n.checkGivenUp(found); err != nil {
			return final(err)
		}
		if waits := n.settlePast(found); waits != nil {
			return errors.Join(waits, err)
		}
		return nil
	})
	if err != nil || n.host == nil {
		return err
	}
	return n.startKnown(false)
}

// waits reports whether replicas here wait for other nodes.
func (p *past) waits() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, memory := range p.memory {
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
	node *Node
}

// StartReplica implements placement.Host.
func (h doubtingHost) StartReplica(spec shards.ReplicaSpec) error {
	p := &h.node.past
	p.mu.Lock()
	defer p.mu.Unlock() // or it could be given up between the question and the start
	if isWaiting(p.memory[spec.Shard]) && h.node.dir.HasReplica(spec.Shard, spec.Replica) {
		return errPastOlder
	}
	return h.Host.StartReplica(spec)
}

func isWaiting(m internalv1.Memory) bool {
	return m == internalv1.Memory_MEMORY_UNSURE || m == internalv1.Memory_MEMORY_OLDER
}

// settlePast has replicas take part or give way, as far as those that were met can tell, and
// isolates the others. It returns why there are any.
func (n *Node) settlePast(found []*internalv1.HelloResponse) error {
	id := n.dir.Identity()
	answers := n.answersOf(found)
	for _, other := range answers {
		n.directory.Seed(other.GetDirectory()) // it says which replicas there are
	}
	recorded := n.directory.Node(id.NodeID)
	forgot, known := n.forgot(recorded), false
	for _, other := range answers {
		word := other.GetDirectory().GetNodes()[id.NodeID]
		forgot, known = forgot || n.forgot(word), known || word != nil
	}
	replicas := n.dir.Replicas()
	// What is no copy says whether there are other voters; a copy has to ask, if it knows whom.
	others := slices.ContainsFunc(replicas, func(r datadir.Replica) bool { return n.replaceable(r.Shard, r.Replica) }) ||
		n.dir.IsCopied() && len(n.others()) > 0
	switch {
	case forgot:
		return n.settleOlder(answers)
	case known, !others, recorded == nil, n.alone(), n.cfg.AcceptOlderCopy: // one that was forgotten joins anew
		n.takePart(replicas, answers)
		return nil
	default:
		n.past.mu.Lock()
		defer n.past.mu.Unlock()
		n.past.memory = make(map[shards.ShardID]internalv1.Memory)
		for _, r := range replicas {
			n.past.memory[r.Shard] = internalv1.Memory_MEMORY_UNSURE
		}
		n.isolate(n.past.memory)
		return errPastUnknown
	}
}

// answersOf are the answers of other nodes of the cluster, by node.
func (n *Node) answersOf(found []*internalv1.HelloResponse) map[string]*internalv1.HelloResponse {
	answers := make(map[string]*internalv1.HelloResponse)
	for _, other := range found {
		if other.GetClusterId() == n.dir.Identity().ClusterID && other.GetNodeId() != n.dir.Identity().NodeID {
			answers[other.GetNodeId()] = other
		}
	}
	return answers
}

// isolate lets the replicas in that do not wait.
func (n *Node) isolate(memory map[shards.ShardID]internalv1.Memory) {
	var waiting []shards.ShardID
	for shard, m := range memory {
		if isWaiting(m) {
			waiting = append(waiting, shard)
		}
	}
	if n.host != nil {
		n.host.Isolate(waiting)
	}
}

// takePart lets in the replicas of a directory that nobody knows to be an older copy.
func (n *Node) takePart(replicas []datadir.Replica, answers map[string]*internalv1.HelloResponse) {
	p := &n.past
	p.mu.Lock()
	defer p.mu.Unlock()
	p.memory = make(map[shards.ShardID]internalv1.Memory)
	forgotten := 0
	if n.dir.IsCopied() {
		for _, r := range replicas {
			p.memory[r.Shard] = internalv1.Memory_MEMORY_COPIED
			if b := n.ballot(r.Shard, answers); n.replaceable(r.Shard, r.Replica) && !b.remembers() {
				forgotten++
			}
		}
	}
	if forgotten > 0 {
		n.cfg.Log.Warn("this data directory and those of most other nodes are copies, and the cluster goes on from them: what was written since is lost, unless a node that runs has it",
			"data_dir", n.cfg.DataDir, "replicas", forgotten)
	}
	n.isolate(p.memory)
}

// settleOlder settles what becomes of the replicas of an older copy, one by one.
func (n *Node) settleOlder(answers map[string]*internalv1.HelloResponse) error {
	p := &n.past
	p.mu.Lock() // who asks from now on is told what is settled here
	defer p.mu.Unlock()
	if p.kept == nil {
		n.cfg.Log.Error("this data directory is an older copy of what the node had: its replicas take no part, and are replaced once a quorum of other nodes runs. Start these. If they are lost, and what was written since the copy may be lost, start this node with --accept-older-copy",
			"data_dir", n.cfg.DataDir)
		p.kept, p.without = make(map[shards.ShardID]bool), make(map[string]string)
	}
	left := strings.HasPrefix(n.directory.Node(n.dir.Identity().NodeID).GetBootId(), leftBehind)
	for _, other := range answers {
		left = left || strings.HasPrefix(other.GetDirectory().GetNodes()[n.dir.Identity().NodeID].GetBootId(), leftBehind)
	}
	waited, hasty, waits := !p.hasty.IsZero() && time.Since(p.hasty) > startsWithin, false, false
	p.memory = make(map[shards.ShardID]internalv1.Memory)
	for _, r := range n.replicasOnRecord() {
		p.memory[r.Shard] = internalv1.Memory_MEMORY_OLDER
		b := n.ballot(r.Shard, answers)
		fate, early := b.judge(n.dir.Identity().NodeID)
		hasty = hasty || early
		switch {
		case p.kept[r.Shard]:
			p.memory[r.Shard] = internalv1.Memory_MEMORY_COPIED
		case fate == givesWay && (!early || waited), slices.Contains(n.dir.Outdated(), r), !n.dir.HasReplica(r.Shard, r.Replica), n.host == nil:
			p.memory[r.Shard] = internalv1.Memory_MEMORY_REPLACED
			n.distrust(r)
		case fate == takesPart && (!early || waited) && !left:
			p.memory[r.Shard], p.kept[r.Shard] = internalv1.Memory_MEMORY_COPIED, true
			for _, node := range b.absent() {
				p.without[node] = cmp.Or(p.without[node], leftBehind+rand.Text())
			}
			n.cfg.Log.Error("most nodes of a shard were put back to older copies, and it goes on from these: what was written since is lost, unless a node that runs has it",
				"shard_id", uint64(r.Shard), "replica_id", r.Replica, "left_behind", b.absent())
		default:
			waits = true
		}
	}
	for _, r := range n.dir.Replicas() {
		if !n.replaceable(r.Shard, r.Replica) && n.mayHaveMore(r.Shard, answers) {
			p.memory[r.Shard], waits = internalv1.Memory_MEMORY_OLDER, true
		}
	}
	switch {
	case !hasty:
		p.hasty = time.Time{}
	case p.hasty.IsZero():
		p.hasty = time.Now()
	}
	n.isolate(p.memory)
	if waits {
		return errPastOlder
	}
	return nil
}

// mayHaveMore reports whether a shard that has no voters but one here, as far as is known, may have
// got others since the directory was copied. Those who were met may know less than they have:
// they are told of the catalog's changes, and may have ended before.
func (n *Node) mayHaveMore(shard shards.ShardID, answers map[string]*internalv1.HelloResponse) bool {
	for id, node := range n.directory.Nodes() {
		if id == n.dir.Identity().NodeID || node.GetState() == internalv1.NodeState_NODE_STATE_REMOVED {
			continue
		}
		if answer := answers[id]; answer == nil || slices.Contains(answer.GetShards(), uint64(shard)) {
			return true
		}
	}
	return false
}

// distrust gives a replica up.
func (n *Node) distrust(r datadir.Replica) {
	if n.host != nil {
		n.host.Distrust(r.Shard, r.Replica)
		return
	}
	if err := n.dir.DistrustReplica(r.Shard, r.Replica); err != nil {
		n.cfg.Log.Error("it is not kept that a replica must not start again", "shard_id", uint64(r.Shard), "replica_id", r.Replica, "err", err)
	}
}

// ballot is what the voters of a shard say. It needs past.mu.
func (n *Node) ballot(shard shards.ShardID, answers map[string]*internalv1.HelloResponse) ballot {
	b := ballot{memory: make(map[string]internalv1.Memory)}
	for _, r := range n.directory.Placement(shard).GetReplicas() {
		node := r.GetNodeId()
		if r.GetState() != internalv1.ReplicaState_REPLICA_STATE_VOTER {
			continue
		}
		b.voters = append(b.voters, node)
		if answer, ok := answers[node]; ok {
			b.memory[node] = answer.GetMemory()[uint64(shard)]
		} else if time.Since(n.past.askedBy[node]) < askedLately {
			b.memory[node] = internalv1.Memory_MEMORY_UNSURE // it has just started
		}
		if node == n.dir.Identity().NodeID {
			b.memory[node] = n.past.memory[shard]
		}
	}
	return b
}

// tellPast adds to an answer what another node must know of this one's past. It is for the
// node that asks.
func (n *Node) tellPast(asks string, answer *internalv1.HelloResponse) {
	outdated := append(n.dir.Outdated(), n.damaged.all()...)
	p := &n.past
	p.mu.Lock()
	defer p.mu.Unlock()
	if n.directory.Node(asks) != nil { // so there is a bound
		if p.askedBy == nil {
			p.askedBy = make(map[string]time.Time)
		}
		p.askedBy[asks] = time.Now()
	}
	for _, r := range n.dir.Replicas() {
		answer.Shards = append(answer.Shards, uint64(r.Shard))
	}
	answer.Memory = make(map[uint64]internalv1.Memory)
	for shard, memory := range p.memory {
		answer.Memory[uint64(shard)] = memory
	}
	for _, r := range n.replicasOnRecord() {
		if slices.Contains(outdated, r) {
			answer.Memory[uint64(r.Shard)] = internalv1.Memory_MEMORY_REPLACED
		}
	}
	if len(p.without) > 0 {
		answer.Directory = proto.CloneOf(answer.GetDirectory())
		for id, process := range p.without {
			if node := answer.GetDirectory().GetNodes()[id]; node != nil {
				node.BootId = process
			}
		}
	}
}

// settleWith settles what only the catalog knows: that this node was started since its
// directory was copied, though nobody who was asked knew it.
func (n *Node) settleWith(recorded *internalv1.NodeRecord, found []*internalv1.HelloResponse) error {
	if !n.forgot(recorded) {
		return nil
	}
	answers, outdated := n.answersOf(found), n.dir.Outdated()
	p := &n.past
	p.mu.Lock()
	defer p.mu.Unlock()
	var gone []datadir.Replica
	for _, r := range n.replicasOnRecord() {
		if p.kept[r.Shard] || slices.Contains(outdated, r) {
			continue
		}
		b := n.ballot(r.Shard, answers)
		b.memory[n.dir.Identity().NodeID] = internalv1.Memory_MEMORY_OLDER
		switch fate := b.review(); {
		case n.host == nil, fate == givesWay: // without a host it cannot take part
			gone = append(gone, r)
		case fate == waits:
			return errors.New("another node is not sure yet whether its data directory is an older copy")
		}
	}
	for _, r := range gone {
		n.cfg.Log.Error("this data directory is an older copy of what the node had: a replica is given up, and another one takes its place",
			"shard_id", uint64(r.Shard), "replica_id", r.Replica)
		n.distrust(r)
	}
	return n.dir.NoteStart(n.bootID, recorded.GetBootId())
}

// leaveBehind has the catalog know who was left behind.
func (n *Node) leaveBehind(ctx context.Context, records *catalog.Records) error {
	n.past.mu.Lock()
	without := maps.Clone(n.past.without)
	n.past.mu.Unlock()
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
	if err := n.catalog.Commit(ctx, change); err != nil {
		return fmt.Errorf("note which nodes were left behind: %w", err)
	}
	return nil
}

// endDoubts ends the doubts about the data directory: the cluster has taken the node in.
func (n *Node) endDoubts() error {
	n.past.mu.Lock()
	n.past.memory, n.past.without = nil, nil
	n.past.mu.Unlock()
	return n.dir.Settle()
}

// companions are the peer addresses of the nodes that have voters of this node's shards.
func (n *Node) companions() []string {
	addresses := make(map[string]bool)
	for _, r := range n.replicasOnRecord() {
		for _, other := range n.directory.Placement(r.Shard).GetReplicas() {
			if address := n.peerAddress(other.GetNodeId()); address != "" && other.GetNodeId() != n.dir.Identity().NodeID {
				addresses[address] = true
			}
		}
	}
	return slices.Collect(maps.Keys(addresses))
}

// replicasOnRecord are this node's replicas that others can replace, whether the data
// directory knows them or not.
func (n *Node) replicasOnRecord() (list []datadir.Replica) {
	for id, placed := range n.directory.Records().GetPlacements() {
		for _, r := range placed.GetReplicas() {
			if r.GetNodeId() == n.dir.Identity().NodeID && r.GetState() != internalv1.ReplicaState_REPLICA_STATE_ADDING &&
				n.replaceable(shards.ShardID(id), r.GetReplicaId()) {
				list = append(list, datadir.Replica{Shard: shards.ShardID(id), Replica: r.GetReplicaId()})
			}
		}
	}
	return list
}
