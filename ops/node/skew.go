package node

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/internal/pacing"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

const skewInterval = 5 * time.Second

// skews records how far each other node's clock is ahead of the local one.
type skews struct {
	mu     sync.Mutex
	byNode map[string]time.Duration
	warned map[string]bool
}

// clockMonitor compares this node's clock with those of the other nodes.
type clockMonitor struct {
	*localNode
	peers *peerClient

	skews skews
}

// clockReadings has the clocks that one round of comparisons has observed, by node ID.
type clockReadings map[string]clustertime.Reading

// run compares clocks periodically, and warns once each time a node exceeds clustertime.SkewMax.
func (m *clockMonitor) run(ctx context.Context) error {
	largest := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "flotilla_node_clock_skew_seconds", Help: "Largest difference between this node's clock and that of another node.",
	})
	m.metrics.MustRegister(largest)
	for range pacing.Every(ctx, skewInterval) {
		var most time.Duration
		observed := make(clockReadings)
		for _, address := range m.peers.knownAddresses() {
			if ctx.Err() == nil {
				most = max(most, m.compare(ctx, address, observed).Abs())
			}
		}
		m.vote(observed)
		largest.Set(most.Seconds())
	}
	return nil
}

// compareNow runs an extra round of comparisons. It is short, because a write is waiting for it.
func (m *clockMonitor) compareNow() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second) //nolint:forbidigo // the log entry belongs to no single caller
	defer cancel()
	sent := m.cfg.System.Now()
	found, _ := m.peers.helloAll(ctx, m.peers.knownAddresses()) // unreachable nodes do not vote
	m.voteOn(found, sent)
}

// voteOn sets the cluster time from responses that have just arrived.
func (m *clockMonitor) voteOn(responses []*internalv1.HelloResponse, sent time.Time) {
	observed := make(clockReadings)
	for _, response := range responses {
		m.observe(response, sent, observed)
	}
	m.vote(observed)
}

// vote sets the cluster time from the clocks of the nodes that host replicas and have not been declared dead.
func (m *clockMonitor) vote(observed clockReadings) {
	if m.cfg.standalone() {
		return
	}
	observed[m.id()] = m.clusterTime.Read(m.cfg.System.Now())
	var voters int
	var readings []clustertime.Reading
	var foundedMS uint64
	for id, node := range m.directory.Nodes() {
		if foundedMS == 0 || node.GetJoinTimeMs() < foundedMS {
			foundedMS = node.GetJoinTimeMs()
		}
		reading, reached := observed[id]
		if !node.GetHosts() || node.GetState() == internalv1.NodeState_NODE_STATE_REMOVED || node.GetDeadSinceMs() != 0 && !reached {
			continue
		}
		voters++
		if reached {
			readings = append(readings, reading)
		}
	}
	m.clusterTime.Vote(voters, readings, time.UnixMilli(int64(foundedMS)))
}

// compare returns the skew of the node at an address, or 0 if it is unreachable.
func (m *clockMonitor) compare(ctx context.Context, address string, observed clockReadings) time.Duration {
	sent := m.cfg.System.Now()
	remote, err := m.peers.hello(ctx, address)
	if err != nil {
		return 0
	}
	return m.observe(remote, sent, observed)
}

// observe records the skew from a response that has just arrived. The uncertainty is half the round trip.
func (m *clockMonitor) observe(remote *internalv1.HelloResponse, sent time.Time, observed clockReadings) time.Duration {
	if remote.GetBootId() == m.bootID || remote.GetClusterId() != m.clusterID() {
		return 0
	}
	observed[remote.GetNodeId()] = m.clusterTime.Read(time.UnixMicro(int64(remote.GetTimeUs())))
	trip := time.Since(sent)
	skew := time.UnixMicro(int64(remote.GetTimeUs())).Sub(sent.Round(0).Add(trip / 2))
	skew -= max(-trip/2, min(trip/2, skew)) // subtract the uncertainty
	if m.skews.record(remote.GetNodeId(), skew, m.directory.Nodes()) {
		m.log.Warn("the clocks of two nodes are far apart: check that both are synchronized by NTP",
			"node", cmp.Or(remote.GetNode().GetName(), m.directory.Node(remote.GetNodeId()).GetName()), "ahead", skew.Round(time.Millisecond), "allowed", clustertime.SkewMax,
			"affected", "schedules, message delays, token expiry and history retention")
	}
	return skew
}

// record stores a node's skew, and reports whether to warn. It drops nodes that are no longer known.
func (s *skews) record(id string, skew time.Duration, known map[string]*internalv1.NodeRecord) (warn bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byNode == nil {
		s.byNode, s.warned = make(map[string]time.Duration), make(map[string]bool)
	}
	for other := range s.byNode {
		if known[other] == nil {
			delete(s.byNode, other)
			delete(s.warned, other)
		}
	}
	s.byNode[id] = skew
	far := skew.Abs() > clustertime.SkewMax
	warn = far && !s.warned[id]
	s.warned[id] = far
	return warn
}

func (s *skews) of(id string) (time.Duration, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	skew, ok := s.byNode[id]
	return skew, ok
}
