package node

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/ops/clock"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

const (
	skewInterval = 5 * time.Second
	// skewMax is how far the wall clocks of two nodes may be apart. Leases and
	// locks do not depend on them, but creation times and compaction by age do,
	// and whoever reads the logs.
	skewMax = 500 * time.Millisecond
)

// skews are how far the clocks of other nodes are ahead of this one's.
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

// run compares the clocks of the nodes every now and then, and warns of
// those that are too far apart, once each time that it begins.
func (m *clockMonitor) run(ctx context.Context) error {
	largest := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "flotilla_node_clock_skew_seconds", Help: "How far the clock of another node is from this one's, of all the farthest.",
	})
	m.metrics.MustRegister(largest)
	for range clock.Every(ctx, skewInterval) {
		var most time.Duration
		for _, address := range m.peers.others() {
			if ctx.Err() == nil {
				most = max(most, m.compare(ctx, address).Abs())
			}
		}
		largest.Set(most.Seconds())
	}
	return nil
}

// compare asks a node how late it is.
func (m *clockMonitor) compare(ctx context.Context, address string) time.Duration {
	sent := m.cfg.System.Now()
	there, err := m.peers.hello(ctx, address)
	if err != nil {
		return 0
	}
	return m.observe(there, sent)
}

// observe takes the time of a node that has just answered. The answer was given at some moment
// since the question was sent, so half of that time is the error.
func (m *clockMonitor) observe(there *internalv1.HelloResponse, sent time.Time) time.Duration {
	if there.GetBootId() == m.bootID || there.GetClusterId() != m.clusterID() {
		return 0
	}
	trip := time.Since(sent)
	skew := time.UnixMicro(int64(there.GetTimeUs())).Sub(sent.Round(0).Add(trip / 2))
	skew -= max(-trip/2, min(trip/2, skew)) // what is certain of it
	if m.skews.note(there.GetNodeId(), skew, m.directory.Nodes()) {
		m.log.Warn("the clocks of two nodes are far apart: check that both are set by NTP",
			"node", cmp.Or(there.GetNode().GetName(), m.directory.Node(there.GetNodeId()).GetName()), "ahead", skew.Round(time.Millisecond), "allowed", skewMax,
			"affected", "schedules, delays of messages, the ends of tokens, and how long history is kept")
	}
	return skew
}

// note keeps a node's skew, and reports whether to warn. It forgets nodes that are
// not known any more.
func (s *skews) note(id string, skew time.Duration, known map[string]*internalv1.NodeRecord) (warn bool) {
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
	far := skew.Abs() > skewMax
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
