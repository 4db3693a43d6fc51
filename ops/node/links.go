package node

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/gateway/pipeline/peer"
	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/node/links"
	"github.com/flotillakv/flotilla/placement"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/raft/transport"
)

// healthInterval is short, so that a node has reported a slow disk before its neighbors find their own very slow.
const healthInterval = 500 * time.Millisecond

// cutOffAfter outlasts an election and the search for a detour.
const cutOffAfter = 15 * time.Second

// A BrokenLink is a port of a running node that another node cannot reach directly. Nodes are given by name.
type BrokenLink struct {
	From string `json:"from"`
	To   string `json:"to"`
	// Port is "peer" or "raft".
	Port string `json:"port"`
	// Via is the node that relays the traffic. It equals To if the detour uses that node's other port, and is empty if
	// there is no detour.
	Via string `json:"via,omitempty"`
}

func (l BrokenLink) String() string {
	detour := "traffic is relayed by " + l.Via
	switch l.Via {
	case "":
		detour = "there is no detour"
	case l.To:
		detour = "traffic uses its other port"
	}
	return fmt.Sprintf("%s cannot reach the %s port of %s; %s", l.From, l.Port, l.To, detour)
}

// startLinks starts probing the links to other nodes.
func (c *peerClient) startLinks(ctx context.Context) (func() error, error) {
	if c.cfg.standalone() {
		return noStop, nil
	}
	c.metrics.MustRegister(linkCollector{c, prometheus.NewDesc("flotilla_node_link_broken",
		"1 if this node cannot reach a port of another running node directly, otherwise 0.", []string{"from", "to", "port"}, nil)})
	c.metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "flotilla_node_unreliable", Help: "1 while this node gets no leaders, because it was cut off, lossy or much slower than its peers.",
	}, func() float64 {
		if fault, _ := c.links.Unreliable(); fault != "" {
			return 1
		}
		return 0
	}))
	return c.life.background(ctx, func(ctx context.Context) error {
		c.links.Run(ctx, c.usedPorts()...)
		return nil
	}), nil
}

// reportHealth passes the state of the local replicas to the link probes, which must never wait for the shards.
func (c *peerClient) reportHealth(ctx context.Context, replicas *host.Host) error {
	for range pacing.Every(ctx, healthInterval) {
		health := links.Health{SlowDisk: replicas.HasSlowDisk(), SyncTime: replicas.SyncTime()}
		for _, placed := range c.directory.Records().GetPlacements() {
			if voters := votingNodes(placed); len(voters) > 2 && slices.Contains(voters, c.id()) {
				health.Voters = append(health.Voters, voters)
			}
		}
		for _, s := range replicas.Replicas() {
			if s.HaltedAt != nil || s.ShardHalted || s.Leaderless > shards.LeaderlessMax {
				health.UnavailableShards = append(health.UnavailableShards, uint64(s.Shard))
			}
		}
		c.links.SetHealth(health)
	}
	return nil
}

func votingNodes(placed *internalv1.PlacementRecord) (ids []string) {
	for _, r := range placed.GetReplicas() {
		if r.GetState() == internalv1.ReplicaState_REPLICA_STATE_VOTER && !placed.GetRemoved() {
			ids = append(ids, r.GetNodeId())
		}
	}
	return ids
}

// cutOff returns an error if this node cannot reach the quorum of any shard. It is based on link probes rather than on Raft, so it
// also works without local replicas, and a halted shard makes no difference.
func (c *peerClient) cutOff() error {
	for _, placed := range c.directory.Records().GetPlacements() {
		if c.links.ReachedQuorum(votingNodes(placed), cutOffAfter) {
			return nil
		}
	}
	return fmt.Errorf("the node has had no contact with the quorum of any shard for %s", cutOffAfter)
}

// successors returns the other nodes that can take over leadership, best first.
func (c *peerClient) successors() []string { return placement.Successors(c.id(), c.directory, c.links) }

// usedPorts returns the ports of other nodes that this node has to reach.
func (c *peerClient) usedPorts() []string {
	if c.cfg.hosts() {
		return []string{peerListener, raftListener}
	}
	return []string{peerListener}
}

// connect is System.Dial with a detour around a broken link.
func (c *peerClient) connect(ctx context.Context, dialer *net.Dialer, address string) (net.Conn, error) {
	return c.links.Dial(ctx, address, func(ctx context.Context) (net.Conn, error) { return c.cfg.System.Dial(ctx, dialer, address) })
}

// brokenLinks returns the cluster's broken links, sorted by name.
func (c *peerClient) brokenLinks() (list []BrokenLink) {
	for _, l := range c.links.Broken() {
		list = append(list, BrokenLink{From: c.nameOf(l.From), To: c.nameOf(l.To), Port: l.Port, Via: c.nameOf(l.Via)})
	}
	slices.SortStableFunc(list, func(a, b BrokenLink) int { return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To)) })
	return list
}

// linkWarnings describes the cluster's broken links.
func (c *peerClient) linkWarnings() (warnings []string) {
	for _, l := range c.brokenLinks() {
		warnings = append(warnings, l.String())
	}
	return warnings
}

func (c *peerClient) nameOf(id string) string { return cmp.Or(c.directory.Node(id).GetName(), id) }

// linkNetwork implements links.Network.
type linkNetwork struct{ *peerClient }

func (n linkNetwork) Self() string { return n.id() }

func (n linkNetwork) Endpoints() (list []links.Endpoint) {
	if n.checkServing() != nil { // older nodes do not respond to probes
		return nil
	}
	for id, recorded := range n.directory.Nodes() {
		record := n.announced.current(id, recorded)
		if id == n.id() || recorded.GetState() == internalv1.NodeState_NODE_STATE_REMOVED {
			continue
		}
		list = append(list,
			links.Endpoint{Node: id, Port: peerListener, Address: record.GetPeerAddress()},
			links.Endpoint{Node: id, Port: raftListener, Address: record.GetRaftAddress()})
	}
	return slices.DeleteFunc(list, func(e links.Endpoint) bool { return e.Address == "" })
}

func (n linkNetwork) Dial(ctx context.Context, to links.Endpoint) (net.Conn, error) {
	source, dialer := sourceIP(n.cfg.ListenPeer), &net.Dialer{}
	if to.Port == raftListener && n.cfg.hosts() {
		source = sourceIP(n.cfg.ListenRaft)
	}
	if source != nil {
		dialer.LocalAddr = &net.TCPAddr{IP: source}
	}
	return n.cfg.System.Dial(ctx, dialer, to.Address)
}

func (n linkNetwork) Handshake(ctx context.Context, raw net.Conn, to links.Endpoint) (net.Conn, error) {
	security := n.auth.policy
	if to.Port == raftListener {
		return transport.OpenLink(ctx, transport.Config{NodeID: n.id(), ClusterID: n.clusterID(), TLS: security, Revocations: n.guard}, raw, to.Node, to.Address)
	}
	return peer.OpenLink(ctx, peer.PoolConfig{ClusterID: n.clusterID(), TLS: security, Revocations: n.guard}, raw, to.Node, to.Address)
}

func (n linkNetwork) Restored(to links.Endpoint) {
	if to.Port == peerListener { // Raft resends lost messages by itself
		n.pool.Reconnect(to.Node)
	}
}

// linkCollector exports the state of this node's outgoing links.
type linkCollector struct {
	peers *peerClient
	desc  *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (c linkCollector) Describe(out chan<- *prometheus.Desc) { out <- c.desc }

// Collect implements prometheus.Collector.
func (c linkCollector) Collect(out chan<- prometheus.Metric) {
	type target struct{ name, port string }
	values := make(map[target]float64)
	for _, e := range (linkNetwork{c.peers}).Endpoints() {
		if slices.Contains(c.peers.usedPorts(), e.Port) {
			values[target{c.peers.nameOf(e.Node), e.Port}] = 0
		}
	}
	for _, l := range c.peers.links.Broken() {
		if l.From == c.peers.id() {
			values[target{c.peers.nameOf(l.To), l.Port}] = 1
		}
	}
	for to, value := range values {
		out <- prometheus.MustNewConstMetric(c.desc, prometheus.GaugeValue, value, c.peers.cfg.Name, to.name, to.port)
	}
}
