package connections_test

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/ops/tls/cert"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

const (
	tenant = "acme"
	day    = 24 * time.Hour
)

// A fixture has one tenant, and serves the API port and the etcd port over TLS.
type fixture struct {
	t         *testing.T
	catalog   *catalog.Catalog
	ca        *cert.Authority
	roots     *x509.CertPool
	api, etcd string // the listen addresses

	keyID, key string
	// files holds the certificate that clients present when they connect.
	files atomic.Pointer[tls.Certificate]
	// token is the Authorization header of HTTP requests, if any.
	token string
	dials atomic.Int32
}

// newFixture starts the servers. If the wrap parameter is not nil, the servers access the shards through the wrapper that it returns.
func newFixture(t *testing.T, wrap func(*host.Host) route.Local) *fixture {
	t.Helper()
	reg, log, dir := prometheus.NewRegistry(), slog.New(slog.DiscardHandler), t.TempDir()
	h := shardstest.Start(t, reg, 2)
	f := &fixture{t: t, catalog: catalogtest.New(t, catalogtest.NewHost(h), 2), roots: x509.NewCertPool()}
	require.NoError(t, f.catalog.CreateTenant(t.Context(), tenant))
	_, err := f.catalog.CreateNamespaces(t.Context(), tenant, []string{"default"}, tenancy.Limits{}.WithDefaults())
	require.NoError(t, err)
	_, err = f.catalog.CreateAPIKey(t.Context(), f.nextKey())
	require.NoError(t, err)
	_, err = cert.NewAuthority(dir, day, time.Now)
	require.NoError(t, err)
	f.ca, err = cert.LoadAuthority(dir, time.Now)
	require.NoError(t, err)
	f.roots.AddCert(f.ca.Cert())
	f.issue(day)

	var local route.Local = h
	if wrap != nil {
		local = wrap(h)
	}
	config := &tls.Config{
		Certificates: []tls.Certificate{*f.load(f.ca.Node("n1", []string{"127.0.0.1"}, day))},
		ClientCAs:    f.roots, ClientAuth: tls.VerifyClientCertIfGiven,
	}
	exec := route.NewExecutor(route.NewRouter(route.RouterConfig{Local: local}), f.catalog, nil)
	authenticator := intercept.NewAuthenticator(intercept.AuthConfig{Records: f.catalog, Guard: intercept.NewLoginLimiter(time.Now, reg), Now: time.Now})
	apiServer := gateway.New(gateway.Config{TLS: config.Clone()}, exec, f.catalog, authenticator, intercept.NewMetrics(reg), log)
	etcdServer := etcd.New(etcd.Config{TLS: config, TempDir: t.TempDir()}, exec, h, authenticator, reg, log)
	var serving sync.WaitGroup
	listen := func(serve func(net.Listener) error) string {
		listener, err := fakeclock.Listen(t.Context())
		require.NoError(t, err)
		serving.Go(func() { _ = serve(listener) }) // if the server fails, the clients' calls fail the test
		return listener.Addr().String()
	}
	f.api, f.etcd = listen(apiServer.Serve), listen(etcdServer.Serve)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		etcdServer.Stop(ctx)
		require.NoError(t, apiServer.Stop(ctx))
		serving.Wait()
	})
	return f
}

// nextKey generates an API key, and makes it the current key.
func (f *fixture) nextKey() tenants.APIKey {
	key, text, err := auth.GenerateAPIKey(rand.Reader)
	require.NoError(f.t, err)
	hash := key.Hash()
	f.keyID, f.key = key.ID(), text
	return tenants.APIKey{ID: key.ID(), Tenant: tenant, SecretHash: hash[:]}
}

// rotate rotates the current key, and returns the old key's ID.
func (f *fixture) rotate(overlap time.Duration) string {
	old := f.keyID
	_, _, err := f.catalog.RotateAPIKey(f.t.Context(), old, f.nextKey(), overlap)
	require.NoError(f.t, err)
	return old
}

// issue gives the clients a new TLS certificate for the current API key.
func (f *fixture) issue(valid time.Duration) {
	f.files.Store(f.load(f.ca.Client(rand.Text(), f.keyID, valid)))
}

func (f *fixture) load(files cert.Files, err error) *tls.Certificate {
	require.NoError(f.t, err)
	pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
	require.NoError(f.t, err)
	return &pair
}

func (f *fixture) clientTLS() *tls.Config {
	return &tls.Config{RootCAs: f.roots, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		f.dials.Add(1)
		return f.files.Load(), nil
	}}
}

// grpc returns a new client. Like the etcd client, it reconnects without waiting for a call.
func (f *fixture) grpc(address string, alsoOffers ...string) *grpc.ClientConn {
	config := f.clientTLS()
	config.NextProtos = alsoOffers
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(credentials.NewTLS(config)),
		grpc.WithDefaultServiceConfig(`{"loadBalancingPolicy": "round_robin"}`),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return fakeclock.Dial(ctx, "tcp", address)
		}))
	require.NoError(f.t, err)
	f.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// http returns a new client for a major version of HTTP.
func (f *fixture) http(version int) *http.Client {
	transport := &http.Transport{DialContext: fakeclock.Dial, TLSClientConfig: f.clientTLS(), ForceAttemptHTTP2: version == 2, MaxConnsPerHost: 1}
	f.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// send makes a request, and returns the body of a successful response.
func (f *fixture) send(client *http.Client, method, target, body string) (string, error) {
	r, err := http.NewRequestWithContext(f.t.Context(), method, "https://"+target, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	if f.token != "" {
		r.Header.Set("Authorization", f.token)
	}
	response, err := client.Do(r)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if response.StatusCode >= http.StatusBadRequest {
		return "", fmt.Errorf("%s: %s", response.Status, text)
	}
	return string(text), err
}
