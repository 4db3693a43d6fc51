package chaos

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/inprocess"
)

// The cluster must tolerate delays up to these limits with its default settings.
const (
	syncDelayMax = 400 * time.Millisecond
	// linkDelayMax is the maximum one-way network delay.
	linkDelayMax = 50 * time.Millisecond
	nodePauseMax = 8 * time.Second
)

// A lastingFault is a fault that stays in effect until the test's sequence of faults ends. The only exception is a node pause, which ends
// by itself.
type lastingFault struct {
	name   string
	inject func(*degradedCluster)
}

var lastingFaults = []lastingFault{
	{"slow disks", (*degradedCluster).slowDisks},
	{"cut link", (*degradedCluster).cutLink},
	{"one-way link", (*degradedCluster).cutOneWay},
	{"blocked peer port", func(c *degradedCluster) { c.blockPort(c.PeerAddress) }},
	{"blocked Raft port", func(c *degradedCluster) { c.blockPort(c.RaftAddress) }},
	{"blocked API port", (*degradedCluster).blockAPI},
	{"network delay", (*degradedCluster).delayLinks},
	{"paused node", (*degradedCluster).pauseNode},
	{"clock step", (*degradedCluster).stepClock},
	{"paused placement", func(c *degradedCluster) { c.operate("placement", "pause") }},
	{"added shard", (*degradedCluster).addShard},
}

func chooseLastingFaults(seed uint64) (chosen []lastingFault) {
	for _, i := range rand.New(rand.NewPCG(seed, 1)).Perm(len(lastingFaults))[:faultsPerSchedule] {
		chosen = append(chosen, lastingFaults[i])
	}
	return chosen
}

func (c *degradedCluster) slowDisks() {
	c.slow = true
	delay := pick(c.random, syncDelayMax, c.between(syncDelayMax/8, syncDelayMax))
	for _, node := range c.victims()[:pick(c.random, len(c.Nodes), 1+c.random.IntN(len(c.Nodes)))] {
		c.logf("each sync of n%d takes %s", node+1, delay)
		c.disks[node].set(func(s *slowLog) { s.delay = delay })
	}
}

// breakLinks selects the network links to break. They connect a node of the minority with one other node or with all other nodes, and are
// either all inbound or all outbound.
func (c *degradedCluster) breakLinks() (links [][2]int) {
	c.breaks++
	node, inbound := pick(c.random, c.minority...), c.oneIn(2)
	others := slices.DeleteFunc(c.victims(), func(other int) bool { return other == node })
	for _, other := range others[:pick(c.random, 1, len(others))] {
		if inbound {
			links = append(links, [2]int{other, node})
		} else {
			links = append(links, [2]int{node, other})
		}
	}
	return links
}

func (c *degradedCluster) drop(from, to int) {
	c.logf("packets from n%d to n%d are dropped", from+1, to+1)
	c.changeLink(from, to, func(l *faultnet.Condition) { l.Cut = true })
}

func (c *degradedCluster) cutLink() {
	for _, link := range c.breakLinks() {
		c.drop(link[0], link[1])
		c.drop(link[1], link[0])
	}
}

func (c *degradedCluster) cutOneWay() {
	for _, link := range c.breakLinks() {
		c.drop(link[0], link[1])
	}
}

// firewallRule randomly chooses between silently dropping packets and resetting connections.
func (c *degradedCluster) firewallRule() faultnet.Condition {
	rejects := c.oneIn(3)
	return faultnet.Condition{Cut: !rejects, Reset: rejects}
}

func (c *degradedCluster) blockPort(address func(node int) string) {
	rule := c.firewallRule()
	for _, link := range c.breakLinks() {
		c.logf("connections from n%d to n%d are %s", link[0]+1, link[1]+1, rule)
		c.network.SetPort(link[0], address(link[1]), rule)
	}
}

func (c *degradedCluster) blockAPI() {
	c.breaks++
	node, rule := pick(c.random, c.minority...), c.firewallRule()
	if c.oneIn(3) {
		c.logf("packets from n%d to clients are dropped", node+1)
		c.changeLink(node, clientHost, func(l *faultnet.Condition) { l.Cut = true })
		return
	}
	c.logf("connections from clients to n%d are %s", node+1, rule)
	c.network.SetPort(clientHost, c.apiRelays[c.apiAddress(node)], rule)
}

func (c *degradedCluster) delayLinks() {
	c.slow = true
	delay := pick(c.random, linkDelayMax, c.between(time.Millisecond, linkDelayMax))
	for _, node := range c.victims()[:pick(c.random, 1, len(c.Nodes))] {
		c.logf("the links of n%d take %s", node+1, delay)
		for other := range c.Nodes {
			c.changeLink(node, other, func(l *faultnet.Condition) { l.Delay = delay })
			c.changeLink(other, node, func(l *faultnet.Condition) { l.Delay = delay })
		}
	}
}

// pauseNode delays a node's network traffic and log syncs. Unlike with SIGSTOP, the node's timers still fire, because
// goroutines cannot be stopped.
func (c *degradedCluster) pauseNode() {
	node, pause := pick(c.random, c.minority...), c.between(500*time.Millisecond, nodePauseMax)
	c.logf("n%d pauses for %s", node+1, pause)
	c.disks[node].set(func(s *slowLog) { s.pausedUntil = time.Now().Add(pause) })
	for _, other := range slices.Concat(c.minority, c.majority, []int{clientHost}) {
		for _, link := range [][2]int{{node, other}, {other, node}} {
			before := c.links[link]
			c.network.Set(link[0], link[1], faultnet.Condition{Cut: true})
			time.AfterFunc(pause, func() { c.network.Set(link[0], link[1], before) })
		}
	}
}

func (c *degradedCluster) stepClock() {
	node, step := c.victims()[0], pick(c.random, 20*time.Second, 8*time.Hour, 365*24*time.Hour)
	step = pick(c.random, step, -step)
	c.logf("the clock of n%d steps by %s", node+1, step)
	inprocess.StepClock(c.Nodes[node], step)
}

// addShard adds a shard and a tenant. The tenant is placed on the new shard if the shard is ready.
func (c *degradedCluster) addShard() {
	c.operate("shard", "add")
	<-time.After(c.between(0, recoveryMax))
	c.addTenant(tenancy.PlanStandard)
}
