package gateway_test

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net/http"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

const waitMax = 20 * time.Second

// served is a test API server with its own shards, one tenant and the namespace "default".
type served struct {
	t       *testing.T
	url     string
	server  *gateway.Server
	catalog *catalog.Catalog
	metrics *prometheus.Registry
	meter   *meter.Meter
	host    *host.Host
	key     string // the tenant's API key
	// slow receives the log of slow requests. A request is slow if its duration reaches the slowFrom threshold.
	slow shardstest.Log
}

// slowFrom is the threshold of the slow request log. It is short, so that tests can exceed it quickly.
const slowFrom = 20 * time.Millisecond

func serve(t *testing.T, cfg gateway.Config) *served {
	t.Helper()
	return serveThrough(t, cfg, func(h *host.Host) route.Local { return h })
}

// serveThrough is like serve, but the gateway reaches its shards through a wrapper, which can inject faults.
func serveThrough(t *testing.T, cfg gateway.Config, wrap func(*host.Host) route.Local) *served {
	t.Helper()
	s := &served{t: t, metrics: prometheus.NewRegistry()}
	s.host = shardstest.Start(t, s.metrics, 2)
	log := slog.New(slog.DiscardHandler)
	s.catalog = catalogtest.New(t, catalogtest.NewHost(s.host), 2)
	s.meter = meter.New(meter.Config{NodeID: catalogtest.NodeID, Ledger: s.catalog, BootID: catalogtest.BootID}, s.metrics)
	require.NoError(t, s.catalog.CreateTenant(t.Context(), "tenant"))
	_, err := s.catalog.CreateNamespaces(t.Context(), "tenant", []string{"default"}, tenancy.Limits{}.WithDefaults())
	require.NoError(t, err)
	s.key = s.newKey()

	listener, err := fakeclock.Listen(t.Context())
	require.NoError(t, err)
	s.url = "http://" + listener.Addr().String()
	cfg.ClusterID = catalogtest.ClusterID
	s.server = gateway.New(cfg, route.NewExecutor(route.NewRouter(route.RouterConfig{
		Local: wrap(s.host), Slow: shards.NewSlowLog(slowFrom, s.slow.Logger(), s.metrics), Metrics: route.NewMetrics(s.metrics), Unread: cfg.Unread,
	}), s.catalog, s.meter),
		s.catalog, intercept.NewAuthenticator(intercept.AuthConfig{
			Records: s.catalog, Guard: intercept.NewLoginLimiter(time.Now, prometheus.NewRegistry()), Now: time.Now, ClusterID: catalogtest.ClusterID,
		}), intercept.NewMetrics(s.metrics), log)
	var serving sync.WaitGroup
	serving.Go(func() {
		if err := s.server.Serve(listener); err != nil {
			t.Errorf("serve: %v", err)
		}
	})
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), waitMax)
		defer cancel()
		require.NoError(t, s.server.Stop(ctx))
		serving.Wait()
	})
	return s
}

// newKey creates another API key for the tenant. The key has full access unless permissions are given.
func (s *served) newKey(allows ...*flotillav1.Permission) string {
	s.t.Helper()
	key, text, err := auth.GenerateAPIKey(rand.Reader)
	require.NoError(s.t, err)
	hash := key.Hash()
	permissions, err := tenancy.ParsePermissions(allows)
	require.NoError(s.t, err)
	_, err = s.catalog.CreateAPIKey(s.t.Context(), tenants.APIKey{ID: key.ID(), Tenant: "tenant", SecretHash: hash[:], Permissions: permissions})
	require.NoError(s.t, err)
	return text
}

// limit overrides the tenant's limits.
func (s *served) limit(own *flotillav1.Limits) {
	s.t.Helper()
	_, err := s.catalog.SetTenantLimits(s.t.Context(), "tenant", tenants.LimitsUpdate{Own: own})
	require.NoError(s.t, err)
}

// metric returns the value of a gauge that has no labels.
func (s *served) metric(name string) float64 {
	s.t.Helper()
	families, err := s.metrics.Gather()
	require.NoError(s.t, err)
	for _, f := range families {
		if f.GetName() == name {
			return f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	require.FailNow(s.t, "no such metric", name)
	return 0
}

// bearer sends an API key with each call.
type bearer string

func (b bearer) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		req.Header().Set("Authorization", "Bearer "+string(b))
		return next(ctx, req)
	}
}

func (b bearer) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return func(ctx context.Context, spec connect.Spec) connect.StreamingClientConn {
		conn := next(ctx, spec)
		conn.RequestHeader().Set("Authorization", "Bearer "+string(b))
		return conn
	}
}

func (bearer) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return next
}

// http2 returns a client with a dedicated connection.
func http2() *http.Client {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Client{Transport: &http.Transport{Protocols: protocols, DialContext: fakeclock.Dial}}
}

func (s *served) kv() flotillav1connect.KVServiceClient {
	return flotillav1connect.NewKVServiceClient(http2(), s.url, connect.WithInterceptors(bearer(s.key)))
}

func (s *served) put(key, value string) uint64 {
	s.t.Helper()
	put, err := s.kv().Put(s.t.Context(), &flotillav1.PutRequest{Key: []byte(key), Value: []byte(value)})
	require.NoError(s.t, err)
	return put.GetRevision()
}
