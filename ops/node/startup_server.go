package node

import (
	"context"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/gateway/pipeline/peer"
	"github.com/flotillakv/flotilla/internal/network/nodetls"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
)

// A startupServer responds on the node's ports until the node has an identity. It reports to other new nodes that
// this one has no cluster, and to probes that it is alive and why it is waiting.
type startupServer struct {
	internalv1grpc.UnimplementedMembershipServiceServer
	name, bootID string
	security     *nodetls.Policy
	// published is the response to Gather. It is nil unless the node is known to have no cluster.
	published atomic.Pointer[internalv1.GatherResponse]
	reason    atomic.Pointer[string]

	// stops stop the servers, and leave their ports open.
	stops []func()
}

// newStartupServer serves the ports that have a startup server, until close is called.
func newStartupServer(ctx context.Context, name, bootID string, ports []*port, security *nodetls.Policy) *startupServer {
	l := &startupServer{name: name, bootID: bootID, security: security}
	l.reason.Store(new("opening the data directory"))
	for _, p := range ports {
		if p.newStartupServer == nil {
			continue
		}
		server, socket := p.newStartupServer(l, p), &borrowedListener{Listener: p.socket}
		var serving sync.WaitGroup
		serving.Go(func() { _ = server.Serve(p.withProxyProtocol(ctx, socket)) }) // the next server on this port reports a broken socket
		l.stops = append(l.stops, func() {
			server.Stop(ctx)
			serving.Wait()
			socket.setDeadline(time.Time{})
		})
	}
	return l
}

func (l *startupServer) newGRPCServer(*port) server {
	s := grpc.NewServer(
		grpc.ConnectionTimeout(helloTimeout), // Stop waits for handshakes
		grpc.Creds(peer.ServerCredentials(l.security)),
	)
	internalv1grpc.RegisterMembershipServiceServer(s, l)
	return serverFuncs{s.Serve, func(context.Context) { s.Stop() }}
}

func (l *startupServer) newHTTPServer(p *port) server { return newHTTPServer(p, l, nil) }

// publish reports that this node has no cluster, and the nodes with which it would create one.
func (l *startupServer) publish(founders []string) {
	l.published.Store(&internalv1.GatherResponse{Name: l.name, BootId: l.bootID, Founders: founders})
}

func (l *startupServer) unpublish() { l.published.Store(nil) }

// setReason sets the explanation that readiness probes get.
func (l *startupServer) setReason(reason error) { l.reason.Store(new(reason.Error())) }

// close stops the servers, and leaves their ports open.
func (l *startupServer) close() {
	for _, stop := range l.stops {
		stop()
	}
}

var errStarting = status.Error(codes.Unavailable, "the node is starting")

// Gather implements internalv1grpc.MembershipServiceServer.
func (l *startupServer) Gather(context.Context, *internalv1.GatherRequest) (*internalv1.GatherResponse, error) {
	if published := l.published.Load(); published != nil {
		return published, nil
	}
	return nil, errStarting
}

// Hello implements internalv1grpc.MembershipServiceServer.
func (*startupServer) Hello(context.Context, *internalv1.HelloRequest) (*internalv1.HelloResponse, error) {
	return nil, errStarting
}

// ServeHTTP implements http.Handler.
func (l *startupServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/healthz" {
		_, _ = w.Write([]byte("ok\n")) // it fails only if the probe has disconnected
		return
	}
	w.Header().Set("Connection", "close") // behind a Service that includes unready nodes, a retry can then reach another node
	http.Error(w, "the node is starting: "+*l.reason.Load(), http.StatusServiceUnavailable)
}

// borrowedListener keeps its socket open when the server closes it.
type borrowedListener struct {
	net.Listener
	closed atomic.Bool
}

// Accept implements net.Listener.
func (l *borrowedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil && l.closed.Load() {
		return nil, net.ErrClosed
	}
	return conn, err //nolint:wrapcheck // servers check its type
}

// Close implements net.Listener. It only interrupts Accept.
func (l *borrowedListener) Close() error {
	l.closed.Store(true)
	l.setDeadline(time.Unix(1, 0))
	return nil
}

func (l *borrowedListener) setDeadline(at time.Time) {
	if port, ok := l.Listener.(interface{ SetDeadline(at time.Time) error }); ok {
		_ = port.SetDeadline(at) // it fails only on a closed socket, where Accept does not block
	}
}
