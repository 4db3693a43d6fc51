package node

import (
	"context"
	"errors"
	"math"

	"github.com/flotillakv/flotilla/gateway/outbound/oidc"
	"github.com/flotillakv/flotilla/gateway/pipeline/inflight"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/reports"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/gateway/pipeline/top"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/gateway/services/push"
	"github.com/flotillakv/flotilla/gateway/services/sso"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/tenancy"
)

// routing provides access to all shards, local or remote, and to the catalog.
type routing struct {
	*localNode
	telemetry *telemetry
	peers     *peerClient
	storage   *storage

	router  *route.Router
	catalog *catalog.Catalog
	meter   *meter.Meter
	unread  *unread.Answers
	exec    *route.Executor
	pusher  *push.Sender
}

func (r *routing) start(ctx context.Context) (func() error, error) {
	stop := noStop
	traffic := top.Config{NodeID: r.id()}
	watchers := reports.Config{NodeID: r.id(), BytesMax: r.cfg.buffer(reports.BytesMax)}
	metering := meter.Config{NodeID: r.id(), Now: r.cfg.System.Now, Log: r.log}
	cfg := route.RouterConfig{NodeID: r.id(), Level: r.directory.Level, Tracing: r.telemetry.tracing, Slow: r.telemetry.slow, Metrics: route.NewMetrics(r.metrics), Logged: r.telemetry.access != nil}
	if r.storage.host != nil {
		cfg.Local = r.storage.host
	}
	if !r.cfg.standalone() {
		pool := r.peers.newPool(ctx, r.storage.leaderOf)
		r.peers.pool = pool
		cfg.Remote, cfg.Directory = pool, r.directory
		metering.Remote, metering.Directory = pool, r.directory
		traffic.Nodes, traffic.Summarize = r.directory.Nodes, pool.Summarize
		watchers.Nodes, watchers.ListWatchers = r.directory.Nodes, pool.ListWatchers
		stop = func() error {
			r.router.Close()
			pool.Close()
			return nil
		}
	}
	cfg.Top, cfg.Reports = top.New(traffic), reports.New(watchers)
	r.unread = unread.New(r.cfg.buffer(unread.BytesMax))
	cfg.Unread = r.unread
	r.router = route.NewRouter(cfg)
	var err error
	records := catalog.Config{Time: r.clusterTime, Shards: r.peers.links, RootKeys: r.rootKeys, CacheBytes: r.cfg.buffer(catalog.CacheBytesDefault)}
	if r.catalog, err = catalog.New(r.router, r.directory, records, r.cfg.System.Now, r.log); err != nil {
		return nil, err
	}
	metering.Ledger, metering.BootID = r.catalog, r.bootID
	r.meter = meter.New(metering, r.metrics)
	if r.storage.host != nil {
		admission := scheduleAdmission{r.catalog, r.meter, func(id tenancy.TenantID) bool { return r.totals.Load().Report().Full[id] }}
		r.storage.host.SetTerms(admission.termsOf)
		r.storage.host.SetOwners(admission.ownersOf)
	}
	r.exec = route.NewExecutor(r.router, r.catalog, r.meter)
	r.pusher, err = r.newPusher()
	return stop, err
}

// startMeter starts sharing tenant rates with other nodes, and recording usage.
func (r *routing) startMeter(ctx context.Context) (func() error, error) {
	stopRun, stopCount := r.life.background(ctx, r.meter.Run), r.life.background(ctx, r.whenServing(r.meter.Count)...)
	stopTop := r.life.background(ctx, r.exec.Top().Run)
	return func() error { return errors.Join(stopTop(), stopCount(), stopRun()) }, nil
}

// middleware holds the state that all protocols share, so that limits apply across them.
type middleware struct {
	*localNode
	routing *routing
	ports   *ports

	sso           *sso.Service
	proxies       intercept.Proxies
	authenticator *intercept.Authenticator
	keyUses       *intercept.KeyUses
	loginLimiter  *intercept.LoginLimiter
	requests      *intercept.Metrics
	unread        *unread.Answers
	inFlight      *inflight.Limiter
}

func (m *middleware) start(ctx context.Context) (func() error, error) {
	m.loginLimiter, m.requests = intercept.NewLoginLimiter(m.cfg.System.Now, m.metrics), intercept.NewMetrics(m.metrics)
	m.unread, m.inFlight = m.routing.unread, inflight.New(int(min(m.cfg.MemoryBytes, math.MaxInt)))
	m.keyUses = intercept.NewKeyUses(m.routing.catalog, m.cfg.System.Now, m.log)
	issuers := oidc.New(oidc.Config{AllowPrivate: m.cfg.PrivateIssuers, Dial: m.cfg.System.DialTarget, Now: m.cfg.System.Now, Log: m.log})
	stop := m.startSSO(ctx, issuers)
	m.authenticator = intercept.NewAuthenticator(intercept.AuthConfig{
		Records: m.routing.catalog, ClusterID: m.clusterID(), Uses: m.keyUses, Guard: m.loginLimiter, Now: m.cfg.System.Now,
		Issuers: issuers, Sessions: m.sso, Serving: m.checkServing,
	})
	return stop, nil
}
