package flotilla

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// responseBytesMax limits the size of a response, also after decompression.
const responseBytesMax = 64 << 20

// A Client accesses Flotilla on behalf of one tenant. It is safe for concurrent use.
type Client struct {
	serverChecked atomic.Bool // see checkServer

	cfg          Config
	endpoints    *endpoints
	health       *health
	quotaLog     *quotaLog
	kv           flotillav1connect.KVServiceClient
	leases       flotillav1connect.LeaseServiceClient
	locks        flotillav1connect.LockServiceClient
	elections    flotillav1connect.ElectionServiceClient
	jobs         flotillav1connect.JobServiceClient
	queues       flotillav1connect.QueueServiceClient
	schedules    flotillav1connect.ScheduleServiceClient
	push         flotillav1connect.PushServiceClient
	triggers     flotillav1connect.TriggerServiceClient
	services     flotillav1connect.RegistryServiceClient
	configs      flotillav1connect.ConfigServiceClient
	groups       flotillav1connect.WorkGroupServiceClient
	watches      flotillav1connect.WatchServiceClient
	tenants      flotillav1connect.TenantServiceClient
	settings     flotillav1connect.SettingsServiceClient
	auth         flotillav1connect.AuthServiceClient
	waiting      flotillav1connect.WaitServiceClient
	quotas       flotillav1connect.QuotaServiceClient
	process      *flotillav1.ClientProcess
	pipelines    []*pipeline // one per endpoint
	renewer      *leaseRenewer
	waits        *waits
	waiterCounts waiterCounts
	pending      pendingClaims
	denials      *denialCache
	budget       retryBudget
	ids          requestIDs
	closing      sync.Once
	closed       chan struct{} // stops watches
}

// New creates a client, which connects on its first call.
func New(cfg Config) (*Client, error) {
	cfg.APIKey = strings.TrimSpace(cfg.APIKey)
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("flotilla: %w", err)
	}
	cfg = cfg.withDefaults()
	options := []connect.ClientOption{
		connect.WithInterceptors(newCredential(cfg.APIKey), passTrace{cfg.Tracing}),
		connect.WithReadMaxBytes(responseBytesMax),
		// On a busy pipeline, compression costs the server more than the read itself.
		connect.WithAcceptCompression("gzip", nil, nil),
	}
	base := cfg.endpoints()[0]
	all := newEndpoints(cfg.HTTPClient, cfg.endpoints())
	cfg = Config(cfg.redact()) // keep no printable copy of the secrets
	c := &Client{
		cfg:       cfg,
		endpoints: all,
		kv:        flotillav1connect.NewKVServiceClient(all, base, options...),
		leases:    flotillav1connect.NewLeaseServiceClient(all, base, options...),
		locks:     flotillav1connect.NewLockServiceClient(all, base, options...),
		elections: flotillav1connect.NewElectionServiceClient(all, base, options...),
		jobs:      flotillav1connect.NewJobServiceClient(all, base, options...),
		queues:    flotillav1connect.NewQueueServiceClient(all, base, options...),
		schedules: flotillav1connect.NewScheduleServiceClient(all, base, options...),
		push:      flotillav1connect.NewPushServiceClient(all, base, options...),
		triggers:  flotillav1connect.NewTriggerServiceClient(all, base, options...),
		services:  flotillav1connect.NewRegistryServiceClient(all, base, options...),
		configs:   flotillav1connect.NewConfigServiceClient(all, base, options...),
		groups:    flotillav1connect.NewWorkGroupServiceClient(all, base, options...),
		watches:   flotillav1connect.NewWatchServiceClient(all, base, options...),
		tenants:   flotillav1connect.NewTenantServiceClient(all, base, options...),
		settings:  flotillav1connect.NewSettingsServiceClient(all, base, options...),
		auth:      flotillav1connect.NewAuthServiceClient(all, base, options...),
		waiting:   flotillav1connect.NewWaitServiceClient(all, base, options...),
		quotas:    flotillav1connect.NewQuotaServiceClient(all, base, options...),
		process:   cfg.ownProcess(),
		denials:   newDenialCache(),
		ids:       newRequestIDs(),
		closed:    make(chan struct{}),
	}
	c.health = newHealth(cfg.OnStateChange, c.probe, c.closed)
	c.quotaLog = &quotaLog{logger: cfg.Logger}
	c.health.passive = cfg.Serverless
	all.health, all.responds = c.health, c.streamsTo
	all.spread = c.spread
	if !cfg.Serverless { // it must leave no timer behind
		all.unused = &disconnector{client: c}
	}
	all.spreadDue.Store(len(all.urls) > 1 && !cfg.KeepURLOrder && !cfg.Serverless)
	c.budget.init()
	for index := range all.urls {
		if cfg.Serverless {
			all.support[index].disable()
		}
		kv := flotillav1connect.NewKVServiceClient(endpoint{all, index}, base, options...)
		c.pipelines = append(c.pipelines, newPipeline(kv, &all.support[index], all.learn))
	}
	c.renewer = newLeaseRenewer(c.openRenewals, c.renewSeparately)
	c.waits = &waits{open: c.openWaits, check: c.checkWait, endpoints: all, quotaLog: c.quotaLog, tracing: c.cfg.Tracing, sessions: make(map[int]*waitSession)}
	return c, nil
}

// probe sends an empty operation to check that the server accepts this client.
func (c *Client) probe(ctx context.Context) error {
	if _, err := c.kv.Batch(ctx, &flotillav1.BatchRequest{Operations: []*flotillav1.Operation{{}}}); err != nil {
		return fromConnect(err)
	}
	return nil
}

// Close closes the client's connections. Pending calls and watches fail, and leases are no longer renewed.
// Calls that wait for a lock or a leadership first leave their wait queues, for up to two seconds.
func (c *Client) Close() error {
	c.pending.withdraw()
	c.closing.Do(func() { close(c.closed) })
	c.renewer.close()
	c.waits.close()
	for _, p := range c.pipelines {
		p.close()
	}
	if own, ok := c.cfg.HTTPClient.(interface{ CloseIdleConnections() }); ok {
		own.CloseIdleConnections()
	}
	return nil
}

// Namespace returns a handle to a namespace without contacting the server. If the namespace does not exist,
// calls on the handle fail.
func (c *Client) Namespace(name string) *Namespace {
	return &Namespace{
		Name: name, KV: &KV{client: c, namespace: name},
		Leases: &Leases{client: c, namespace: name}, Locks: &Locks{client: c, namespace: name},
		Elections: &Elections{client: c, namespace: name}, Schedules: &Schedules{client: c, namespace: name},
		Registry: &Registry{client: c, namespace: name}, Configs: &Configs{client: c, namespace: name},
		WorkGroups: &WorkGroups{client: c, namespace: name}, PushTargets: &PushTargets{client: c, namespace: name},
		Triggers: &Triggers{client: c, namespace: name},
	}
}

// Namespace is an isolated key space that belongs to the tenant.
type Namespace struct {
	// Name is the namespace's name.
	Name string
	// KV reads, writes and watches keys.
	KV *KV
	// Leases manages leases.
	Leases *Leases
	// Locks provides distributed locks.
	Locks *Locks
	// Elections provides leader election.
	Elections *Elections
	// Schedules manages schedules. For queues, use the Queue method.
	Schedules *Schedules
	// Registry provides service discovery.
	Registry *Registry
	// Configs manages configuration documents.
	Configs *Configs
	// WorkGroups divides partitions among workers.
	WorkGroups *WorkGroups
	// PushTargets manages the URLs to which queues are delivered.
	PushTargets *PushTargets
	// Triggers manages the triggers that send changes of keys to queues.
	Triggers *Triggers
}

// credential adds the API key to every request. It is a closure, so printing it does not reveal the key.
type credential func(http.Header)

func newCredential(key string) credential {
	return func(header http.Header) { header.Set("Authorization", "Bearer "+key) }
}

// WrapUnary implements connect.Interceptor.
func (c credential) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		c(req.Header())
		return next(ctx, req)
	}
}

// WrapStreamingClient implements connect.Interceptor.
func (c credential) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return func(ctx context.Context, spec connect.Spec) connect.StreamingClientConn {
		conn := next(ctx, spec)
		c(conn.RequestHeader())
		return conn
	}
}

// WrapStreamingHandler implements connect.Interceptor; this is a client.
func (c credential) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return next
}
