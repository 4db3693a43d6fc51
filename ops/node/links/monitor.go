package links

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

const (
	// reportTTL is how long the last report of a silent node is used.
	reportTTL = 10 * time.Second
	// settleTime is how long all nodes take to report a fault, once the first has.
	settleTime = 3 * time.Second
)

// An Endpoint is the peer port or the Raft port of a node.
type Endpoint struct{ Node, Port, Address string }

// Broken is a broken link. Nodes are given by ID.
type Broken struct {
	From, To, Port string
	// Via is the node that relays the traffic. It equals To if the detour uses that node's other port, and is empty if
	// there is no detour.
	Via string
}

// Health is what a node reports about its replicas. Probes carry it, because they need neither a disk nor a quorum.
type Health struct {
	SlowDisk bool
	// UnavailableShards lists the shards that have halted on the node, or have no leader there.
	UnavailableShards []uint64
	// SyncTime is the typical duration of a sync of the Raft log, or 0 if it is unknown.
	SyncTime time.Duration
	// Voters has the IDs of the voting nodes of each shard whose leadership can move to or from this node. It is not sent.
	Voters [][]string
}

// Network connects a Monitor to its node.
type Network interface {
	// Self returns this node's ID.
	Self() string
	// Endpoints returns the ports of the other nodes that accept link connections.
	Endpoints() []Endpoint
	// Dial connects to an endpoint directly.
	Dial(ctx context.Context, to Endpoint) (net.Conn, error)
	// Handshake opens a link connection on raw. The other node passes its end to Monitor.Serve.
	Handshake(ctx context.Context, raw net.Conn, to Endpoint) (net.Conn, error)
	// Restored announces that an endpoint is dialed directly again. Its tunnels are closed a few seconds later.
	Restored(to Endpoint)
}

// A Monitor probes a node's links and serves the link connections of other nodes. It is safe for concurrent use.
type Monitor struct {
	network Network
	log     *slog.Logger
	stopped chan struct{}
	process uint64

	mu        sync.Mutex
	health    Health // of this node
	endpoints []Endpoint
	listeners map[string]*listener // by port
	states    map[Endpoint]state   // of the endpoints that are being probed
	reports   map[string]report    // by node ID
	contacts  map[string]*contact  // by node ID
	own       reliability
	dialed    map[*dialedConn]struct{}
	// roundTrips has the durations of the latest direct probes of each endpoint, oldest first.
	roundTrips map[Endpoint][]time.Duration
	// latest has the cluster's broken links since changedAt, and settled the last set that lasted for settleTime.
	latest, settled []Broken
	changedAt       time.Time
}

// state describes an outgoing link. The zero value is a healthy link.
type state struct {
	// via is the relay of the detour, if there is one.
	via Endpoint
	// down is set if no route works.
	down bool
	// broken is set if the direct route fails although the node is responsive (N1).
	broken bool
}

// report is the last probe or probe response from a node.
type report struct {
	at     time.Time
	broken []*internalv1.BrokenLink
	health Health
}

// New returns a Monitor. All connections are direct until Run is called.
func New(network Network, log *slog.Logger) *Monitor {
	return &Monitor{
		network: network, log: log, stopped: make(chan struct{}), listeners: make(map[string]*listener),
		states: make(map[Endpoint]state), reports: make(map[string]report), dialed: make(map[*dialedConn]struct{}),
		roundTrips: make(map[Endpoint][]time.Duration), contacts: make(map[string]*contact),
		process: rand.Uint64() | 1, //nolint:gosec // it only tells restarts apart
	}
}

// Run probes the given ports of all other nodes until ctx is done. It then closes the connections that it serves.
func (m *Monitor) Run(ctx context.Context, ports ...string) {
	var probers sync.WaitGroup
	defer probers.Wait()
	defer close(m.stopped)
	for range pacing.Every(ctx, probeInterval) {
		endpoints := m.network.Endpoints()
		m.mu.Lock()
		contacts := make(map[string]*contact)
		for _, to := range endpoints {
			contacts[to.Node] = cmp.Or(m.contacts[to.Node], &contact{reached: time.Now()})
			if _, probed := m.states[to]; !probed && slices.Contains(ports, to.Port) {
				m.states[to] = state{}
				probers.Go(func() { (&prober{Monitor: m, to: to}).run(ctx) })
			}
		}
		m.endpoints, m.contacts = endpoints, contacts
		maps.DeleteFunc(m.reports, func(_ string, r report) bool { return time.Since(r.at) > reportTTL })
		m.compareDisks()
		m.mu.Unlock()
		m.settle(m.Broken())
	}
}

// Broken returns the cluster's broken links, in a stable order.
func (m *Monitor) Broken() (list []Broken) {
	add := func(from string, links []*internalv1.BrokenLink) {
		for _, l := range links {
			list = append(list, Broken{From: from, To: l.GetNodeId(), Port: l.GetPort(), Via: l.GetViaNodeId()})
		}
	}
	add(m.network.Self(), m.message().GetBroken())
	m.mu.Lock()
	defer m.mu.Unlock()
	for from, r := range m.reports {
		add(from, r.broken)
	}
	slices.SortFunc(list, func(a, b Broken) int {
		return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To), cmp.Compare(a.Port, b.Port))
	})
	return list
}

// Reachable returns false if probes find no route to one of a node's ports.
func (m *Monitor) Reachable(node string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for to, s := range m.states {
		if s.down && to.Node == node {
			return false
		}
	}
	return true
}

// SetHealth sets what this node reports to the others.
func (m *Monitor) SetHealth(health Health) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.health = health
}

// ShardUnavailable reports whether any node, including this one, has last reported a shard as unavailable.
func (m *Monitor) ShardUnavailable(shard uint64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range m.reports {
		if slices.Contains(r.health.UnavailableShards, shard) {
			return true
		}
	}
	return slices.Contains(m.health.UnavailableShards, shard)
}

// CutFrom returns how many nodes have a broken link to or from a node. It lags by a few seconds, so that callers do
// not act on a fault that only some nodes have reported yet. This node's own count drops without that lag. Otherwise it
// could pass on a shard that another node has just returned to it.
func (m *Monitor) CutFrom(node string) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if node == m.network.Self() {
		return min(cutFrom(m.settled, node), cutFrom(m.latest, node))
	}
	return cutFrom(m.settled, node)
}

func cutFrom(broken []Broken, node string) int {
	others := make(map[string]bool)
	for _, l := range broken {
		switch node {
		case l.From:
			others[l.To] = true
		case l.To:
			others[l.From] = true
		}
	}
	return len(others)
}

func (m *Monitor) settle(broken []Broken) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !slices.Equal(broken, m.latest) {
		m.latest, m.changedAt = broken, time.Now()
	} else if time.Since(m.changedAt) >= settleTime {
		m.settled = broken
	}
}

// message returns this node's probe, which is also its response to a probe.
func (m *Monitor) message() *internalv1.LinkMessage {
	message := &internalv1.LinkMessage{NodeId: m.network.Self(), ProcessId: m.process}
	m.mu.Lock()
	defer m.mu.Unlock()
	// One flag covers all faults, so that older versions do not return leaders to an unreliable node either.
	message.SlowDisk = m.health.SlowDisk || m.own.remaining() > 0
	message.UnavailableShards, message.SyncMicros = m.health.UnavailableShards, uint64(m.health.SyncTime.Microseconds())
	for to, s := range m.states {
		if s.broken {
			message.Broken = append(message.Broken, &internalv1.BrokenLink{NodeId: to.Node, Port: to.Port, ViaNodeId: s.via.Node})
		}
	}
	return message
}

// record stores the report of another node.
func (m *Monitor) record(message *internalv1.LinkMessage, isResponse bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if from := m.contacts[message.GetNodeId()]; from != nil {
		m.noteMessage(from, message)
		if isResponse {
			from.reached = time.Now()
		}
		health := Health{
			SlowDisk: message.GetSlowDisk(), UnavailableShards: message.GetUnavailableShards(),
			SyncTime: time.Duration(message.GetSyncMicros()) * time.Microsecond,
		}
		m.reports[message.GetNodeId()] = report{at: time.Now(), broken: message.GetBroken(), health: health}
	}
}

// responsive reports whether a probe or a response has just arrived from a node, by any route.
func (m *Monitor) responsive(node string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return time.Since(m.reports[node].at) < 2*probeInterval
}
