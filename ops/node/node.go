package node

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/flotillakv/flotilla/catalog"
	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/gateway/access"
	"github.com/flotillakv/flotilla/gateway/intercept"
	"github.com/flotillakv/flotilla/gateway/meter"
	"github.com/flotillakv/flotilla/gateway/peer"
	"github.com/flotillakv/flotilla/gateway/route"
	"github.com/flotillakv/flotilla/gateway/traces"
	"github.com/flotillakv/flotilla/gateway/unread"
	"github.com/flotillakv/flotilla/ops/datadir"
	"github.com/flotillakv/flotilla/ops/internal/scrub"
	"github.com/flotillakv/flotilla/placement"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// A Node is one running process's worth of Flotilla.
type Node struct {
	cfg     Config
	bootID  string // of this process
	metrics *prometheus.Registry
	dir     *datadir.Dir
	// introduces is whether the node says to others where it is: not before it is
	// sure that it is no copy.
	introduces bool
	// bootstraps is whether the node makes a new cluster.
	bootstraps bool
	// lobby answers for the node until it has its data directory; nil without BootstrapExpect.
	lobby *lobby
	// met are the nodes that answered at the start.
	met []*internalv1.HelloResponse
	// past is what the node has found out of its data directory's, and doubts whether
	// replicas wait for more.
	past       past
	doubts     bool
	damaged    damagedReplicas
	ports      listeners
	directory  *catalog.Directory
	store      *store.Store // until the host takes it over
	host       *host.Host   // nil without replicas, as are the scrubbers
	scrubber   *scrub.Scrubber
	comparer   *scrub.Scrubber // of rows
	repair     repairState
	router     *route.Router
	catalog    *catalog.Catalog
	membership *placement.Membership
	seen       seen
	skews      skews
	gauges     gauges
	loads      *placement.Loads
	tls        tlsConfigs
	meter      *meter.Meter
	exec       *route.Executor
	// authenticator finds out who makes a request, on all ports of tenants.
	authenticator *intercept.Authenticator
	keyUses       *intercept.KeyUses
	guard         *intercept.Guard
	requests      *intercept.Metrics
	// repairableLogs are damaged Raft logs, until repairLogs has run.
	repairableLogs []*host.DamagedLog
	// peers are the other nodes; nil for one that is alone.
	peers *peer.Pool
	// proxies are believed in where a request came from, on all ports that have callers.
	proxies intercept.Proxies
	// access logs calls; nil if nobody wants that.
	access *access.Log
	// recent is the last lines of the log.
	recent recentLog
	// slow tells of operations that take long.
	slow *shards.SlowLog
	// tracing is nil if nobody wants traces.
	tracing *traces.Tracer
	// unread bounds the answers that callers do not take, on all ports of tenants.
	unread *unread.Answers
	// firstOperator is the credential of FirstOperatorFile; nil without one.
	firstOperator *auth.OperatorKey
	// admin serves operators; nil until the catalog can be reached.
	admin   atomic.Pointer[http.Handler]
	server  *gateway.Server
	started time.Time
	// bootTimeMs tells other nodes which of two processes of this one is the later.
	bootTimeMs uint64
	// registered is closed once the catalog knows this process as the node.
	registered chan struct{}
	// serving is whether all parts run: before and after, the operators' port
	// tells of a node that starts or stops.
	serving atomic.Bool
	// filled is whether there was a time since the start when no shard waited for a replica here.
	filled atomic.Bool
	life   lifecycle
}

// Run runs a node until ctx ends or a part of it fails. ready is called once,
// when the node serves; an error of it ends the node.
func Run(ctx context.Context, cfg Config, ready func(context.Context, *Node) error) (err error) {
	cfg = cfg.WithDefaults()
	if err := cfg.Validate(); err != nil {
		return err
	}
	proxies, err := intercept.ParseProxies(cfg.TrustedProxies)
	if err != nil {
		return err
	}
	if cfg.Gateway.Origins, err = intercept.ParseOrigins(cfg.AllowOrigins); err != nil {
		return err
	}
	n := &Node{
		cfg: cfg, bootID: rand.Text(), metrics: prometheus.NewRegistry(), directory: catalog.NewDirectory(),
		proxies: proxies, started: time.Now(), registered: make(chan struct{}), access: access.New(cfg.AccessLog),
	}
	cfg.Log = n.recent.beside(cfg.Log)
	n.cfg.Log = cfg.Log
	n.metrics.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	n.slow = shards.NewSlowLog(cfg.SlowOperation, cfg.Log, n.metrics)

	return n.life.run(ctx, []part{
		{"the certificates", n.loadTLS}, // what is wrong with one is told first
		{"the first operator's credential", n.loadFirstOperator},
		{"the ports", n.listen}, // a taken port is told before anything is written
		{"the names", n.checkNames},
		{"the data directory", n.openDirectory}, // it says who the node is, and whether it may touch the data
		{"the operators' port", n.serveOps},
		{"the wait for room on the disk", n.awaitRoom},
		{"the traces", n.startTracing},
		{"the store", n.openStore},
		{"the repair of the Raft log", n.repairLogs},
		{"the shards", n.startHost},
		{"the routing", n.startRouting},
		{"the set-aside replicas", n.watchSetAside},
		{"the replicas", n.startReplicas},    // those that ran here before: others may wait for them
		{"the peer port", n.servePeers},      // so that others can reach them, and know the node
		{"the disk watch", n.startDiskWatch}, // before callers come, so that a full disk is known
		{"the membership", n.join},           // from then on the catalog knows the node
		{"the placement", n.startPlacement},
		{"the operators' service", n.startAdmin},
		{"the recovery of an owner credential", n.watchNewOwners},
		{"the metering", n.startMeter},
		{"the etcd port", n.serveEtcd},
		{"the SQS port", n.serveSQS},
		{"the API", n.serve},       // from then on the node is ready
		{"the hand-over", n.drain}, // last: it is the first to be undone
	}, func(ctx context.Context) error {
		if !n.settle(ctx) {
			return nil
		}
		return ready(ctx, n)
	})
}

// fail ends the node.
func (n *Node) fail(err error) { n.life.fail(err) }

// hosts reports whether the node hosts replicas.
func (n *Node) hosts() bool { return !n.cfg.GatewayOnly }

// alone reports whether the node has no port for others.
func (n *Node) alone() bool { return n.cfg.ListenPeer == "" }

// nothing is how a part is stopped that has nothing to stop.
func nothing() error { return nil }

func (n *Node) openStore(context.Context) (func() error, error) {
	if !n.hosts() {
		return nothing, nil
	}
	if err := n.dir.CheckState(); err != nil && n.isOnlyNode() { // otherwise it is rebuilt like a missing database
		return nil, err
	}
	n.repair.rebuilding.Store(store.HasQuarantined(n.storeConfig()))
	st, err := store.Open(n.storeConfig())
	if damage, ok := errors.AsType[*store.DamagedError](err); ok && !n.isOnlyNode() {
		if err = n.verifyReplicas(nil, store.Stored{}); err == nil { // the engine cannot start on a damaged log
			st, err = store.OpenPlaceholder(damage)
		}
	}
	if err != nil {
		return nil, err
	}
	n.store = st
	return func() error {
		if n.host != nil {
			return n.host.Store().Close()
		}
		return n.store.Close()
	}, nil
}

func (n *Node) storeConfig() store.Config {
	cfg := n.cfg.Store
	cfg.Dir, cfg.Logger, cfg.OnFatal, cfg.Verify = n.dir.State(), n.cfg.Log, n.fail, n.verify
	if cfg.Exit = n.cfg.System.Exit; cfg.FS == nil {
		cfg.FS = n.cfg.System.FS
	}
	return cfg
}

// background runs a part on a goroutine, and returns what ends it and waits.
func (n *Node) background(ctx context.Context, run func(context.Context) error) func() error {
	// It ends in its turn, not with the node's context.
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := run(ctx); err != nil {
			n.fail(err)
		}
	}()
	return func() error {
		cancel()
		<-done
		return nil
	}
}

// serveOps serves the operators' port from the start, so that a probe is told
// that the node is starting while it replays its log.
func (n *Node) serveOps(context.Context) (func() error, error) {
	n.metrics.MustRegister(newClusterCollector(n.status, n.Ready))
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true) // as probes of gRPC speak without TLS
	server := &http.Server{
		Protocols: protocols,
		Handler:   gateway.OpsHandler(n, n.metrics, n.access.Handler(http.HandlerFunc(n.serveAdmin)), n.proxies), ReadHeaderTimeout: 10 * time.Second, TLSConfig: n.tls.ops,
		ErrorLog: n.handshakeLog("ops").errorLog(),
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		if err := gateway.ServeHTTP(server, n.ports.ops); !errors.Is(err, http.ErrServerClosed) {
			n.fail(fmt.Errorf("serve the operators' port: %w", err))
		}
	})
	return func() error {
		err := server.Close()
		serving.Wait()
		return err
	}, nil
}

func (n *Node) serve(ctx context.Context) (func() error, error) {
	cfg := n.cfg.Gateway
	cfg.TLS, cfg.ClusterID, cfg.APIURL, cfg.Proxies = n.tls.api, n.dir.Identity().ClusterID, n.directory.APIURL, n.proxies
	cfg.Unread, cfg.Tracing, cfg.Access, cfg.Ready = n.unread, n.tracing, n.access, n.Ready
	cfg.ErrorLog = n.handshakeLog("api").errorLog()
	n.server = gateway.New(cfg, n.exec, n.catalog, n.authenticator, n.requests, n.cfg.Log)
	stop := n.servePort(ctx, n.ports.api, n.server.Serve, answeredBy, func(ctx context.Context) {
		n.serving.Store(false)
		if err := n.server.Stop(ctx); err != nil {
			n.cfg.Log.Warn("requests were cut off that were not answered in time", "err", err)
		}
	})
	n.serving.Store(true)
	return stop, nil
}

// servePort serves a port on a goroutine, and returns a function that stops it. by is how long after the beginning of the node's stop that has to end.
func (n *Node) servePort(ctx context.Context, port net.Listener, serve func(net.Listener) error, by time.Duration, stop func(context.Context)) func() error {
	var serving sync.WaitGroup
	serving.Go(func() {
		if err := serve(port); err != nil {
			n.fail(err)
		}
	})
	return func() error {
		ctx, cancel := n.life.until(ctx, by)
		defer cancel()
		stop(ctx)
		serving.Wait()
		return nil
	}
}

// APIURL is the base URL of the API, as others reach it.
func (n *Node) APIURL() string { return urlOf(n.tls.api != nil, n.ports.advertised.api) }

// OpsURL is the base URL of the operators' port.
func (n *Node) OpsURL() string { return urlOf(n.tls.ops != nil, n.ports.ops.Addr().String()) }

// EtcdURL is the address of the etcd v3 API as etcd's clients take it, and as
// MemberList tells it to them.
func (n *Node) EtcdURL() string { return urlOf(n.tls.etcd != nil, n.ports.advertised.etcd) }

// PeerAddress is where other nodes reach this one, "" if they do not.
func (n *Node) PeerAddress() string { return n.ports.advertised.peer }

func urlOf(encrypted bool, address string) string {
	if encrypted {
		return "https://" + address
	}
	return "http://" + address
}

// Catalog is the node's catalog.
func (n *Node) Catalog() *catalog.Catalog { return n.catalog }

// Name is what its operator calls the node.
func (n *Node) Name() string { return n.cfg.Name }
