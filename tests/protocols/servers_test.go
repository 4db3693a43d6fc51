package protocols_test

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/gateway/pipeline/access"
	"github.com/flotillakv/flotilla/gateway/pipeline/inflight"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
	"github.com/flotillakv/flotilla/gateway/protocols/sqs"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/ops/node/proxyprotocol"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
	"github.com/flotillakv/flotilla/tenancy/auth"
	"github.com/flotillakv/flotilla/tests/process"
)

const clientAddress, proxyAddress, balancerAddress = "127.0.0.1", "127.0.0.2", "127.0.0.3"

// A fixture holds a new tenant and a new server for each protocol. All fixtures of a test use the same shards.
type fixture struct {
	t        *testing.T
	catalog  *catalog.Catalog
	shards   *faultyHost
	exec     *route.Executor
	unread   *unread.Answers
	inFlight *inflight.Limiter
	log      lockedBuffer
	access   lockedBuffer
	stop     func() // returns without waiting for the shutdown
	serving  sync.WaitGroup

	api, etcd, sqs string // the listen addresses

	tenant                tenancy.TenantID
	keyID, key, awsSecret string
	// forwardedFor is the X-Forwarded-For header of requests. The servers trust it only if viaProxy is set.
	forwardedFor string
	viaProxy     bool
	// balancedFor, if set, makes connections appear to come from a TCP load balancer, which reports this value as the client address.
	balancedFor string
	// inCluster is set if the clients connect to the nodes of a real cluster, which the `process` package starts. Otherwise they connect
	// to the fixture's own servers.
	inCluster bool
	// While the frozen flag is set, the clients stop reading from their connections.
	frozen atomic.Bool
	closed chan struct{}
}

func newFixture(t *testing.T, h *host.Host, cat *catalog.Catalog, tenant tenancy.TenantID) *fixture {
	t.Helper()
	f := &fixture{t: t, catalog: cat, shards: &faultyHost{Host: h}, tenant: tenant, unread: unread.New(unread.BytesMax), closed: make(chan struct{})}
	f.inFlight = inflight.New(1 << 30)
	ctx := t.Context()
	require.NoError(t, cat.CreateTenant(ctx, tenant))
	_, err := cat.CreateNamespaces(ctx, tenant, []string{"default"}, tenancy.Limits{}.WithDefaults())
	require.NoError(t, err)
	f.newKey(tenancy.FullAccess()) // a spare key, because a tenant's last admin key cannot be revoked
	f.newKey(tenancy.FullAccess())

	reg, log, logged := prometheus.NewRegistry(), slog.New(slog.NewTextHandler(&f.log, nil)), access.New(&f.access)
	f.exec = route.NewExecutor(route.NewRouter(route.RouterConfig{Local: h}), cat, nil)
	exec := route.NewExecutor(route.NewRouter(route.RouterConfig{Local: f.shards}), cat,
		meter.New(meter.Config{NodeID: catalogtest.NodeID, Ledger: cat, BootID: catalogtest.BootID}, reg))
	authenticator := intercept.NewAuthenticator(intercept.AuthConfig{Records: cat, Guard: intercept.NewLoginLimiter(time.Now, reg), Now: time.Now})
	metrics := intercept.NewMetrics(reg)
	proxies, err := intercept.ParseProxies([]string{proxyAddress})
	require.NoError(t, err)
	apiServer := gateway.New(gateway.Config{Unread: f.unread, InFlight: f.inFlight, Access: logged, Proxies: proxies}, exec, cat, authenticator, metrics, log)
	etcdServer := etcd.New(etcd.Config{Unread: f.unread, InFlight: f.inFlight, Access: logged, Proxies: proxies, TempDir: t.TempDir()}, exec, h, authenticator, reg, log)
	sqsServer := sqs.New(sqs.Config{Unread: f.unread, InFlight: f.inFlight, Access: logged, Proxies: proxies, Region: sqs.RegionDefault}, exec, cat, authenticator, metrics, log)

	listen := func(serve func(net.Listener) error) string {
		listener, err := fakeclock.Listen(ctx)
		require.NoError(t, err)
		listener = proxyprotocol.NewListener(ctx, listener, proxyprotocol.Config{
			IsProxy: func(a netip.Addr) bool { return a.String() == balancerAddress },
			OnError: func(_ net.Addr, err error) { t.Error(err) },
		})
		f.serving.Go(func() { _ = serve(listener) }) // a server failure shows up as client errors
		return listener.Addr().String()
	}
	f.api, f.etcd, f.sqs = listen(apiServer.Serve), listen(etcdServer.Serve), listen(sqsServer.Serve)
	f.stop = sync.OnceFunc(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
		t.Cleanup(cancel)
		f.serving.Go(func() { _ = apiServer.Stop(ctx) })
		f.serving.Go(func() { etcdServer.Stop(ctx) })
		f.serving.Go(func() { sqsServer.Stop(ctx) })
	})
	return f
}

// newKey switches the clients to a new API key.
func (f *fixture) newKey(permissions tenancy.Permissions) {
	key, text, err := auth.GenerateAPIKey(rand.Reader)
	require.NoError(f.t, err)
	hash := key.Hash()
	_, err = f.catalog.CreateAPIKey(f.t.Context(), tenants.APIKey{ID: key.ID(), Tenant: f.tenant, SecretHash: hash[:], Permissions: permissions})
	require.NoError(f.t, err)
	pairKey, err := f.catalog.MakePairKey(f.t.Context())
	require.NoError(f.t, err)
	f.keyID, f.key, f.awsSecret = key.ID(), text, pairKey.Secret(key.ID(), hash[:])
}

func (f *fixture) limit(limits *flotillav1.Limits) {
	_, err := f.catalog.SetTenantLimits(f.t.Context(), f.tenant, tenants.LimitsUpdate{Own: limits})
	require.NoError(f.t, err)
}

func (f *fixture) limitKey(limits *flotillav1.APIKeyLimits) {
	_, err := f.catalog.UpdateAPIKey(f.t.Context(), f.tenant, &flotillav1.UpdateAPIKeyRequest{Id: f.keyID, Limits: limits})
	require.NoError(f.t, err)
}

// allow sets the allow-list of an API key, or of the tenant if keyID is empty.
func (f *fixture) allow(keyID string, ranges ...string) {
	list, err := allowlist.Parse(ranges)
	require.NoError(f.t, err)
	require.NoError(f.t, f.catalog.SetAllowList(f.t.Context(), f.tenant, keyID, list, nil))
}

// The direct method returns a context for calling f.exec directly. Such calls bypass the protocol servers and their limits.
func (f *fixture) direct() context.Context {
	return tenancy.NewContext(f.t.Context(), &tenancy.Principal{Tenant: f.tenant, Permissions: tenancy.FullAccess(), Limits: tenancy.Limits{}.WithDefaults()})
}

// The stored method counts the tenant's keys and messages.
func (f *fixture) stored() int {
	keys, err := route.Do[*flotillav1.RangeResponse](f.direct(), f.exec, &flotillav1.RangeRequest{KeysOnly: true})
	require.NoError(f.t, err)
	messages, err := route.Do[*flotillav1.PeekMessagesResponse](f.direct(), f.exec, &flotillav1.PeekMessagesRequest{Queue: queue, Limit: 10})
	require.NoError(f.t, err)
	return len(keys.GetKvs()) + len(messages.GetMessages())
}

func (f *fixture) usage() *flotillav1.Usage {
	<-time.After(2 * time.Second) // usage is saved at most once per second
	response, err := flotillav1connect.NewTenantServiceClient(f.httpClient(false), "http://"+f.api).GetUsage(f.t.Context(), &flotillav1.GetUsageRequest{})
	require.NoError(f.t, err)
	return response.GetTotal()
}

// fillBuffer uses up the tenant's share of the response buffer.
func (f *fixture) fillBuffer() {
	hold := f.unread.Hold(f.tenant)
	for bytes := unread.BytesMax; bytes > 0; {
		if hold.Add(bytes) != nil {
			bytes /= 2
		}
	}
}

// fillRequests uses up the tenant's share of the memory for requests, until release is called.
func (f *fixture) fillRequests() (release func()) {
	call, err := f.inFlight.BeginAs(nil, f.tenant)
	require.NoError(f.t, err)
	for call.TryReserve(inflight.SmallBytes+1) == nil {
		call.Keep()
	}
	return call.End
}

// fillStreams counts as many streams as the tenant may have.
func (f *fixture) fillStreams() {
	for {
		call, err := f.inFlight.BeginAs(nil, f.tenant)
		if err != nil || call.Last() != nil {
			call.End()
			return
		}
	}
}

func (f *fixture) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if f.inCluster {
		return process.Dial(ctx, network, address)
	}
	var dialer net.Dialer
	if f.viaProxy {
		dialer.LocalAddr = &net.TCPAddr{IP: net.ParseIP(proxyAddress)}
	} else if f.balancedFor != "" {
		dialer.LocalAddr = &net.TCPAddr{IP: net.ParseIP(balancerAddress)}
	}
	conn, err := fakeclock.DialWith(ctx, &dialer, network, address)
	if err != nil {
		return nil, err
	}
	go func() {
		<-f.closed
		_ = conn.Close()
	}()
	if f.balancedFor != "" {
		_, err = fmt.Fprintf(conn, "PROXY TCP4 %s %s 40000 443\r\n", f.balancedFor, balancerAddress)
	}
	return freezingConn{conn, f}, err
}

type freezingConn struct {
	net.Conn
	f *fixture
}

func (c freezingConn) Read(p []byte) (int, error) {
	if c.f.frozen.Load() {
		<-c.f.closed
	}
	return c.Conn.Read(p)
}

// httpClient returns a client with its own connection. It sends the API key unless a request is already signed.
func (f *fixture) httpClient(http2 bool) *http.Client {
	transport := &http.Transport{DialContext: f.dial, DisableCompression: true, Protocols: new(http.Protocols)}
	transport.Protocols.SetHTTP1(!http2)
	transport.Protocols.SetUnencryptedHTTP2(http2)
	return &http.Client{Transport: roundTripper(func(r *http.Request) (*http.Response, error) {
		r.Header.Set("Authorization", cmp.Or(r.Header.Get("Authorization"), "Bearer "+f.key))
		r.Header.Set(intercept.ForwardedFor, f.forwardedFor)
		return transport.RoundTrip(r)
	})}
}

type roundTripper func(*http.Request) (*http.Response, error)

func (rt roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return rt(r) }

// faultyHost is a shard host that panics in every read and write while its `broken` flag is set.
type faultyHost struct {
	*host.Host
	broken atomic.Bool
}

func (h *faultyHost) Submit(shard shards.ShardID, call *shards.Call) error {
	if h.broken.Load() {
		panic("planted")
	}
	return h.Host.Submit(shard, call)
}

func (h *faultyHost) QueryBatch(ctx context.Context, shard shards.ShardID, batch *shards.QueryBatch) error {
	if h.broken.Load() {
		panic("planted")
	}
	return h.Host.QueryBatch(ctx, shard, batch)
}

type lockedBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}
