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
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
)

// A lobby answers on the peer port and the operators' port while the node does not know yet
// who it is. Other new nodes learn from it that this one has no cluster, and probes that it
// lives, and what it waits for.
type lobby struct {
	internalv1grpc.UnimplementedMembershipServiceServer
	name, bootID string
	// shown is the answer to Gather; nil unless the node is known to have no cluster.
	shown  atomic.Pointer[internalv1.GatherResponse]
	reason atomic.Pointer[string]

	// stops stop the servers, and leave their ports open.
	stops []func()
}

// openLobby serves the ports that have a lobby server, until close is called.
func openLobby(ctx context.Context, name, bootID string, ports []*port) *lobby {
	l := &lobby{name: name, bootID: bootID}
	l.reason.Store(new("it opens its data directory"))
	for _, p := range ports {
		if p.newLobbyServer == nil {
			continue
		}
		server, socket := p.newLobbyServer(l, p), &lentListener{Listener: p.socket}
		var serving sync.WaitGroup
		serving.Go(func() { _ = server.Serve(socket) }) // the next server on this port reports a broken socket
		l.stops = append(l.stops, func() {
			server.Stop(ctx)
			serving.Wait()
			socket.setDeadline(time.Time{})
		})
	}
	return l
}

func (l *lobby) newGRPCServer(p *port) server {
	options := []grpc.ServerOption{grpc.ConnectionTimeout(helloTimeout)} // Stop waits for handshakes
	if p.tls != nil {
		options = append(options, grpc.Creds(credentials.NewTLS(p.tls)))
	}
	s := grpc.NewServer(options...)
	internalv1grpc.RegisterMembershipServiceServer(s, l)
	return serverFuncs{s.Serve, func(context.Context) { s.Stop() }}
}

func (l *lobby) newHTTPServer(p *port) server { return newHTTPServer(p, l, nil) }

// show tells other nodes that this one has no cluster, and with whom it would make one.
func (l *lobby) show(founders []string) {
	l.shown.Store(&internalv1.GatherResponse{Name: l.name, BootId: l.bootID, Founders: founders})
}

// hide ends that.
func (l *lobby) hide() { l.shown.Store(nil) }

// waitFor tells probes why the node is not ready.
func (l *lobby) waitFor(reason error) { l.reason.Store(new(reason.Error())) }

// close gives the ports back, open.
func (l *lobby) close() {
	for _, stop := range l.stops {
		stop()
	}
}

var errStarting = status.Error(codes.Unavailable, "the node is starting")

// Gather implements internalv1grpc.MembershipServiceServer.
func (l *lobby) Gather(context.Context, *internalv1.GatherRequest) (*internalv1.GatherResponse, error) {
	if shown := l.shown.Load(); shown != nil {
		return shown, nil
	}
	return nil, errStarting
}

// Hello implements internalv1grpc.MembershipServiceServer.
func (*lobby) Hello(context.Context, *internalv1.HelloRequest) (*internalv1.HelloResponse, error) {
	return nil, errStarting
}

// ServeHTTP implements http.Handler.
func (l *lobby) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/healthz" {
		_, _ = w.Write([]byte("ok\n")) // a probe that has gone needs no answer
		return
	}
	http.Error(w, "the node is starting: "+*l.reason.Load(), http.StatusServiceUnavailable)
}

// lentListener is a port that stays open when its server ends.
type lentListener struct {
	net.Listener
	closed atomic.Bool
}

// Accept implements net.Listener.
func (l *lentListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil && l.closed.Load() {
		return nil, net.ErrClosed
	}
	return conn, err //nolint:wrapcheck // servers look at its type
}

// Close implements net.Listener: it ends the wait of Accept.
func (l *lentListener) Close() error {
	l.closed.Store(true)
	l.setDeadline(time.Unix(1, 0))
	return nil
}

func (l *lentListener) setDeadline(at time.Time) {
	if port, ok := l.Listener.(interface{ SetDeadline(at time.Time) error }); ok {
		_ = port.SetDeadline(at) // it fails on a closed port, where nobody waits
	}
}
