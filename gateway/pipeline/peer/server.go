package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/internal/catchup"
	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	"github.com/flotillakv/flotilla/internal/network/nodetls"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/watch"
)

// Local provides access to the shards on this node. *host.Host implements it.
type Local interface {
	catchup.Host
	Submit(shard shards.ShardID, call *shards.Call) error
	QueryBatch(ctx context.Context, shard shards.ShardID, batch *shards.QueryBatch) error
	Watches(ctx context.Context, shard shards.ShardID, within time.Duration) (*watch.Hub, error)
	Await(shard shards.ShardID, wait *shards.Wait) error
	Leader(shard shards.ShardID) (node string, term uint64)
}

// ServerConfig configures a peer server. Zero fields take the defaults.
type ServerConfig struct {
	// ClusterID and NodeID identify the node. If NodeID is set, streams meant for another node are rejected.
	ClusterID, NodeID string
	// TLS secures each connection. Any accepted peer has full access to every shard.
	TLS *nodetls.Policy
	// Local provides the shards on this node. It is nil if the node hosts none.
	Local Local
	// Membership, if set, is also served on the peer port.
	Membership internalv1grpc.MembershipServiceServer
	// Quota, if set, is also served on the peer port.
	Quota internalv1grpc.QuotaServiceServer
	// Top, if set, is also served on the peer port.
	Top internalv1grpc.TopServiceServer
	// Reports, if set, is also served on the peer port.
	Reports internalv1grpc.ReportServiceServer
	// Links serves the connections from OpenLink. It may be nil.
	Links LinkHandler
	// Throttles limits the rate of forwarded watches. It may be nil.
	Throttles Throttles
	// DrainMax limits how long Stop waits for pending work. Default 5 s.
	DrainMax time.Duration
	// Tracing continues the traces of other nodes. It may be nil.
	Tracing *traces.Tracer
	Log     *slog.Logger
}

func (c ServerConfig) withDefaults() ServerConfig {
	c.DrainMax = cmp.Or(c.DrainMax, 5*time.Second)
	if c.Local == nil {
		c.Local = shards.None{}
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return c
}

// A Server serves other nodes on the peer port.
type Server struct {
	internalv1grpc.UnimplementedPeerServiceServer
	cfg      ServerConfig
	grpc     *grpc.Server
	metrics  *metrics
	stop     sync.Once
	stopping chan struct{}
}

// handshakeTimeout is short because Stop waits for handshakes, even after DrainMax.
const handshakeTimeout = 5 * time.Second

// NewServer creates a server and registers its metrics with reg.
func NewServer(cfg ServerConfig, reg prometheus.Registerer) *Server {
	s := &Server{cfg: cfg.withDefaults(), metrics: newMetrics(reg), stopping: make(chan struct{})}
	options := []grpc.ServerOption{
		grpc.StreamInterceptor(s.recoverStream), grpc.UnaryInterceptor(s.recoverUnary), grpc.ForceServerCodecV2(newResponseCodec()),
		grpc.MaxRecvMsgSize(requestBytesMax), grpc.MaxSendMsgSize(receiveBytesMax),
		grpc.InitialWindowSize(windowBytes), grpc.InitialConnWindowSize(windowBytes),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: keepaliveMin, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: keepaliveTime, Timeout: keepaliveTimeout}),
		grpc.ConnectionTimeout(handshakeTimeout), grpc.Creds(ServerCredentials(cfg.TLS)),
	}
	s.grpc = grpc.NewServer(options...)
	internalv1grpc.RegisterPeerServiceServer(s.grpc, s)
	if cfg.Membership != nil {
		internalv1grpc.RegisterMembershipServiceServer(s.grpc, cfg.Membership)
	}
	if cfg.Links != nil {
		internalv1grpc.RegisterLinkServiceServer(s.grpc, linkServer{server: s})
	}
	if cfg.Top != nil {
		internalv1grpc.RegisterTopServiceServer(s.grpc, cfg.Top)
	}
	if cfg.Reports != nil {
		internalv1grpc.RegisterReportServiceServer(s.grpc, cfg.Reports)
	}
	if cfg.Quota != nil {
		internalv1grpc.RegisterQuotaServiceServer(s.grpc, cfg.Quota)
	}
	return s
}

// trace starts a child of a peer's span, or returns nil if the call is not traced.
func (s *Server) trace(ctx context.Context, parent, name string, shard uint64) trace.Span {
	if parent == "" {
		return nil
	}
	_, span := s.cfg.Tracing.Begin(ctx, parent, name)
	if span != nil {
		span.SetAttributes(traces.Shard(shard))
	}
	return span
}

// Serve serves on a listener until Stop.
func (s *Server) Serve(listener net.Listener) error {
	if err := s.grpc.Serve(listener); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
		return fmt.Errorf("serve the peer port: %w", err)
	}
	return nil
}

// Stop notifies peers that this node is stopping, so that they use other nodes, and closes forwarded watches. It waits for
// pending operations until DrainMax has passed or ctx is done. The shards must still be running.
func (s *Server) Stop(ctx context.Context) {
	s.stop.Do(func() { close(s.stopping) })
	ctx, cancel := context.WithTimeout(ctx, s.cfg.DrainMax)
	defer cancel()
	end := context.AfterFunc(ctx, s.grpc.Stop)
	defer end()
	s.grpc.GracefulStop()
}

// errStopping rejects a stream before any work starts.
var errStopping = status.Error(codes.Unavailable, "the node is stopping")

func (s *Server) isStopping() bool {
	select {
	case <-s.stopping:
		return true
	default:
		return false
	}
}

// recoverStream keeps a panic in a stream handler from crashing the node.
func (s *Server) recoverStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	return s.recovered(stream.Context(), info.FullMethod, func() error { return handle(srv, stream) })
}

func (s *Server) recoverUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (response any, err error) {
	err = s.recovered(ctx, info.FullMethod, func() error {
		err := s.admitUnary(ctx, info)
		if err == nil {
			response, err = handle(ctx, req)
		}
		return err
	})
	return response, err
}

// recovered runs handle and converts a panic to an error. It logs errors that have no gRPC status, unless the call was
// canceled.
func (s *Server) recovered(ctx context.Context, procedure string, handle func() error) error {
	err := func() (err error) {
		defer intercept.Recovered(&err)
		return handle()
	}()
	if _, declared := status.FromError(err); !declared && ctx.Err() == nil {
		s.cfg.Log.Error("forwarded request failed", "procedure", procedure, "err", err)
	}
	return err
}
