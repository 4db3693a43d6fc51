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
	_ "google.golang.org/grpc/encoding/gzip" // accepts compressed requests
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"

	"github.com/flotillakv/flotilla/gateway/pipeline/access"
	"github.com/flotillakv/flotilla/gateway/pipeline/inflight"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/gateway/protocols/etcd/split"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/shards/watch"
)

// Config configures the etcd v3 API. Zero fields use the defaults.
type Config struct {
	// ClusterID and NodeID determine the etcd cluster and member IDs.
	ClusterID, NodeID string
	// Members lists the nodes that serve the API, this one included.
	Members func() []Member
	// HandshakeFailed, if set, is called for each failed TLS handshake.
	HandshakeFailed func(client, reason string)
	// TempDir holds snapshots while they are built and sent.
	TempDir string
	// ProgressInterval is how often an idle watch gets the progress notifications that it requested. Default 10 min,
	// minimum 100 ms.
	ProgressInterval time.Duration
	// SilenceMax is how long a stream may be idle before such a watch is notified. Default watch.SilenceMax.
	SilenceMax time.Duration
	// StallMax is how long a client may leave a message unread before its stream is closed. Default 30 s.
	StallMax time.Duration
	// StreamsMax limits a tenant's open streams on this node, because even idle streams use memory. Default 100,000.
	// A connection allows as many additional requests, after which clients queue silently.
	StreamsMax int
	// Unread limits the memory of responses over 8 KiB that are being assembled or are unread. By default the server
	// has its own buffer of unread.BytesMax.
	Unread *unread.Answers
	// InFlight limits the memory of calls in progress. It may be nil.
	InFlight *inflight.Limiter
	// TLS encrypts the port if it is set. Clients with a verified certificate need no password.
	TLS *tls.Config
	// Catalog stores the users and roles that operators manage. If it is nil, there are none.
	Catalog *catalog.Catalog
	// Operators may manage users and roles. By default there are none.
	Operators Operators
	// Namespaces optionally selects namespaces by TLS server name or port.
	Namespaces Namespaces
	// Proxies are trusted to report the client's address.
	Proxies intercept.Proxies
	// Origins are the sites that may make cross-origin JSON requests.
	Origins intercept.Origins
	// Anonymous allows local callers without a credential.
	Anonymous *Anonymous
	// Reflection serves gRPC reflection.
	Reflection bool
	// Ready returns nil while the node is ready, for GET /readyz. By default the node is always ready.
	Ready func() error
	// Access is the access log. It may be nil.
	Access *access.Log
	// Tracing creates a span for each sampled call. It may be nil.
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
	// recvOverheadBytes is how far a message may exceed the write limit, as in etcd.
	recvOverheadBytes = 512 << 10
	// windowBytes is the flow-control window of a connection. It is large enough that busy connections do not wait for updates.
	windowBytes = 1 << 20
	// streamWindowBytes is how much each gRPC call can buffer before it is read. Reading a larger message widens the window.
	streamWindowBytes = 64 << 10
	// headerBytesMax limits the headers of a request.
	headerBytesMax = 64 << 10
	// streamWorkers is the size of the goroutine pool. Growing a new stack for each request used a twelfth of a busy
	// server's CPU time. If all workers are busy, a request gets a new goroutine.
	streamWorkers = 256
	// keepaliveMin is the minimum interval between client pings, as in etcd.
	keepaliveMin = 5 * time.Second
	// connectionTimeout is the timeout for the handshake and protocol detection.
	connectionTimeout = 20 * time.Second
	// pingAfter is how long a client may be silent before it gets a ping. The pings also keep TCP proxies from
	// closing the connection as idle.
	pingAfter = 12 * time.Second
	// pingTimeout is how long a client may take to respond to that ping.
	pingTimeout = 20 * time.Second
)

// A Server serves the etcd v3 API.
type Server struct {
	cfg        Config
	exec       *route.Executor
	node       Node
	resolver   *resolver
	identity   identity
	middleware *intercept.Middleware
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
	// queued limits the unread messages in gRPC's queues that cfg.Unread does not count: small responses and watch events.
	queued *unread.Answers
	// stopping is closed at shutdown, to end streams and waits.
	stopping <-chan struct{}
}

// New returns a Server.
func New(cfg Config, kv *route.Executor, node Node, authenticator *intercept.Authenticator, reg prometheus.Registerer, log *slog.Logger) *Server {
	cfg = cfg.withDefaults()
	metrics := intercept.NewNamedMetrics(reg, "flotilla_etcd_request_duration_seconds", "flotilla_etcd_open_streams",
		func(code connect.Code) string { return codes.Code(code).String() })
	middleware := intercept.NewMiddleware(intercept.Config{Authenticator: authenticator, Meter: kv.Meter(), Top: kv.Top(), Metrics: metrics, Log: log, Tracing: cfg.Tracing, InFlight: cfg.InFlight})
	life := middleware.Running()
	s := &Server{
		cfg: cfg, exec: kv, node: node, log: log, identity: newIdentity(cfg.ClusterID, cfg.NodeID),
		resolver: &resolver{
			auth: authenticator, exec: kv, proxies: cfg.Proxies,
			anonymous: cfg.Anonymous, answers: cfg.Unread,
			catalog: cfg.Catalog, operators: cfg.Operators, namespaces: cfg.Namespaces,
		},
		middleware: middleware, stopping: life.Done(), split: split.New(life, cfg.TLS),
		snapshots: newSnapshots(), queued: unread.New(cfg.Unread.Max() / intercept.SmallResponsesPart),
	}
	if cfg.HandshakeFailed != nil {
		s.split.OnHandshakeError(cfg.HandshakeFailed)
	}
	if err := removeSnapshots(cfg.TempDir); err != nil {
		log.Warn("failed to remove leftover snapshot files", "err", err)
	}
	inHTTP := []grpc.ServerOption{
		grpc.UnaryInterceptor(s.unary), grpc.StreamInterceptor(s.stream), grpc.ForceServerCodecV2(newCodec()),
		grpc.MaxSendMsgSize(math.MaxInt32),
	}
	if cfg.Access != nil {
		inHTTP = append(inHTTP, grpc.StatsHandler(cfg.Access.GRPC()))
	}
	options := append(slices.Clone(inHTTP),
		grpc.Creds(drainableCredentials{s.split, middleware}), grpc.ConnectionTimeout(connectionTimeout),
		grpc.MaxConcurrentStreams(uint32(2*cfg.StreamsMax)),
		grpc.NumStreamWorkers(streamWorkers),
		grpc.InitialWindowSize(streamWindowBytes), grpc.InitialConnWindowSize(windowBytes), grpc.MaxHeaderListSize(headerBytesMax),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: keepaliveMin}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: pingAfter, Timeout: pingTimeout}),
	)
	s.grpc, s.grpcInHTTP, s.calls = grpc.NewServer(options...), grpc.NewServer(inHTTP...), newCalls(s)
	s.health = newHealthServer(s.ready)
	for _, r := range []grpc.ServiceRegistrar{countingRegistrar{s.grpc, s}, countingRegistrar{s.grpcInHTTP, s}, s.calls} {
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
				_ = listener.Close() // stops the whole node
			}
		})
	}
	others.Go(func() { otherErr = s.http.Serve(s.split.Others()) })
	others.Go(func() { s.health.follow(s.stopping) })
	err := s.grpc.Serve(grpcListener)
	if err != nil {
		s.middleware.Stop()
		s.grpc.Stop()
		s.http.Close() //nolint:errcheck,gosec // err is reported instead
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

// Stop waits up to drainMax for running requests, so idle streams cannot block it. Watches and other long streams
// end immediately, with an error that makes clients move to another node.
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
