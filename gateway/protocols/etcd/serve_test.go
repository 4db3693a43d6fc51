package etcd_test

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// node wraps a shard host. It never reports a full disk, and can pretend that its shards have no leader.
type node struct {
	*host.Host
	leaderless *atomic.Bool
}

func (node) ReadOnly() bool { return false }

func (n node) ShardStatus(shard shards.ShardID) (shards.ReplicaStatus, bool) {
	status, ok := n.Host.ShardStatus(shard)
	if n.leaderless.Load() {
		status.Leaderless = time.Minute
	}
	return status, ok
}

// hooks are functions that a test can set to run before each read or write of a shard.
type hooks struct {
	// onRead rejects the read if it returns an error.
	onRead  atomic.Pointer[func() error]
	onWrite atomic.Pointer[func()]
}

// hookedHost is a shard host that calls hooks.
type hookedHost struct {
	*host.Host
	*hooks
}

func (h hookedHost) Submit(shard shards.ShardID, call *shards.Call) error {
	if hook := h.onWrite.Load(); hook != nil {
		(*hook)()
	}
	return h.Host.Submit(shard, call)
}

func (h hookedHost) QueryBatch(ctx context.Context, shard shards.ShardID, batch *shards.QueryBatch) error {
	if hook := h.onRead.Load(); hook != nil {
		if err := (*hook)(); err != nil {
			return err
		}
	}
	return h.Host.QueryBatch(ctx, shard, batch)
}

const (
	waitMax   = 20 * time.Second
	pollEvery = 10 * time.Millisecond
)

// served is a test server for the etcd v3 API, with its own shards.
type served struct {
	t       *testing.T
	address string
	host    *host.Host
	catalog *catalog.Catalog
	metrics *prometheus.Registry
	meter   *meter.Meter
	// leaderless makes the replicas report that they have no leader.
	leaderless atomic.Bool
	hooks
	// stop shuts the server down. It also runs when the test ends.
	stop func()
}

func serve(t *testing.T, cfg etcd.Config) *served {
	t.Helper()
	metrics, log := prometheus.NewRegistry(), slog.New(slog.DiscardHandler)
	s := &served{t: t, host: shardstest.Start(t, metrics, 2), metrics: metrics}
	s.catalog = catalogtest.New(t, catalogtest.NewHost(s.host), 2)
	s.meter = meter.New(meter.Config{NodeID: catalogtest.NodeID, Ledger: s.catalog, BootID: catalogtest.BootID}, metrics)
	s.address = s.serve(cfg, log)
	return s
}

// serve starts the etcd server, which runs until the end of the test, and returns its address.
func (s *served) serve(cfg etcd.Config, log *slog.Logger) (address string) {
	s.t.Helper()
	cfg.TempDir = s.t.TempDir()
	listener, err := fakeclock.Listen(s.t.Context())
	require.NoError(s.t, err)
	server := etcd.New(cfg, route.NewExecutor(route.NewRouter(route.RouterConfig{Local: hookedHost{s.host, &s.hooks}}), s.catalog, s.meter), node{s.host, &s.leaderless}, intercept.NewAuthenticator(intercept.AuthConfig{
		Records: s.catalog, Guard: intercept.NewLoginLimiter(time.Now, prometheus.NewRegistry()), Now: time.Now, ClusterID: catalogtest.ClusterID,
	}), s.metrics, log)
	var serving sync.WaitGroup
	serving.Go(func() {
		if err := server.Serve(listener); err != nil {
			s.t.Errorf("serve: %v", err)
		}
	})
	s.stop = sync.OnceFunc(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(s.t.Context()), waitMax)
		defer cancel()
		server.Stop(ctx)
		serving.Wait()
	})
	s.t.Cleanup(s.stop)
	return listener.Addr().String()
}

// openStreams returns the number of open streams for a procedure.
func (s *served) openStreams(procedure string) float64 {
	s.t.Helper()
	families, err := s.metrics.Gather()
	require.NoError(s.t, err)
	for _, f := range families {
		if f.GetName() != "flotilla_etcd_open_streams" {
			continue
		}
		for _, m := range f.GetMetric() {
			if m.GetLabel()[0].GetValue() == procedure {
				return m.GetGauge().GetValue()
			}
		}
	}
	return 0
}

// newTenant makes a tenant with a namespace "default", and returns an API key.
func (s *served) newTenant(tenant tenancy.TenantID) string {
	s.t.Helper()
	ctx := s.t.Context()
	require.NoError(s.t, s.catalog.CreateTenant(ctx, tenant))
	_, err := s.catalog.CreateNamespaces(ctx, tenant, []string{"default"}, tenancy.Limits{}.WithDefaults())
	require.NoError(s.t, err)
	return s.newKey(tenant, "")
}

// newKey returns a new API key whose secret starts with the given one or two characters.
func (s *served) newKey(tenant tenancy.TenantID, begins string) string {
	s.t.Helper()
	for {
		key, text, err := auth.GenerateAPIKey(rand.Reader)
		require.NoError(s.t, err)
		if !strings.HasPrefix(strings.Split(text, "_")[2], begins) {
			continue
		}
		hash := key.Hash()
		_, err = s.catalog.CreateAPIKey(s.t.Context(), tenants.APIKey{ID: key.ID(), Tenant: tenant, SecretHash: hash[:]})
		require.NoError(s.t, err)
		return text
	}
}

// dial opens a new connection.
func dial(tb testing.TB, address string, opts ...grpc.DialOption) *grpc.ClientConn {
	tb.Helper()
	opts = append([]grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1 << 30)),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return fakeclock.Dial(ctx, "tcp", address)
		}),
	}, opts...)
	conn, err := grpc.NewClient("passthrough:///"+address, opts...)
	require.NoError(tb, err)
	tb.Cleanup(func() { _ = conn.Close() })
	return conn
}

// as returns a context that authenticates with an API key.
func as(ctx context.Context, key string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "token", key)
}

// fill puts keys with incompressible values.
func fill(ctx context.Context, t *testing.T, conn *grpc.ClientConn, keys, valueBytes int) {
	t.Helper()
	for i := range keys {
		value := make([]byte, valueBytes)
		rand.Read(value)
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte{'k', byte(i)}, Value: value})
		require.NoError(t, err)
	}
}
