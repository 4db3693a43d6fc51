package node

import (
	"context"
	"crypto/rand"
	"errors"
	"runtime/pprof"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/flotillakv/flotilla/gateway/pipeline/access"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/services/admin"
	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/internal/network/revocation"
	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/ops/data/repair"
	"github.com/flotillakv/flotilla/ops/data/rollback"
	"github.com/flotillakv/flotilla/ops/node/links"
	"github.com/flotillakv/flotilla/placement"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/shards"
)

// A Node is a running Flotilla server. It connects the components, each of which owns its own state.
type Node struct {
	local        *localNode
	telemetry    *telemetry
	certs        *certificates
	ports        *ports
	peers        *peerClient
	clocks       *clockMonitor
	storage      *storage
	discovery    *discovery
	rollback     *rollback.Check
	routing      *routing
	middleware   *middleware
	scrubs       *scrubService
	disk         *diskMonitor
	load         *loadMonitor
	registration *registration
	admin        *adminService
	health       *health
	halts        *haltMonitor
	inspector    *inspector
	check        *selfCheck
	surveyor     *surveyor
}

// newNode connects the components without starting them. Each depends only on those above it.
func newNode(cfg Config) *Node {
	local := &localNode{
		cfg: cfg, bootID: rand.Text(), metrics: prometheus.NewRegistry(), directory: cluster.NewDirectory(cfg.Region),
		started: time.Now(), clusterTime: clustertime.New(cfg.System.withDefaults().Now), registered: make(chan struct{}),
	}
	local.guard = revocation.NewGuard(local.directory.IsRevoked)
	local.metrics.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	n := &Node{local: local, telemetry: &telemetry{localNode: local, access: access.New(cfg.AccessLog)}}
	local.log = n.telemetry.recent.tee(cfg.Log)
	n.telemetry.slow = shards.NewSlowLog(cfg.SlowOperation, local.log, local.metrics)
	n.certs = &certificates{localNode: local}
	n.ports = &ports{localNode: local, certs: n.certs}
	n.peers = &peerClient{localNode: local, ports: n.ports, auth: &peerAuth{localNode: local, certs: n.certs}}
	n.peers.links = links.New(linkNetwork{n.peers}, local.log)
	n.clocks = &clockMonitor{localNode: local, peers: n.peers}
	local.clusterTime.SetComparison(n.clocks.compareNow)
	n.storage = &storage{localNode: local, telemetry: n.telemetry, ports: n.ports, peers: n.peers}
	n.storage.repair = repair.New(n.storage.repairConfig())
	n.discovery = &discovery{localNode: local, ports: n.ports, peers: n.peers, clocks: n.clocks, storage: n.storage}
	n.rollback = rollback.New(n.storage.rollbackConfig())
	n.storage.lostUpTo, n.discovery.shardPeers = n.rollback.LostUpTo, n.rollback.ShardPeers
	n.routing = &routing{localNode: local, telemetry: n.telemetry, peers: n.peers, storage: n.storage}
	n.middleware = &middleware{localNode: local, ports: n.ports, routing: n.routing}
	n.scrubs = &scrubService{localNode: local, peers: n.peers, storage: n.storage, routing: n.routing}
	n.disk = &diskMonitor{localNode: local, storage: n.storage, routing: n.routing}
	n.load = &loadMonitor{localNode: local, peers: n.peers, storage: n.storage, scrubs: n.scrubs, routing: n.routing}
	n.registration = &registration{localNode: local, peers: n.peers, storage: n.storage, rollback: n.rollback, routing: n.routing}
	n.admin = &adminService{localNode: local, routing: n.routing, middleware: n.middleware, config: n.adminConfig}
	n.health = &health{localNode: local, peers: n.peers, clocks: n.clocks, storage: n.storage, rollback: n.rollback, routing: n.routing}
	n.check = &selfCheck{localNode: local, certs: n.certs, storage: n.storage, health: n.health, restart: &restartCheck{localNode: local, ports: n.ports, auth: n.peers.auth}}
	n.surveyor = &surveyor{localNode: local, peers: n.peers, routing: n.routing, check: n.check, wanted: make(chan struct{}, 1)}
	n.halts = &haltMonitor{localNode: local, storage: n.storage, peers: n.peers, routing: n.routing, health: n.health}
	n.inspector = &inspector{localNode: local, telemetry: n.telemetry, certs: n.certs, peers: n.peers, health: n.health}
	return n
}

// Run runs a node until ctx is done or a component fails. It calls ready once, when the node is serving. If ready
// returns an error, the node stops.
func Run(ctx context.Context, cfg Config, ready func(context.Context, *Node) error) (err error) {
	cfg = cfg.WithDefaults()
	if err := cfg.Validate(); err != nil {
		return err
	}
	if cfg.Gateway.Origins, err = intercept.ParseOrigins(cfg.AllowOrigins); err != nil {
		return err
	}
	n := newNode(cfg)
	if n.middleware.proxies, err = intercept.ParseProxies(cfg.TrustedProxies); err != nil {
		return err
	}
	err = n.local.life.run(ctx, n.parts(), func(ctx context.Context) error {
		if !n.health.settle(ctx) {
			return nil
		}
		return ready(ctx, n)
	})
	if errors.As(err, new(*HungError)) { // the ops port is closed, so there is no other way to find the cause
		var stacks strings.Builder
		_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1) // writing to memory cannot fail
		n.local.log.Error("the shutdown hangs", "goroutines", stacks.String())
	}
	return err
}

// parts returns the startup steps in order. They are undone in reverse.
func (n *Node) parts() []part {
	return slices.Concat([]part{
		{"the certificates", n.certs.load},
		{"the root key", n.local.loadRootKeys},
		{"the first operator's credential", n.admin.loadFirstOperator},
		{"the ports", n.ports.listen}, // a port that is in use is reported before anything is written
		{"the join secret", n.peers.auth.load},
		{"the DNS check", n.ports.checkNames},
		{"the data directory", n.discovery.start},
	}, n.servers(stageProbes), []part{
		{"the wait for free disk space", n.disk.awaitSpace},
		{"tracing", n.telemetry.startTracing},
		{"the store", n.storage.openStore},
		{"the Raft log repair", n.storage.repairLogs},
		{"the shards", n.storage.startHost},
		{"routing", n.routing.start},
		{"the middleware", n.middleware.start},
		{"the scrubbers", n.scrubs.start},
		{"the set-aside replicas", (&setAsideWatcher{n.local, n.routing}).start},
		{"the replicas", n.startReplicas}, // other nodes may need them for a quorum
	}, n.servers(stagePeers), []part{
		{"the join secret's changes", n.peers.followJoinSecret},
		{"the link probes", n.peers.startLinks},
		{"the disk monitor", n.disk.start}, // a full disk must be known before clients connect
		{"cluster membership", n.registration.join},
		{"placement", n.startPlacement},
		{"the admin API", n.admin.start},
		{"the halt monitor", n.halts.start},
		{"owner credential recovery", n.admin.watchNewOwners},
		{"the wait for other nodes", n.afterServing},
		{"metering", n.routing.startMeter},
		{"push delivery", n.routing.startPush},
	}, n.servers(stageClients), n.servers(stageLast), []part{
		{"leadership transfer", n.registration.drain},
		{"the readiness check", n.health.start}, // last, so that probes fail before anything stops
	})
}

// afterServing is a part that only runs Config.AfterServing during shutdown.
func (n *Node) afterServing(context.Context) (stop func() error, err error) {
	return func() error {
		if wait := n.local.cfg.AfterServing; wait != nil {
			wait()
		}
		return nil
	}, nil
}

// An Endpoint describes an open port, for the startup banner.
type Endpoint struct {
	// Label names the port, and Hint is an optional note on how to use it.
	Label, Hint string
	// Address is a URL, or host:port if the port is Internal.
	Address string
	// Internal is set if only other nodes use the port.
	Internal bool
	// Console is the audience of the web console on this port, or empty if it has none.
	Console string
}

// Endpoints returns the ports that a user needs to know about.
func (n *Node) Endpoints() (list []Endpoint) {
	for _, p := range n.ports.open {
		if p.label != "" {
			list = append(list, Endpoint{Label: p.label, Hint: p.hint, Address: p.endpoint(), Internal: p.internal, Console: p.console})
		}
	}
	return list
}

// APIURL returns the advertised base URL of the API.
func (n *Node) APIURL() string { return n.ports.get(apiListener).endpoint() }

// OpsURL returns the base URL of the ops port.
func (n *Node) OpsURL() string { return n.ports.get(opsListener).endpoint() }

// EtcdURL returns the advertised URL of the etcd v3 API, which MemberList also reports.
func (n *Node) EtcdURL() string { return n.ports.get(etcdListener).endpoint() }

// SQSURL returns the SQS endpoint, or "" if SQS is disabled.
func (n *Node) SQSURL() string { return n.ports.get(sqsListener).endpoint() }

// PeerAddress returns the advertised peer address, or "" on a standalone node.
func (n *Node) PeerAddress() string { return n.ports.get(peerListener).endpoint() }

// Catalog returns the node's catalog client.
func (n *Node) Catalog() *catalog.Catalog { return n.routing.catalog }

// Name returns the node's name.
func (n *Node) Name() string { return n.local.cfg.Name }

// OperatorFile returns the path at which a cluster's first node stores the first operator credential.
func (n *Node) OperatorFile() string { return n.admin.operatorFile() }

// Ready implements gateway.Health. It returns why the node is not ready, such as a shard without a leader, a full
// disk, or a catalog that has not been read yet.
func (n *Node) Ready() error { return n.health.ready() }

// CutOff implements gateway.Health. It returns an error if the node has lost contact with the quorums of all shards.
func (n *Node) CutOff() error { return n.peers.cutOff() }

// Status implements gateway.Health.
func (n *Node) Status() any { return n.health.status() }

// Inspect implements gateway.Health. It works during startup and without other nodes. Profiles contain
// function names and counts, but no memory contents.
func (n *Node) Inspect(ctx context.Context, profileSeconds uint32) map[string][]byte {
	return n.inspector.inspect(ctx, profileSeconds)
}

func (n *Node) adminConfig() admin.Config {
	cfg := admin.Config{
		Loads: n.load.cluster, ShortenLog: n.storage.shortenLogOf, Inspect: n.inspector.inspectionOf, Scrub: n.scrubs.checkOf, Policy: n.local.cfg.policy(),
		Catalog: n.routing.catalog, ClusterID: n.local.clusterID(), KV: n.routing.exec, Guard: n.middleware.loginLimiter, Metrics: n.middleware.requests, Now: n.local.cfg.System.Now, Log: n.local.log,
		Sessions: n.middleware.sso, Warnings: n.peers.linkWarnings, Status: n.surveyor.status,
		AskReplica: n.halts.ask, Directory: n.local.directory, Serving: n.local.checkServing,
	}
	if n.storage.host != nil {
		cfg.Leader = n.storage.leaderOf
	}
	return cfg
}

// startReplicas starts the existing replicas without consulting the catalog, which may need them for its quorum. A
// new cluster starts with its system shard.
func (n *Node) startReplicas(context.Context) (func() error, error) {
	if err := n.rollback.Start(n.peers.startupResponses); err != nil {
		return nil, err
	}
	if !n.local.cfg.hosts() {
		return noStop, nil
	}
	dir := n.local.dir
	if n.local.bootstraps && len(dir.Replicas()) == 0 {
		if err := n.storage.host.StartReplica(shards.ReplicaSpec{Shard: shards.SystemShard, Replica: shards.FirstReplica, First: true}); err != nil {
			return nil, err
		}
	} else if err := n.storage.startKnown(n.rollback.UnresolvedAtStart() && dir.IsCopied()); err != nil {
		return nil, err
	}
	return noStop, datadir.EndFounding(dir.Path())
}

// startPlacement starts placement and the other background tasks.
func (n *Node) startPlacement(ctx context.Context) (func() error, error) {
	local, host, cat := n.local, n.storage.host, n.routing.catalog
	id, cfg, log := local.id(), local.cfg, local.log
	n.load.cluster = placement.NewLoads(local.directory, n.load.of)
	tasks := []func(context.Context) error{cat.Run, local.saveDirectory, n.middleware.keyUses.Run, n.load.run, n.certs.watchExpiry}
	tasks = append(tasks, n.certs.closeRevoked, n.registration.recordCertificates, n.surveyor.run, local.logUpgrade)
	tasks = append(tasks, local.whenServing((&rootKeyWatcher{local, cat, n.adminConfig}).run)...)
	if host != nil {
		agent := placement.NewAgent(id, n.storage.repair.GuardedHost(ctx, n.rollback.GuardedHost()), cat, local.directory, log).WithLinks(n.peers.links)
		for _, r := range append(local.dir.Replicas(), local.dir.Outdated()...) {
			if !host.HasReplica(r.Shard) {
				agent.Lost(r.Shard, r.Replica)
			}
		}
		rebuilder := &repair.Rebuilder{
			Repairer: n.storage.repair, Catalog: cat, Agent: agent, IsRegistered: local.isRegistered,
			CheckSpace: n.storage.checkSpaceForRebuild, TransferLeadership: n.storage.transferLeadership, ScrubOf: n.scrubs.scrubOf,
		}
		reportHealth := func(ctx context.Context) error { return n.peers.reportHealth(ctx, host) }
		skipLost := func(ctx context.Context) error { return n.rollback.SkipLost(ctx, cat) }
		tasks = append(tasks, agent.Run, reportHealth, skipLost, n.registration.awaitNewerLogs, n.scrubs.files.Run, rebuilder.Run)
		tasks = append(tasks, local.whenServing(n.scrubs.rows.Run,
			placement.NewReaper(id, host, cat, log).WithMetrics(local.metrics).Run,
			placement.NewMover(id, host, cat, n.load.cluster, local.clusterTime.Now, log).WithPolicy(cfg.policy()).Run)...)
		tasks = append(tasks, local.whenServing(n.load.totalsTasks()...)...)
	}
	if host != nil && cfg.Backups.To != "" {
		backUp, err := newBackupTask(local, host, cat, n.adminConfig(), n.check)
		if err != nil {
			return nil, err
		}
		tasks = append(tasks, local.whenServing(backUp)...)
	}
	if host != nil && !cfg.standalone() {
		loop := placement.NewLoop(id, host, cat, local.directory, n.load.cluster, cfg.policy(), local.metrics, local.clusterTime.Now, log)
		tasks = append(tasks, n.disk.yieldWhileFull, loop.Run)
	}
	if !cfg.standalone() {
		tasks = append(tasks, n.registration.keepAlive, n.registration.agreeOnJoinSecret, n.peers.pollLevel, n.peers.rememberMembership, n.clocks.run)
	}
	return local.life.background(ctx, tasks...), nil
}
