package links

import (
	"context"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
)

const (
	probeInterval = time.Second
	// openTimeout limits a connection attempt, including its handshakes.
	openTimeout = 5 * time.Second
	// roundTripsToOpen is how many round trips a direct connection takes, including its first probe.
	roundTripsToOpen = 4
	// headStart is how long the direct route and the current detour are tried before others are.
	headStart = 200 * time.Millisecond
	// A detour is used once it has completed confirmProbes round trips during one direct connection attempt, which needs
	// fewer. Unlike a timeout, this count does not advance while either node is paused (N1).
	confirmProbes   = 8
	confirmInterval = 125 * time.Millisecond
	// restoreProbes is how many direct probes in a row must succeed before a detour is given up.
	restoreProbes = 15
	// After eagerSearches failed rounds, a silent node is probably dead, so only every searchEvery-th round tries detours.
	eagerSearches = 3
	searchEvery   = 10
	// oneWayRounds is after how many failed rounds the link to a responsive node counts as broken without a detour.
	oneWayRounds = 4
	// The first probe on a connection is padded, and so is every paddedEvery-th after it, or fewer in a large cluster. That
	// finds a link that drops only large packets, as a wrong MTU does. paddingBytes exceeds a jumbo frame.
	paddedEvery  = 4
	paddingBytes = 9500
	// overdueTimeout is how long a probe stays open after its timeout. It covers the search for a new route.
	overdueTimeout = 2 * openTimeout
)

// A prober monitors one outgoing link and chooses its route.
type prober struct {
	*Monitor
	to    Endpoint
	state state
	// current probes the route in use, and is nil if none works. trial probes the direct route during a detour.
	current, trial *probe
	// These count consecutive rounds: without a route, without a route to a responsive node, and with a successful trial.
	failed, oneWay, restored int
}

// A probe is a link connection that carries probes.
type probe struct {
	net.Conn
	via Endpoint // zero for the direct route
	// timeout adapts to the route's latency.
	timeout time.Duration
	sent    int
	// durations has the durations of the latest probes.
	durations []time.Duration
}

func (c *probe) close() {
	if c != nil {
		_ = c.Close() // it carries no data
	}
}

// run probes until ctx is done or the endpoint leaves the cluster.
func (p *prober) run(ctx context.Context) {
	for range pacing.Every(ctx, probeInterval) {
		p.mu.Lock()
		member := slices.Contains(p.endpoints, p.to)
		p.mu.Unlock()
		if !member {
			break
		}
		p.round(ctx)
	}
	p.current.close()
	p.trial.close()
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.states, p.to)
	delete(p.roundTrips, p.to)
}

// round probes the current route, and replaces it if it has failed.
func (p *prober) round(ctx context.Context) {
	old := p.current
	if old == nil {
		p.findRoute(ctx)
		return
	}

	// The probe stays open after its timeout, because a late response shows that the node was only slow.
	began, timeout := time.Now(), time.NewTimer(old.timeout)
	defer timeout.Stop()
	responded := make(chan bool, 1)
	go func() { responded <- p.exchange(ctx, old, old.timeout+overdueTimeout) }()
	select {
	case ok := <-responded:
		if !ok {
			old.close()
			p.findRoute(ctx)
		} else if p.state.broken {
			p.tryDirect(ctx)
		}
		return
	case <-timeout.C:
		p.recordLate(p.to.Node, began)
	}

	defer func() {
		old.close()
		<-responded
	}()
	p.findRoute(ctx)
	overdue := func() bool { return len(responded) == 0 }
	if p.current != nil && p.current.via == old.via && p.outpaces(ctx, p.current, overdue) {
		// The route works, but only for new connections, as after a firewall has lost its state. TCP would take long to notice.
		p.log.Warn("the connections to a node were dropped silently, reconnecting", "node_id", p.to.Node, "port", p.to.Port)
		p.mu.Lock()
		defer p.mu.Unlock()
		p.closeDialed(p.to.Address, 0)
	}
}

// outpaces reports whether a route completes confirmProbes round trips while pending stays true.
func (p *prober) outpaces(ctx context.Context, c *probe, pending func() bool) bool {
	probes := 0
	for range pacing.Every(ctx, confirmInterval) {
		if !pending() {
			break
		}
		if probes == confirmProbes {
			return true
		}
		if !p.ping(ctx, c) {
			break
		}
		probes++
	}
	return false
}

// findRoute replaces a route that has failed. The caller closes the old route's probe.
func (p *prober) findRoute(ctx context.Context) {
	p.trial.close()
	p.trial, p.restored = nil, 0
	var relays []Endpoint
	if p.failed < eagerSearches || p.failed%searchEvery == 0 || p.responsive(p.to.Node) {
		relays = p.relays()
	}
	if p.current = p.race(ctx, relays); p.current != nil && p.current.via.Node != "" {
		p.current = p.confirm(ctx, p.current)
	}
	if p.current != nil {
		p.failed, p.oneWay = 0, 0
		p.publish(state{via: p.current.via, broken: p.current.via.Node != ""}, 0)
		return
	}
	p.failed++
	if p.oneWay++; !p.responsive(p.to.Node) {
		p.oneWay = 0
	}
	p.publish(state{down: true, broken: p.oneWay >= oneWayRounds}, 0)
}

// relays returns the candidates for a detour: the current relay, the target's other port, and a random third node for each port.
func (p *prober) relays() (relays []Endpoint) {
	p.mu.Lock()
	defer p.mu.Unlock()
	chosen := make(map[string]bool)
	for _, i := range rand.Perm(len(p.endpoints)) { //nolint:gosec // it only spreads the load
		switch e := p.endpoints[i]; {
		case e == p.to:
		case e.Node == p.to.Node, e == p.state.via:
			relays = append(relays, e)
		case !chosen[e.Port] && p.states[e] == state{}:
			relays, chosen[e.Port] = append(relays, e), true
		}
	}
	return relays
}

// race tries the direct route and the relays, and returns the first that works, or nil.
func (p *prober) race(ctx context.Context, relays []Endpoint) *probe {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	found := make(chan *probe, 1+len(relays))
	try := func(via Endpoint) {
		if c := p.open(ctx, via); c != nil {
			found <- c
			cancel()
		}
	}
	var attempts sync.WaitGroup
	for _, via := range relays {
		attempts.Go(func() {
			if via == p.state.via || pacing.Sleep(ctx, headStart) {
				try(via)
			}
		})
	}
	try(Endpoint{})
	attempts.Wait()
	close(found)
	first := <-found
	for c := range found {
		c.close()
	}
	return first
}

// confirm tries the direct route again, now that the node is known to respond. It returns the route to use, or nil.
func (p *prober) confirm(ctx context.Context, detour *probe) *probe {
	ctx, cancel := context.WithCancel(ctx)
	opened := make(chan *probe, 1)
	go func() { opened <- p.open(ctx, Endpoint{}) }()
	confirmed := p.outpaces(ctx, detour, func() bool { return true })
	cancel()
	if direct := <-opened; direct != nil || !confirmed {
		detour.close()
		return direct
	}
	return detour
}

// tryDirect probes the direct route during a detour, and returns to it once it is stable.
func (p *prober) tryDirect(ctx context.Context) {
	if !p.ping(ctx, p.trial) {
		p.trial.close()
		ctx, cancel := context.WithTimeout(ctx, p.current.timeout)
		defer cancel()
		p.trial, p.restored = p.open(ctx, Endpoint{}), 0
		return
	}
	if p.restored++; p.restored < restoreProbes {
		return
	}
	p.current.close()
	p.current, p.trial = p.trial, nil
	p.publish(state{}, drainTime)
	p.network.Restored(p.to)
}

// publish sets the link's state. Connections on another route are closed after the grace period.
func (p *prober) publish(next state, grace time.Duration) {
	previous := p.state
	p.state = next
	p.mu.Lock()
	p.states[p.to] = next
	if next.via != previous.via {
		p.closeDialed(p.to.Address, grace)
	}
	p.mu.Unlock()
	switch {
	case next.broken && next != previous:
		p.log.Warn("the link to a node is broken", "node_id", p.to.Node, "port", p.to.Port, "address", p.to.Address, "rerouted", !next.down, "via", next.via.Node)
	case previous.broken && next == state{}:
		p.log.Info("the link to a node is restored", "node_id", p.to.Node, "port", p.to.Port)
	}
}

// open connects by one route and sends a first probe. It returns nil if either fails.
func (p *prober) open(ctx context.Context, via Endpoint) *probe {
	conn, err := p.connect(ctx, p.to, via)
	if err != nil {
		return nil
	}
	c := &probe{Conn: conn, via: via, timeout: openTimeout}
	if !p.ping(ctx, c) {
		c.close()
		return nil
	}
	return c
}

// ping reports whether a probe gets a response in time. c may be nil.
func (p *prober) ping(ctx context.Context, c *probe) bool {
	return c != nil && p.exchange(ctx, c, c.timeout)
}

// exchange sends one probe, and records the response.
func (p *prober) exchange(ctx context.Context, c *probe, timeout time.Duration) bool {
	request := p.message()
	p.mu.Lock()
	if c.sent%max(paddedEvery, len(p.endpoints)/4) == 0 {
		request.Padding = make([]byte, paddingBytes)
	}
	p.mu.Unlock()
	c.sent++

	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	response, err := call(ctx, c, request)
	if err != nil {
		return false
	}
	took := time.Since(began)
	c.timeout, c.durations = probeInterval+roundTripsToOpen*took, appendSample(c.durations, took)
	if c.via.Node == "" {
		p.recordRoundTrip(p.to, took)
	}
	if took >= slices.Min(c.durations)+lateBy {
		p.recordLate(p.to.Node, began)
	}
	p.record(response, true)
	return true
}
