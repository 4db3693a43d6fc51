package etcd

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"
	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	_ "google.golang.org/grpc/encoding/gzip" // compressed requests are taken
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"

	"github.com/flotillakv/flotilla/catalog"
	"github.com/flotillakv/flotilla/gateway/access"
	"github.com/flotillakv/flotilla/gateway/etcd/split"
	"github.com/flotillakv/flotilla/gateway/intercept"
	"github.com/flotillakv/flotilla/gateway/meter"
	"github.com/flotillakv/flotilla/gateway/route"
	"github.com/flotillakv/flotilla/gateway/traces"
	"github.com/flotillakv/flotilla/gateway/unread"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// Config is how the etcd v3 API is served. Zero fields take the defaults.
type Config struct {
	// ClusterID and NodeID are the ids from which etcd's numbers are made.
	ClusterID, NodeID string
	// Members lists the nodes that serve the API, this one included.
	Members func() []Member
	// HandshakeFailed, if set, is called for each failed TLS handshake.
	HandshakeFailed func(client, reason string)
	// TempDir is where snapshots are made ready to be sent.
	TempDir string
	// ProgressInterval is how often an idle watch that asks for it is told the
	// revision. Default 10 min; at least 100 ms.
	ProgressInterval time.Duration
	// SilenceMax is how long a stream of watches may be silent before one that asked for it
	// is told the revision. Default watch.SilenceMax.
	SilenceMax time.Duration
	// StallMax is how long an answer of a watch, or of another stream that
	// may be large or silent for long, may be on its way before the stream is
	// ended, which frees what it holds. Default 30 s.
	StallMax time.Duration
	// StreamsMax is the streams that a tenant may have open on this node, which hold
	// memory also while nothing happens on them. More are refused. Default 100,000. One
	// connection has room for as many requests beside; clients keep more back by
	// themselves, without a word.
	StreamsMax int
	// Unread bounds the answers that this node gathers or keeps until they are
	// taken, of more than 8 KiB each; more are refused. Default one of the
	// server's own, of unread.BytesMax.
	Unread *unread.Answers
	// TLS encrypts the port if it is set. Clients with a verified certificate
	// need no password.
	TLS *tls.Config
	// Catalog has the users and roles that operators manage; without it there are none.
	Catalog *catalog.Catalog
	// Operators may manage users and roles. Default nobody.
	Operators Operators
	// Namespaces are chosen by server names and by further ports. Default none is.
	Namespaces Namespaces
	// Proxies are believed in where a request came from.
	Proxies intercept.Proxies
	// Origins are the sites whose pages see the answers as JSON.
	Origins intercept.Origins
	// Anonymous lets callers on this machine in who name nobody.
	Anonymous *Anonymous
	// Reflection serves gRPC reflection.
	Reflection bool
	// Ready returns nil while this node serves, for those who ask GET /readyz. Default always.
	Ready func() error
	// Access logs the calls; nil does not.
	Access *access.Log
	// Tracing makes spans of calls; nil is none.
	Tracing *traces.Tracer
}

// withDefaults fills the zero fields.
func (c Config) withDefaults() Config {
	if c.Members == nil {
		c.Members = func() []Member { return nil }
	}
	if c.Ready == nil {
		c.Ready = func() error { return nil }
	}
	c.ProgressInterval = max(cmp.Or(c.ProgressInterval, 10*time.Minute), 100*time.Millisecond)
	c.SilenceMax = cmp.Or(c.SilenceMax, watch.SilenceMax)
	c.StallMax = cmp.Or(c.StallMax, intercept.StallDefault)
	if c.Unread == nil {
		c.Unread = unread.New(unread.BytesMax)
	}
	c.StreamsMax = cmp.Or(c.StreamsMax, 100_000)
	return c
}

const (
	// recvOverheadBytes is what a message may be larger than a write, as in
	// etcd.
	recvOverheadBytes = 512 << 10
	// windowBytes are the flow-control windows: large enough that a busy
	// connection does not wait for the other side's updates.
	windowBytes = 1 << 20
	// streamWorkers serve requests on goroutines that stay: new ones would each
	// grow their stack anew, which took a twelfth of a busy server's time. What
	// finds none free gets a goroutine of its own.
	streamWorkers = 256
	// keepaliveMin is how often clients may ask whether the connection lives,
	// as in etcd.
	keepaliveMin = 5 * time.Second
	// connectionTimeout is how long a connection may take to say what it speaks.
	connectionTimeout = 20 * time.Second
	// pingAfter is after how long without a word from a client it is asked whether it is
	// there. What passes connections on without reading them, and ends idle ones, sees that
	// this one is not.
	pingAfter = 12 * time.Second
	// pingTimeout is how long a client may take to respond to that ping.
	pingTimeout = 20 * time.Second
)

// A Server serves the etcd v3 API.
type Server struct {
	cfg        Config
	exec       *route.Executor
	node       Node
	door       *door
	identity   identity
	middleware *intercept.Middleware
	tracing    tracing
	log        *slog.Logger
	grpc       *grpc.Server
	// grpcInHTTP serves gRPC on connections that went to the HTTP server.
	grpcInHTTP *grpc.Server
	split      *split.Splitter
	http       *http.Server
	calls      *calls
	health     *healthServer
	snapshots  *snapshots
	streams    intercept.Streams
	// stopping ends the streams and waits that would not end by themselves.
	stopping <-chan struct{}
}

// New makes the server.
func New(cfg Config, kv *route.Executor, node Node, authenticator *intercept.Authenticator, reg prometheus.Registerer, log *slog.Logger) *Server {
	cfg = cfg.withDefaults()
	metrics := intercept.NewNamedMetrics(reg, "flotilla_etcd_request_duration_seconds", "flotilla_etcd_open_streams",
		func(code connect.Code) string { return codes.Code(code).String() })
	middleware := intercept.NewMiddleware(intercept.Config{Authenticator: authenticator, Meter: kv.Meter(), Metrics: metrics, Log: log})
	life := middleware.Running()
	s := &Server{
		cfg: cfg, exec: kv, node: node, log: log, identity: newIdentity(cfg.ClusterID, cfg.NodeID),
		door: &door{
			auth: authenticator, exec: kv, proxies: cfg.Proxies,
			anonymous: cfg.Anonymous, answers: cfg.Unread,
			catalog: cfg.Catalog, operators: cfg.Operators, namespaces: cfg.Namespaces,
		},
		middleware: middleware, tracing: newTracing(cfg.Tracing), stopping: life.Done(), split: split.New(life, cfg.TLS, cfg.HandshakeFailed),
		snapshots: newSnapshots(),
	}
	if err := removeSnapshots(cfg.TempDir); err != nil {
		log.Warn("what is left of snapshots was not removed", "err", err)
	}
	inHTTP := []grpc.ServerOption{
		grpc.UnaryInterceptor(s.unary), grpc.StreamInterceptor(s.stream), grpc.ForceServerCodecV2(newCodec()),
		grpc.MaxRecvMsgSize(tenancy.RequestBytesRead + recvOverheadBytes), grpc.MaxSendMsgSize(math.MaxInt32),
	}
	if cfg.Access != nil {
		inHTTP = append(inHTTP, grpc.StatsHandler(cfg.Access.GRPC()))
	}
	options := append(slices.Clone(inHTTP),
		grpc.Creds(s.split), grpc.ConnectionTimeout(connectionTimeout),
		grpc.MaxConcurrentStreams(uint32(2*cfg.StreamsMax)),
		grpc.NumStreamWorkers(streamWorkers),
		grpc.InitialWindowSize(windowBytes), grpc.InitialConnWindowSize(windowBytes),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: keepaliveMin}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: pingAfter, Timeout: pingTimeout}),
	)
	s.grpc, s.grpcInHTTP, s.calls = grpc.NewServer(options...), grpc.NewServer(inHTTP...), newCalls(s)
	s.health = newHealthServer(s.ready)
	for _, r := range []grpc.ServiceRegistrar{s.grpc, s.grpcInHTTP, s.calls} {
		s.register(r)
	}
	s.http = s.newHTTP(life)
	if cfg.Reflection {
		reflection.Register(s.grpc)
	}
	return s
}

// register registers the services.
func (s *Server) register(r grpc.ServiceRegistrar) {
	pb.RegisterKVServer(r, &kvServer{Server: s})
	pb.RegisterWatchServer(r, &watchServer{Server: s})
	pb.RegisterLeaseServer(r, &leaseServer{Server: s})
	pb.RegisterAuthServer(r, &authServer{Server: s})
	pb.RegisterClusterServer(r, &clusterServer{Server: s})
	pb.RegisterMaintenanceServer(r, &maintenanceServer{Server: s})
	r.RegisterService(lockService(), &lockServer{queues{s}})
	r.RegisterService(electionService(), &electionServer{queues{s}})
	grpc_health_v1.RegisterHealthServer(r, s.health)
}

// Serve serves on a listener, and on the ports of namespaces, until Stop.
func (s *Server) Serve(listener net.Listener) error {
	var ports []net.Listener
	for _, p := range s.cfg.Namespaces.Ports {
		ports = append(ports, s.split.Listener(meter.Listener(p)))
	}
	grpcListener := s.split.Listener(meter.Listener(listener))
	var others sync.WaitGroup
	var otherErr error
	portErrs := make([]error, len(ports))
	for i, port := range ports {
		others.Go(func() {
			if err := s.grpc.Serve(port); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
				portErrs[i] = err
				_ = listener.Close() // the node is to fail as a whole
			}
		})
	}
	others.Go(func() { otherErr = s.http.Serve(s.split.Others()) })
	others.Go(func() { s.health.follow(s.stopping) })
	err := s.grpc.Serve(grpcListener)
	if err != nil {
		s.middleware.Stop()
		s.grpc.Stop()
		s.http.Close() //nolint:errcheck,gosec // why it ends is known
	}
	others.Wait()
	if errors.Is(otherErr, http.ErrServerClosed) {
		otherErr = nil
	}
	if err := cmp.Or(errors.Join(portErrs...), err, otherErr); err != nil {
		return fmt.Errorf("serve the etcd API: %w", err)
	}
	return nil
}

// drainMax bounds how long a stop waits for requests.
const drainMax = 5 * time.Second

// Stop lets the requests that were begun come to their end, for a while. Watches
// and other long streams end at once, such that their clients go on elsewhere;
// streams that a client holds open without need do not hold up the stop.
func (s *Server) Stop(ctx context.Context) {
	s.health.Shutdown()
	s.middleware.Stop()
	ctx, cancel := context.WithTimeout(ctx, drainMax)
	defer cancel()
	end := context.AfterFunc(ctx, s.grpc.Stop)
	defer end()
	var others sync.WaitGroup
	others.Go(func() {
		_ = s.middleware.Shutdown(ctx, s.http) // clients may hold idle streams open
		s.grpcInHTTP.Stop()
		s.calls.open.Wait()
	})
	s.grpc.GracefulStop()
	others.Wait()
}
