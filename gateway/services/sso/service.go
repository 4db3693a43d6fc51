package sso

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect"
	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/flotillakv/flotilla/gateway/outbound/oidc"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/shards/turns"
	"github.com/flotillakv/flotilla/tenancy"
)

// Path is the prefix of the sign-in endpoints on both ports.
const Path = "/sso/"

// cachedMax is the size of each of the package's LRU caches.
const cachedMax = 4096

// Config holds the dependencies of a Service.
type Config struct {
	Catalog *catalog.Catalog
	// APIURL and OpsURL are the base URLs at which browsers reach the two ports. Redirects never use a request's Host header.
	APIURL, OpsURL string
	// Issuers fetches the keys of tenants' providers, and decides which addresses they may have.
	Issuers *oidc.Keys
	// Dial connects to the operators' provider. It is nil except in tests.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Guard rate-limits failed sign-ins.
	Guard *intercept.LoginLimiter
	// Meter rate-limits administrative calls. It may be nil.
	Meter *meter.Meter
	Now   func() time.Time
	Log   *slog.Logger
}

// A Service serves single sign-on, and implements intercept.Sessions. It is safe for concurrent use.
type Service struct {
	cfg Config
	// The operators' provider may have a private address, because only an owner can set it.
	tenantProviders, operatorProviders *providers
	// Anyone can start a sign-in, so sign-ins must not take the slots of refreshes.
	signIns, refreshes slots
	granted, denied    *rateLimiter
	people             *lru.Cache[sessionRef, cachedPerson]
	// listings limits the calls that read all of a tenant's sessions, to one per tenant.
	listings *turns.Turns

	mu         sync.Mutex
	refreshing map[sessionRef]*refresh
	stopped    bool
	running    sync.WaitGroup
}

// New returns a Service.
func New(cfg Config) *Service {
	people, _ := lru.New[sessionRef, cachedPerson](cachedMax) // fails only for a size of 0
	return &Service{
		cfg: cfg, people: people, refreshing: make(map[sessionRef]*refresh), listings: turns.New(listingsOfNode),
		tenantProviders:   newProviders(cfg.Issuers, cfg.Now),
		operatorProviders: newProviders(oidc.New(oidc.Config{AllowPrivate: true, Dial: cfg.Dial, Now: cfg.Now, Log: cfg.Log}), cfg.Now),
		granted:           newRateLimiter(time.Second, 200), denied: newRateLimiter(time.Minute, 20),
	}
}

// MountTenants adds the sign-in endpoints and SSOService to the API port. options must authenticate tenants.
func (s *Service) MountTenants(mux *http.ServeMux, m *intercept.Middleware, options connect.HandlerOption) {
	s.mountEndpoints(mux, m, Path+"tenants/{tenant}/")
	mux.Handle(flotillav1connect.NewSSOServiceHandler(&api{s, m.Authenticator}, options))
}

// MountOperators adds the sign-in endpoints and SSOService to the ops port. Operators can sign in even while serving returns
// an error, because they may have to finish an upgrade. They cannot change the provider then.
func (s *Service) MountOperators(mux *http.ServeMux, clusterID string, serving func() error, metrics *intercept.Metrics) {
	s.mountEndpoints(mux, intercept.NewMiddleware(intercept.Config{Metrics: metrics, Log: s.cfg.Log}), Path+"operators/")
	mux.Handle(flotillav1connect.NewSSOServiceHandler(&api{Service: s}, intercept.OperatorChain(intercept.OperatorConfig{
		Operators: s.cfg.Catalog, TokenKeys: s.cfg.Catalog, Sessions: s, ClusterID: clusterID,
		Guard: s.cfg.Guard, Metrics: metrics, Log: s.cfg.Log, Now: s.cfg.Now,
		Serving: serving,
		WorksDuringUpgrade: func(procedure string) bool {
			return procedure != flotillav1connect.SSOServiceSetSSOProviderProcedure
		},
		Role: func(procedure string) adminv1.OperatorRole {
			if procedure == flotillav1connect.SSOServiceGetSSOSessionProcedure {
				return signin.RoleViewer
			}
			return signin.RoleOwner
		},
	}), connect.WithReadMaxBytes(4*providerBytesMax), intercept.StrictJSON()))
}

// Stop waits for running refreshes until ctx is done, because losing a rotated refresh token ends its session.
func (s *Service) Stop(ctx context.Context) {
	s.mu.Lock()
	s.stopped = true
	s.mu.Unlock()
	ctx, done := context.WithCancel(ctx)
	go func() {
		defer done()
		s.running.Wait()
	}()
	<-ctx.Done()
}

func (s *Service) baseURL(tenant tenancy.TenantID) string {
	if tenant == "" {
		return strings.TrimRight(s.cfg.OpsURL, "/")
	}
	return strings.TrimRight(s.cfg.APIURL, "/")
}

// redirectURI differs for each tenant. Otherwise, a malicious tenant's provider could forward a person to another
// tenant's provider, and be sent the resulting code (the mix-up attack, RFC 9700, 4.4).
func (s *Service) redirectURI(tenant tenancy.TenantID) string {
	if tenant == "" {
		return s.baseURL(tenant) + Path + "operators/callback"
	}
	return s.baseURL(tenant) + Path + "tenants/" + string(tenant) + "/callback"
}

func (s *Service) providersOf(tenant tenancy.TenantID) *providers {
	if tenant == "" {
		return s.operatorProviders
	}
	return s.tenantProviders
}

func milliseconds(t time.Time) uint64 { return uint64(t.UnixMilli()) }

func timeOf(ms uint64) time.Time { return time.UnixMilli(int64(ms)) }
