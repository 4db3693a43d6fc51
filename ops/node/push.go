package node

import (
	"context"
	"fmt"
	"net/netip"

	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	"github.com/flotillakv/flotilla/gateway/services/push"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// pushConcurrencyMin leaves each of the sender's pools a useful size.
const pushConcurrencyMin = 64

// Push configures a node's requests to push targets.
type Push struct {
	// Off leaves the requests to other nodes.
	Off bool
	// Allow lists non-public addresses and CIDR ranges that targets may use, with or without TLS.
	Allow []string
	// Proxy is the URL of an egress proxy.
	Proxy string
	// Concurrency limits the node's concurrent requests. Default push.ConcurrencyDefault.
	Concurrency int
}

// policy validates the settings, and returns the egress policy.
func (p Push) policy() (policy webhook.Policy, err error) {
	if p.Concurrency != 0 && p.Concurrency < pushConcurrencyMin {
		return policy, fmt.Errorf("--push-concurrency is %d, but must be at least %d", p.Concurrency, pushConcurrencyMin)
	}
	for _, text := range p.Allow {
		prefix, err := netip.ParsePrefix(text)
		if address, notAddress := netip.ParseAddr(text); notAddress == nil {
			prefix, err = address.Prefix(address.BitLen())
		}
		if err != nil {
			return policy, fmt.Errorf("--push-allow has %q, but expects an address or a range, such as 10.1.0.0/16", text)
		}
		policy.Allowed = append(policy.Allowed, prefix)
	}
	if policy.Proxy, err = webhook.ParseProxy(p.Proxy); err != nil {
		return policy, fmt.Errorf("--push-proxy: %w", err)
	}
	return policy, nil
}

func (r *routing) newPusher() (*push.Sender, error) {
	policy, err := r.cfg.Push.policy()
	if err != nil {
		return nil, err
	}
	cfg := push.Config{
		Off: r.cfg.Push.Off, Concurrency: r.cfg.Push.Concurrency, HTTP: webhook.Config{Policy: policy, Dial: r.cfg.System.DialTarget},
		ClusterID: r.clusterID(), NodeID: r.id(), Exec: r.exec, Catalog: r.catalog, Metrics: r.metrics, Log: r.log,
	}
	if !r.cfg.standalone() {
		cfg.Nodes, cfg.Peer = r.directory.Nodes, r.peers.pool.Membership
	}
	return push.NewSender(cfg), nil
}

// startPush starts delivering to push targets. In a shutdown, their requests get as much time as client calls.
func (r *routing) startPush(ctx context.Context) (func() error, error) {
	r.pusher.Start(ctx)
	if host := r.storage.host; host != nil { // shards repeat the signals that are dropped during an upgrade
		host.OnPushReady(func(namespace tenancy.NamespaceID, queue string) {
			if r.checkServing() == nil {
				r.pusher.Notify(namespace, queue)
			}
		})
		host.OnTriggersReady(func(namespace tenancy.NamespaceID) {
			if r.checkServing() == nil {
				r.pusher.NotifyTriggers(namespace)
			}
		})
	}
	return func() error {
		ctx, cancel := r.life.stopContext(ctx, clientsDeadline)
		defer cancel()
		r.pusher.Stop(ctx)
		return nil
	}, nil
}

// NotifyPush implements internalv1grpc.MembershipServiceServer.
func (m *membershipServer) NotifyPush(_ context.Context, req *internalv1.NotifyPushRequest) (*internalv1.NotifyPushResponse, error) {
	if err := m.routing.checkServing(); err != nil {
		return nil, err
	}
	return &internalv1.NotifyPushResponse{}, m.routing.pusher.NotifyPush(req)
}

// TestPush implements internalv1grpc.MembershipServiceServer.
func (m *membershipServer) TestPush(ctx context.Context, req *internalv1.TestPushRequest) (*internalv1.TestPushResponse, error) {
	if err := m.routing.checkServing(); err != nil {
		return nil, err
	}
	return m.routing.pusher.TestPush(ctx, req)
}
