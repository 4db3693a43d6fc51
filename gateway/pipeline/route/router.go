package route

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/internal/catchup"
	"github.com/flotillakv/flotilla/gateway/pipeline/internal/reach"
	"github.com/flotillakv/flotilla/gateway/pipeline/reports"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/gateway/pipeline/top"
	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/gateway/pipeline/watching"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// Local provides this node's shards. *host.Host implements it.
type Local interface {
	catchup.Host
	WatchUsage(tenant tenancy.TenantID) (watches, streams int)
	Submit(shard shards.ShardID, call *shards.Call) error
	QueryBatch(ctx context.Context, shard shards.ShardID, batch *shards.QueryBatch) error
	Watches(ctx context.Context, shard shards.ShardID, within time.Duration) (*watch.Hub, error)
	Await(shard shards.ShardID, wait *shards.Wait) error
	HasReplica(shard shards.ShardID) bool
	Presentable(shard shards.ShardID) bool
	Leader(shard shards.ShardID) (node string, term uint64)
}

// Remote provides the shards of other nodes. *peer.Pool implements it. Unsent requests fail with
// *shards.UnreachableError. parent is the calling span (see traces.ParentOf), which queries take from ctx.
type Remote interface {
	watching.Remote
	Submit(node string, shard shards.ShardID, call *shards.Call, parent string) error
	QueryBatch(ctx context.Context, node string, shard shards.ShardID, batch *shards.QueryBatch) error
	Await(node string, shard shards.ShardID, wait *shards.Wait, parent string) error
}

// Directory locates replicas. Its information may be stale.
type Directory interface {
	// Hosts returns the available nodes that have a replica of the shard, in order of preference.
	Hosts(shard shards.ShardID) []string
	// IsNearby reports whether a node is available in this node's region.
	IsNearby(node string) bool
}

// RouterConfig holds the dependencies of a Router.
type RouterConfig struct {
	// NodeID is this node.
	NodeID string
	// Local is nil on a node that hosts no shards.
	Local Local
	// Remote and Directory are nil on a standalone node.
	Remote    Remote
	Directory Directory
	// Level returns the cluster's feature level as this node knows it. Other nodes may briefly lag behind after it
	// rises. The default is this version's level.
	Level func() uint32
	// Tracing creates spans for sampled calls. It may be nil.
	Tracing *traces.Tracer
	// Slow logs slow requests, and Metrics counts operations. Both may be nil.
	Slow    *shards.SlowLog
	Metrics *Metrics
	// Logged is true if the access log is enabled.
	Logged bool
	// Unread is the node's response buffer, toward which the copies of services and documents count. By default, they have their own.
	Unread *unread.Answers
	// Top summarizes recent traffic. By default, each Executor has its own summaries, which cover only this node.
	Top *top.Tracker
	// Reports keeps the reports of configuration watchers. By default, it covers only this node.
	Reports *reports.Tracker
}

// Router sends commands, queries and watches to a shard's replicas. Commands go to the leader, which the router
// learns from the local replica or from redirects. Queries use the local replica if there is one.
//
// Until the caller's deadline, it retries requests that were certainly not applied, and idempotent requests whose
// outcome is unknown. Retries hold no shared resources, so a leaderless shard does not delay other shards. It is
// safe for concurrent use.
type Router struct {
	cfg       RouterConfig
	leaders   leaders
	forwarded forwardedReads
	watching  *watching.Nodes
	reach     *reach.Monitor
	calls     atomic.Pointer[callCounts]
}

// NewRouter returns a Router.
func NewRouter(cfg RouterConfig) *Router {
	if cfg.Reports == nil {
		cfg.Reports = reports.New(reports.Config{})
	}
	if cfg.Local == nil {
		cfg.Local = shards.None{}
	}
	if cfg.Level == nil {
		cfg.Level = func() uint32 { return machine.Level }
	}
	r := &Router{cfg: cfg}
	r.calls.Store(&callCounts{})
	r.watching = watching.NewNodes(watchRouter{r}, cfg.Remote)
	r.reach = reach.NewMonitor(r.probe)
	return r
}

// Close stops the router's background work.
func (r *Router) Close() { r.reach.Close() }

// attempt submits a write to the shard's replica on a node once, and records that in t. If it returns an error,
// call.Done is never called. span is nil if the write is not traced.
func (r *Router) attempt(node string, shard shards.ShardID, call *shards.Call, t *timing, span trace.Span) error {
	if t.attempts++; t.attempts > 1 {
		t.sent = shards.Now()
	} else {
		r.count(shard, call.Tenant, 1)
	}
	t.node, t.call, call.RewriteRate = node, call, t.rewriteRate
	call.TellsSlow = r.cfg.Slow != nil && t.came != 0 // the shard logs the platform's own slow commands
	switch node {
	case r.cfg.NodeID:
		return r.cfg.Local.Submit(shard, call)
	case "":
		return &shards.NotLeaderError{Shard: shard}
	default:
		return r.cfg.Remote.Submit(node, shard, call, traces.ParentOf(span))
	}
}

// Propose applies a command and waits for its response. It retries until the deadline, but after an unknown
// outcome only if the command is idempotent.
func (r *Router) Propose(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, command *internalv1.Command) (proto.Message, error) {
	var t timing
	response, err := r.propose(ctx, shard, tenant, command, &t)
	return response, retry.Conclude(err, t.unknown)
}

// propose makes the attempts of one write, records them in t, and returns the result of the last one.
func (r *Router) propose(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, command *internalv1.Command, t *timing) (response proto.Message, err error) {
	weight, span := weightOf(ctx, tenant), r.spanOf(ctx)
	err = retry.Do(ctx, func(ctx context.Context) (_ retry.Next, err error) {
		response, err = shards.Await(ctx, tenant, command, func(c *shards.Call) error {
			c.Weight = weight
			return r.attempt(r.target(shard), shard, c, t, span)
		})
		return r.afterAttempt(shard, command, t, err), err
	})
	return response, err
}

// afterAttempt decides whether and when to send a write to the same shard again. Single writes wait for the result and
// pipelines get it in a callback, but both follow this policy.
func (r *Router) afterAttempt(shard shards.ShardID, command *internalv1.Command, t *timing, err error) retry.Next {
	switch {
	case err == nil:
		return retry.Done
	case retry.Unknown(err):
		if t.unknown = err; r.cfg.Remote == nil || !retry.Repeatable(command) {
			return retry.Done
		}
	case !r.triesAgain(err):
		return retry.Done
	}
	return r.refused(shard, t.node, err)
}

// weightOf returns the tenant's weight if the caller belongs to that tenant, and otherwise 0.
func weightOf(ctx context.Context, tenant tenancy.TenantID) int {
	principal, ok := tenancy.FromContext(ctx)
	if !ok || principal.Tenant != tenant {
		return 0
	}
	return max(principal.Weight, 1)
}

// QueryBatch runs queries, on the local replica if it is up to date. It retries until the deadline.
func (r *Router) QueryBatch(ctx context.Context, shard shards.ShardID, batch *shards.QueryBatch) error {
	if batch.Consistency == shards.Linearizable {
		r.count(shard, batch.Tenant, len(batch.Queries))
	}
	here := false // a remote attempt follows each local attempt
	return retry.Do(ctx, func(ctx context.Context) (_ retry.Next, err error) {
		var node string
		if here = !here && r.asksLocal(shard, batch.Consistency) || r.hasOnlyReplica(shard); here {
			batch.Times.Node = ""
			err = r.queryLocal(ctx, shard, batch)
		} else {
			node = r.target(shard)
			batch.Times.Node = node
			err = r.queryRemote(ctx, node, shard, batch)
		}
		switch {
		case err == nil || !r.triesAgain(err):
			return retry.Done, err
		case here:
			return r.lags(shard), err
		default:
			return r.refused(shard, node, err), err
		}
	})
}

// asksLocal reports whether queries go to this node's replica.
func (r *Router) asksLocal(shard shards.ShardID, c shards.Consistency) bool {
	switch {
	case r.cfg.Remote == nil:
		return true
	case !r.cfg.Local.HasReplica(shard):
		return false
	default:
		return c == shards.Serializable && r.cfg.Local.Presentable(shard) || !r.leaders.lagging(shard) || r.cfg.Local.LeadsQuorum(shard)
	}
}

// hasOnlyReplica reports whether no other node can serve the shard, as in a single-node cluster.
func (r *Router) hasOnlyReplica(shard shards.ShardID) bool {
	if r.cfg.Remote == nil {
		return true
	}
	hosts := r.cfg.Directory.Hosts(shard)
	return len(hosts) == 1 && hosts[0] == r.cfg.NodeID && r.cfg.Local.HasReplica(shard)
}

// lags records that the local replica is behind. If there is another replica, it can be tried immediately.
func (r *Router) lags(shard shards.ShardID) retry.Next {
	if r.hasOnlyReplica(shard) {
		return retry.Later
	}
	r.leaders.lag(shard)
	return retry.AtOnce
}

// triesAgain reports whether an attempt certainly changed nothing, and a retry might succeed.
func (r *Router) triesAgain(err error) bool {
	if r.cfg.Remote == nil && errors.Is(err, shards.ErrStopping) {
		return false // there is no other node
	}
	if refused, ok := errors.AsType[*shards.LevelError](err); ok {
		return refused.Needs <= r.cfg.Level() // that node will soon learn the new level
	}
	return retry.NotApplied(err)
}

const (
	// currentMax is how long the local replica may take to catch up before another is tried.
	currentMax = time.Second
	// currentMaxSystem is shorter, so that a node with a partitioned system replica still learns of revocations in
	// time (catalog invariant K3).
	currentMaxSystem = 200 * time.Millisecond
	// currentMargin is how much longer than the network requires the system replica may take, if that exceeds currentMaxSystem.
	// No other replica could respond sooner.
	currentMargin = 50 * time.Millisecond
)

// currentWithin returns how long the shard's local replica may take to catch up.
func (r *Router) currentWithin(shard shards.ShardID) time.Duration {
	if shard == shards.SystemShard {
		return min(max(currentMaxSystem, catchup.NetworkTime(r.cfg.Local, shard)+currentMargin), currentMax)
	}
	return currentMax
}

// queryLocal makes one attempt on the local replica.
func (r *Router) queryLocal(ctx context.Context, shard shards.ShardID, batch *shards.QueryBatch) error {
	if r.hasOnlyReplica(shard) {
		return r.cfg.Local.QueryBatch(ctx, shard, batch)
	}
	ctx, limit := catchup.Within(ctx, r.currentWithin(shard), r.cfg.Local, shard)
	defer limit.Release()
	begin := batch.Begin
	batch.Begin = func(ctx context.Context) (func(), error) {
		if err := limit.CaughtUp(); err != nil {
			return nil, err
		}
		if begin == nil {
			return func() {}, nil
		}
		return begin(ctx)
	}
	defer func() { batch.Begin = begin }()
	return r.cfg.Local.QueryBatch(ctx, shard, batch)
}

// queryRemote makes one attempt on another node.
func (r *Router) queryRemote(ctx context.Context, node string, shard shards.ShardID, batch *shards.QueryBatch) error {
	if node == "" || node == r.cfg.NodeID {
		return &shards.NotLeaderError{Shard: shard}
	}
	return r.cfg.Remote.QueryBatch(ctx, node, shard, batch)
}

// Query runs an internal query without tenant limits. A large range may still be truncated, and sets `more`.
func (r *Router) Query(ctx context.Context, shard shards.ShardID, ns tenancy.NamespaceID, c shards.Consistency, request proto.Message) (proto.Message, error) {
	return shards.Ask(ctx, r.querierFor(request), shard, tenancy.SystemTenant, c, shards.Query{Namespace: ns, Request: request})
}
