package linear

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	// tenantShard is the shard of the tenant's default namespace.
	tenantShard = 2
	// dataShards is how many shards hold namespaces, beside the system shard.
	dataShards = 3
	// recoverMax is how long a cluster may take to recover fully.
	recoverMax = 2 * time.Minute
)

// A nemesis injects seeded random faults into a cluster.
type nemesis struct {
	t       *testing.T
	cluster *process.Cluster
	network *faultnet.Network
	random  *rand.Rand
	began   time.Time

	faults   []process.Faults // indexed by node
	launched map[int]bool     // nodes that were started but not yet seen ready
}

// fault is a failure of one node. begin injects it, and returns a function that undoes it.
type fault struct {
	name  string
	begin func(n *nemesis, node int) (end func())
	// alone is set if the fault requires the other nodes to be healthy.
	alone bool
}

// allFaults lists the faults that can be injected.
func allFaults() []fault {
	return []fault{
		{name: "killed", begin: (*nemesis).kill},
		{name: "paused", begin: (*nemesis).pause},
		{name: "cut off", begin: (*nemesis).cutOff},
		{name: "cut from one other", begin: (*nemesis).split},
		{name: "not heard", begin: (*nemesis).mute},
		{name: "hearing nobody", begin: (*nemesis).deafen},
		{name: "disconnected", begin: (*nemesis).disconnect},
		{name: "on slow links", begin: (*nemesis).slowLinks},
		{name: "on a slow disk", begin: (*nemesis).slowDisk},
		{name: "stopped, so that others lead", begin: (*nemesis).stop, alone: true},
		{name: "replaced", begin: (*nemesis).replace, alone: true},
		{name: "killed with all others", begin: (*nemesis).killAll, alone: true},
		{name: "set to another time", begin: (*nemesis).setClock, alone: true},
	}
}

func newNemesis(t *testing.T, c *process.Cluster, network *faultnet.Network, random *rand.Rand) *nemesis {
	t.Helper()
	return &nemesis{
		t: t, cluster: c, network: network, random: random, began: time.Now(),
		faults: make([]process.Faults, len(c.Nodes)), launched: make(map[int]bool),
	}
}

// strike briefly injects a fault, sometimes together with a second fault, and waits until the cluster has recovered.
func (n *nemesis) strike(f fault) {
	n.t.Helper()
	node := n.victim()
	n.say("n%d is %s", node+1, f.name)
	ends := []func(){f.begin(n, node)}
	if second := n.drawSecond(); !f.alone && !second.alone {
		n.moment(0, 500*time.Millisecond)
		other := (node + 1 + n.random.IntN(len(n.cluster.Nodes)-1)) % len(n.cluster.Nodes)
		n.say("n%d is %s", other+1, second.name)
		ends = append(ends, second.begin(n, other))
	}
	if process.Slow() && n.random.IntN(5) == 0 { // long enough for nodes to be marked as dead
		n.moment(5*time.Second, 20*time.Second)
	} else {
		n.moment(300*time.Millisecond, 2500*time.Millisecond)
	}
	for _, end := range ends {
		end()
	}
	n.recover()
}

// drawSecond picks a second fault one time in four. Otherwise it returns a fault with alone set, which the caller skips.
func (n *nemesis) drawSecond() fault {
	faults := allFaults()
	if n.random.IntN(4) > 0 {
		return fault{alone: true}
	}
	return faults[n.random.IntN(len(faults))]
}

// victim picks a random node, usually a shard leader.
func (n *nemesis) victim() int {
	shard, node := uint64(1+n.random.IntN(1+dataShards)), n.random.IntN(len(n.cluster.Nodes))
	if n.random.IntN(3) == 0 {
		return node
	}
	if leader := n.cluster.Leader(shard); leader >= 0 {
		return leader
	}
	return node
}

// recover waits until all nodes serve, and every shard is on all of them.
func (n *nemesis) recover() {
	n.t.Helper()
	for node := range n.launched {
		n.cluster.Nodes[node].WaitReady(n.t)
	}
	clear(n.launched)
	for node := range n.cluster.Nodes {
		n.cluster.WaitReplicated(n.t, node, len(n.cluster.Nodes), recoverMax)
		kv := n.cluster.Client(n.t, node).Namespace(n.cluster.Info.Namespace).KV
		require.Eventually(n.t, func() bool {
			_, err := kv.Put(n.t.Context(), fmt.Sprintf("well/%d", node), nil, nil)
			return err == nil
		}, recoverMax, 50*time.Millisecond, "n%d does not write", node+1)
	}
	n.say("all is well again")
}

func (n *nemesis) say(format string, args ...any) {
	n.t.Helper()
	n.t.Logf("%6.2fs %s", time.Since(n.began).Seconds(), fmt.Sprintf(format, args...))
}

// moment sleeps for a random duration between from and to, to vary the timing of faults.
func (n *nemesis) moment(from, to time.Duration) {
	<-time.After(from + time.Duration(n.random.Int64N(int64(to-from))))
}

func (n *nemesis) kill(node int) func() {
	n.cluster.Nodes[node].Kill(n.t)
	return func() { n.launch(node) }
}

func (n *nemesis) killAll(int) func() {
	for _, node := range n.cluster.Nodes {
		node.Kill(n.t)
	}
	return func() {
		for node := range n.cluster.Nodes {
			n.launch(node)
		}
	}
}

func (n *nemesis) launch(node int) {
	n.cluster.Nodes[node].Launch(n.t)
	n.launched[node] = true
}

// stop shuts a node down gracefully, which transfers its leadership first.
//
// If calls to an overloaded cluster use up most of the shutdown's time limit, the node may have to exit while its store is still
// flushing or compacting. That is equivalent to a crash, so the test continues. Any other failure to shut down fails the test.
func (n *nemesis) stop(node int) func() {
	p := n.cluster.Nodes[node]
	if code, _ := p.End(n.t, false); code != 0 {
		require.Regexp(n.t, `canceled requests that did not finish before the shutdown|pebble/v2\.\(\*DB\)\.(flush|compact)`, p.Output())
		require.Contains(n.t, p.Output(), "it hung while stopping the store")
		n.t.Logf("n%d ran out of time to shut down", node+1)
	}
	return func() { n.launch(node) }
}

// replace deletes a node's data, and replaces it with an empty node of the same name.
func (n *nemesis) replace(node int) func() {
	n.cluster.Nodes[node].Kill(n.t)
	n.cluster.Nodes[node].Wipe(n.t)
	return func() { n.launch(node) }
}

func (n *nemesis) pause(node int) func() {
	n.cluster.Nodes[node].Pause(n.t)
	return func() { n.cluster.Nodes[node].Resume(n.t) }
}

// links sets the conditions of a node's outgoing and incoming links.
func (n *nemesis) links(node int, from, to faultnet.Condition) func() {
	for other := range n.cluster.Nodes {
		if other != node {
			n.network.Set(node, other, from)
			n.network.Set(other, node, to)
		}
	}
	return n.network.Heal
}

func (n *nemesis) cutOff(node int) func() {
	return n.links(node, faultnet.Condition{Cut: true}, faultnet.Condition{Cut: true})
}

func (n *nemesis) mute(node int) func() {
	return n.links(node, faultnet.Condition{Cut: true}, faultnet.Condition{})
}

func (n *nemesis) deafen(node int) func() {
	return n.links(node, faultnet.Condition{}, faultnet.Condition{Cut: true})
}

func (n *nemesis) disconnect(node int) func() {
	return n.links(node, faultnet.Condition{Reset: true}, faultnet.Condition{Reset: true})
}

func (n *nemesis) slowLinks(node int) func() {
	slow := faultnet.Condition{
		Delay:          time.Duration(n.random.IntN(150)) * time.Millisecond,
		BytesPerSecond: (64 + n.random.IntN(1024)) << 10,
	}
	return n.links(node, slow, slow)
}

// split cuts the link between two nodes; the third reaches both.
func (n *nemesis) split(node int) func() {
	n.network.SetBetween(node, (node+1)%len(n.cluster.Nodes), faultnet.Condition{Cut: true})
	return n.network.Heal
}

func (n *nemesis) slowDisk(node int) func() {
	n.set(node, func(f *process.Faults) { f.SyncDelayMS = 10 + n.random.Int64N(190) })
	return func() { n.set(node, func(f *process.Faults) { f.SyncDelayMS = 0 }) }
}

// setClock skews a node's clock and restarts the node, so that leadership moves between clocks that disagree. The skew is at most 20
// minutes: an hour would trigger compaction of the history that the checker needs.
func (n *nemesis) setClock(node int) func() {
	seconds := 1 + n.random.Int64N(1200)
	if n.random.IntN(2) == 0 {
		seconds = -seconds
	}
	n.say("by %d seconds", seconds)
	n.set(node, func(f *process.Faults) { f.ClockStepSeconds = seconds })
	n.moment(300*time.Millisecond, time.Second)
	n.cluster.Nodes[node].Stop(n.t)
	n.launch(node)
	return func() {
		n.set(node, func(f *process.Faults) { f.ClockStepSeconds = 0 })
	}
}

func (n *nemesis) set(node int, change func(*process.Faults)) {
	n.t.Helper()
	change(&n.faults[node])
	n.cluster.SetFaults(n.t, node, n.faults[node])
}
