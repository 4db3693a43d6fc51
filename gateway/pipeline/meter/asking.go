package meter

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy/quota"
)

const (
	// askAgain is how long the gateway waits for a response from a tenant's home node before it sends another request. A response
	// that arrives later is still used.
	askAgain = 250 * time.Millisecond
	// silentMax is how long a home node may fail to respond before it is considered down.
	silentMax = time.Second
	// askTimeout is the timeout of a quota request. askingMax limits the number of quota requests in flight to one node.
	askTimeout = 2 * time.Second
	askingMax  = 16
	// asksMax is the largest number of tenants for which one message requests tokens.
	asksMax = 1000
)

// peer holds the state of this gateway's quota requests to another node. That node is the home node of some tenants that are
// active on this gateway, which means that it holds their token buckets.
type peer struct {
	node string
	// asking is the number of requests in flight. sent is the sequence number of the last request that was sent. answered is the
	// highest sequence number of a request that has completed, or has failed with an error other than a timeout.
	asking         int
	sent, answered uint64
	// asked is when the last request was sent. silent is when the gateway started to wait for the next response.
	asked, silent time.Time
	// down is set while the node is unreachable. During that time, this gateway grants itself a share of the rates of the tenants
	// whose token buckets are on that node (M3).
	down bool
	// due holds the tenants that must be included in the next request. A tenant stays in this set if its refill is postponed
	// because an earlier request is still in flight. Otherwise, urgent requests for other tenants could be in flight at every
	// tick, and the postponed tenant would never be refilled.
	due map[*Tenant]struct{}
}

// round requests tokens for the given tenants. It sends one request to each of their home nodes, and does not wait for the
// responses.
func (m *Meter) round(ctx context.Context, tenants []*Tenant) {
	now := m.cfg.Now()
	byHome := make(map[string][]*Tenant)
	for _, t := range tenants {
		if home := t.askOwn(now); home != m.cfg.NodeID {
			byHome[home] = append(byHome[home], t)
		}
	}
	for node, list := range byHome {
		p, n, down := m.startAsk(node, list, now)
		if down {
			for _, t := range list {
				t.grantSelf(now)
			}
		}
		if n.number > 0 {
			m.asking.Go(func() { m.ask(ctx, p, n) })
		}
	}
}

// ask is one quota request.
type ask struct {
	// number is the request's sequence number, or 0 if no request is due.
	number uint64
	// ahead is the number of requests to the node that have no response yet, including this request.
	ahead   int64
	tenants []*Tenant
}

// startAsk adds the tenants to the next quota request for a node. If that request may be sent now, startAsk returns it with a
// new sequence number. Otherwise the returned number is 0. startAsk also reports whether the node is considered unreachable.
func (m *Meter) startAsk(node string, tenants []*Tenant, now time.Time) (p *peer, n ask, down bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p = m.peers[node]
	if p == nil {
		p = &peer{node: node, due: make(map[*Tenant]struct{})}
		m.peers[node] = p
	}

	for _, t := range tenants {
		p.due[t] = struct{}{}
	}
	waits := p.answered < p.sent
	if waits && now.Sub(p.silent) > silentMax {
		m.setDown(p, errSilent)
	}

	if p.asking >= askingMax || (waits || p.down) && now.Sub(p.asked) < askAgain {
		return p, ask{}, p.down
	}
	if !waits {
		p.silent = now
	}

	p.sent++
	p.asking++
	p.asked = now
	n = ask{number: p.sent, ahead: int64(p.sent - p.answered), tenants: slices.Collect(maps.Keys(p.due))}
	clear(p.due)
	return p, n, p.down
}

var errSilent = errors.New("the node is not responding")

// release records the outcome of a request that startAsk has started.
func (m *Meter) release(p *peer, number uint64, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p.asking--
	// A timeout is ignored here, because startAsk marks the node as down after silentMax without a response.
	if isSilence(err) {
		return
	}
	p.answered = max(p.answered, number)
	p.silent = m.cfg.Now()
	if err != nil {
		m.setDown(p, err)
		return
	}
	if p.down {
		p.down = false
		m.cfg.Log.Info("reconnected to the rate limit home node", "node_id", p.node)
	}
	// Forget a node that has left the cluster.
	if m.nodes.now().records.GetNodes()[p.node] == nil {
		delete(m.peers, p.node)
	}
}

// setDown marks a home node as unreachable. The caller must hold mu.
func (m *Meter) setDown(p *peer, why error) {
	if !p.down {
		m.cfg.Log.Warn("rate limit home node is unreachable; using this node's share of the limits", "node_id", p.node, "err", why)
	}
	p.down = true
}

func isSilence(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || status.Code(err) == codes.DeadlineExceeded
}

// ask sends a quota request for a list of tenants to their home node. A long list is split into several messages.
func (m *Meter) ask(ctx context.Context, p *peer, n ask) {
	var err error
	for tenants := n.tenants; len(tenants) > 0 && err == nil; {
		part := tenants[:min(len(tenants), asksMax)]
		err = m.askSome(ctx, p.node, n, part)
		tenants = tenants[len(part):]
	}
	if ctx.Err() == nil {
		m.release(p, n.number, err)
	}
}

func (m *Meter) askSome(ctx context.Context, node string, n ask, tenants []*Tenant) error {
	request := &internalv1.TakeRequest{NodeId: m.cfg.NodeID}
	asked := tenants[:0:0]
	for _, t := range tenants {
		if told := t.ask(node, n); told != nil {
			request.Asks = append(request.Asks, told)
			asked = append(asked, t)
		}
	}

	if len(asked) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()

	response, err := m.cfg.Remote.Take(ctx, node, request)
	if err != nil {
		return err
	}
	if len(response.GetGrants()) != len(asked) {
		return fmt.Errorf("node %s responded to %d of %d token requests", node, len(response.GetGrants()), len(asked))
	}

	now := m.cfg.Now()
	for i, grant := range response.GetGrants() {
		asked[i].granted(node, n.number, grantOf(grant.GetRequests()), grantOf(grant.GetBytes()), now)
	}
	return nil
}

// askOwn returns the ID of the node that holds the tenant's token buckets. If that is this node, askOwn also refills the tenant's
// local tokens from those buckets.
func (t *Tenant) askOwn(now time.Time) (home string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	v := t.look()
	if t.home != v.self {
		t.direct.Store(nil)
		return t.home
	}

	h := t.ownHome()
	if h == nil {
		t.grantSelfLocked(now)
		return t.home
	}

	if t.direct.Load() == nil && h.alone(v.self, now) {
		t.direct.Store(&direct{home: h, view: v}) // from now on, spend directly from the shared bucket instead of prefetching tokens
	}
	r := t.rates.Load()
	requests, bytes := t.asks(r, 1)
	if t.direct.Load() != nil {
		requests.Want, bytes.Want, t.requests.want, t.bytes.want = 0, 0, 0, 0
	}

	if ofRequests, ofBytes, err := t.meter.askHome(t.account(), requests, bytes, now); err == nil {
		t.grantedLocked(ofRequests, ofBytes, now)
	}
	return t.home
}

// ask builds the tenant's part of a quota request to the given node. It returns nil if that node is no longer the tenant's home
// node.
func (t *Tenant) ask(node string, n ask) *internalv1.QuotaAsk {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.home != node {
		return nil
	}
	requests, bytes := t.asks(t.rates.Load(), n.ahead)
	return &internalv1.QuotaAsk{
		Tenant: string(t.ref.ID), TenantNumber: uint64(t.ref.Number), Lease: t.lease, Requests: askProto(requests), Bytes: askProto(bytes),
		KeyOrigin: t.origin,
	}
}

// asks builds the token requests for the tenant's request rate and for its byte rate. The caller must hold mu.
func (t *Tenant) asks(r *rates, ahead int64) (requests, bytes rateAsk) {
	urgent := t.urged.Swap(false)
	of := func(l *lane, rate quota.Rate) rateAsk {
		if rate.Unlimited() {
			l.forget()
			return rateAsk{}
		}
		ask := rateAsk{Ask: l.ask(rate, urgent, ahead, t.meter.cfg.Now()), rate: rate}
		ask.Node, ask.Lease = t.view.self, t.lease
		if !l.levelAt.IsZero() {
			level := l.level
			ask.level = &level
		}
		return ask
	}
	return of(&t.requests, r.requests), of(&t.bytes, r.bytes)
}

// granted applies a response from the tenant's home node. It ignores the response if the tenant now has a different home node, or
// if a newer response has already been applied.
func (t *Tenant) granted(node string, number uint64, requests, bytes rateGrant, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if node != t.home || number <= t.answered { // sequence numbers are comparable only for the same node
		return
	}
	t.answered = number
	t.grantedLocked(requests, bytes, now)
}

func (t *Tenant) grantedLocked(requests, bytes rateGrant, now time.Time) {
	r := t.rates.Load()
	if requests.limited && !r.requests.Unlimited() {
		t.requests.grant(r.requests, requests.granted, requests.level, now)
	}
	if bytes.limited && !r.bytes.Unlimited() {
		t.bytes.grant(r.bytes, bytes.granted, bytes.level, now)
	}
	// A lane can become idle while a refill is pending. It must then be polled again, or it would never return these tokens,
	// and each urgent refill would double them until the other gateways get none.
	for _, l := range []*lane{&t.requests, &t.bytes} {
		if l.want > 0 && l.idle.CompareAndSwap(true, false) {
			t.meter.setActive(t, true)
		}
	}
	t.rest()
}

// grantSelf grants the tenant this gateway's share of its rates. It is used while the tenant's home node is unreachable (M3).
func (t *Tenant) grantSelf(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.grantSelfLocked(now)
}

func (t *Tenant) grantSelfLocked(now time.Time) {
	r, part := t.rates.Load(), t.view.part()
	if !r.requests.Unlimited() {
		t.requests.grantSelf(r.requests, part, now)
	}
	if !r.bytes.Unlimited() {
		t.bytes.grantSelf(r.bytes, part, now)
	}
	t.rest()
}

// rest stops polling the tenant's home node if the tenant needs no tokens and has no spending to report. The caller must hold mu.
func (t *Tenant) rest() {
	if t.requests.isSettled() && t.bytes.isSettled() {
		t.urged.Store(false)
		t.meter.setActive(t, false)
	}
}
