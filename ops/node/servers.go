package node

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/gateway/outbound/webhook"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/peer"
	"github.com/flotillakv/flotilla/gateway/protocols/sqs"
)

// A server serves one protocol.
type server interface {
	// Serve returns nil after Stop. An error stops the node.
	Serve(socket net.Listener) error
	// Stop may wait for running calls until ctx is done.
	Stop(ctx context.Context)
}

type serverFuncs struct {
	serve func(net.Listener) error
	stop  func(context.Context)
}

func (s serverFuncs) Serve(socket net.Listener) error { return s.serve(socket) }

func (s serverFuncs) Stop(ctx context.Context) { s.stop(ctx) }

// servers returns the startup steps for the listeners of a stage.
func (n *Node) servers(at stage) (parts []part) {
	for _, l := range n.local.cfg.listeners() {
		if l.stage == at && l.newServer != nil {
			parts = append(parts, part{l.title, func(ctx context.Context) (func() error, error) { return n.serve(ctx, n.ports.get(l.name)) }})
		}
	}
	return parts
}

func (n *Node) serve(ctx context.Context, p *port) (func() error, error) {
	if p.socket == nil {
		return noStop, nil
	}
	s, err := p.newServer(n, p)
	if err != nil {
		return nil, err
	}
	socket := p.withProxyProtocol(ctx, p.socket)
	wait, deadline := n.local.life.background(ctx, func(context.Context) error { return s.Serve(socket) }), clientsDeadline
	if p.internal {
		deadline = peersDeadline
	}
	return func() error {
		ctx, cancel := n.local.life.stopContext(ctx, deadline)
		defer cancel()
		s.Stop(ctx)
		return wait()
	}, nil
}

func newAPIServer(n *Node, p *port) (server, error) {
	cfg := n.local.cfg.Gateway
	cfg.TLS, cfg.ClusterID, cfg.APIURL, cfg.Proxies = p.tls, n.local.clusterID(), n.local.directory.APIURL, n.middleware.proxies
	cfg.Unread, cfg.InFlight, cfg.Tracing, cfg.Access = n.middleware.unread, n.middleware.inFlight, n.telemetry.tracing, n.telemetry.access
	cfg.Region = n.local.cfg.Region
	cfg.Ready, cfg.ErrorLog, cfg.Pusher, cfg.SSO = n.health.ready, p.handshakes.errorLog(), n.routing.pusher, n.middleware.sso
	s := gateway.New(cfg, n.routing.exec, n.routing.catalog, n.middleware.authenticator, n.middleware.requests, n.local.log)
	return serverFuncs{s.Serve, func(ctx context.Context) {
		if err := s.Stop(ctx); err != nil {
			n.local.log.Warn("canceled requests that did not finish before the shutdown", "err", err)
		}
	}}, nil
}

func newSQSServer(n *Node, p *port) (server, error) {
	return sqs.New(sqs.Config{
		Region: n.local.cfg.SQSRegion, EncryptedVolumes: n.local.cfg.EncryptedVolumes,
		ClusterID: n.local.clusterID(), Proxies: n.middleware.proxies, Unread: n.middleware.unread,
		InFlight: n.middleware.inFlight, UnverifiedBytesMax: n.local.cfg.buffer(sqs.UnverifiedBytesDefault),
		Access: n.telemetry.access, Tracing: n.telemetry.tracing, TLS: p.tls, ErrorLog: p.handshakes.errorLog(), ConnState: p.handshakes.connState(),
	}, n.routing.exec, n.routing.catalog, n.middleware.authenticator, n.middleware.requests, n.local.log), nil
}

func (c Config) checkSQS() error {
	if !validName(c.SQSRegion) {
		return fmt.Errorf("--sqs-region is %q, but must be a region name such as eu-west-1", c.SQSRegion)
	}
	return nil
}

func newPeerServer(n *Node, p *port) (server, error) {
	cfg := peer.ServerConfig{
		ClusterID: n.local.clusterID(), NodeID: n.local.id(), TLS: n.peers.auth.policy, Quota: n.routing.meter.Server(), Tracing: n.telemetry.tracing, Log: n.local.log,
		Top:        n.routing.exec.Top().Server(),
		Reports:    n.routing.exec.Reports().Server(),
		Links:      n.peers.links,
		Throttles:  watchThrottles{n.routing},
		Membership: &membershipServer{n.registration.newMembership(), n.local, n.peers, n.storage, n.rollback, n.scrubs, n.load, n.check, n.inspector, n.routing},
	}
	if n.storage.host != nil {
		cfg.Local = n.storage.host
	}
	s := peer.NewServer(cfg, n.local.metrics)
	return serverFuncs{func(socket net.Listener) error { return s.Serve(n.peers.links.Listen(p.name, socket)) }, s.Stop}, nil
}

func newOpsServer(n *Node, p *port) (server, error) {
	n.local.metrics.MustRegister(newClusterCollector(n.health.status, n.health.ready), newRegionCollector(n.peers))
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true) // gRPC probes use it without TLS
	admin := n.telemetry.access.Handler(http.HandlerFunc(n.admin.serveHTTP))
	return newHTTPServer(p, gateway.OpsHandler(n, n.local.metrics, admin, n.middleware.proxies), protocols), nil
}

// newHTTPServer returns a server that stops without waiting for calls. Tenant protocols use intercept.NewHTTPServer.
func newHTTPServer(p *port, handler http.Handler, protocols *http.Protocols) server {
	s := &http.Server{
		Handler: webhook.RejectDeliveries(handler), Protocols: protocols,
		ReadHeaderTimeout: 10 * time.Second, TLSConfig: p.tls.Clone(), ErrorLog: p.handshakes.errorLog(),
	}
	return serverFuncs{func(socket net.Listener) error { return intercept.Serve(s, socket) }, func(context.Context) { _ = s.Close() }}
}
