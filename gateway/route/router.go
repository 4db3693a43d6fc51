package route

import (
	"context"
	"errors"
	"time"

	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/retry"
	"github.com/flotillakv/flotilla/gateway/traces"
	"github.com/flotillakv/flotilla/gateway/watching"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// Local is the shards of this node: a *host.Host.
type Local interface {
	Submit(shard shards.ShardID, call *shards.Call) error
	QueryBatch(ctx context.Context, shard shards.ShardID, batch *shards.QueryBatch) error
	Watches(ctx context.Context, shard shards.ShardID, within time.Duration) (*watch.Hub, error)
	Await(shard shards.ShardID, wait *shards.Wait) error
	HasReplica(shard shards.ShardID) bool
	Presentable(shard shards.ShardID) bool
	Leader(shard shards.ShardID) (node string, term uint64)
}

// Remote is the shards of other nodes: a *peer.Pool. What it does not send fails
// with *shards.UnreachableError. A parent is the span that asks, see traces.ParentOf; queries take theirs from ctx.
type Remote interface {
	watching.Remote
	Submit(node string, shard shards.ShardID, call *shards.Call, parent string) error
	QueryBatch(ctx context.Context, node string, shard shards.ShardID, batch *shards.QueryBatch) error
	Await(node string, shard shards.ShardID, wait *shards.Wait, parent string) error
}

// Directory tells where replicas are. It may lag: those who are asked know better.
type Directory interface {
	// Hosts are the nodes that have a replica of a shard and can serve, the best
	// to ask first.
	Hosts(shard shards.ShardID) []string
}

// RouterConfig is what a router reaches.
type RouterConfig struct {
	// NodeID is this node.
	NodeID string
	// Local is the shards of this node; nil for a node that hosts none.
	Local Local
	// Remote and Directory are other nodes, and what they have; nil for a node that
	// is alone.
	Remote    Remote
	Directory Directory
	// Level is the cluster's feature level as this node knows it: nodes of a lower
	// one may be among those that are asked, though not for long once it says
	// more. Default: this version's.
	Level func() uint32
	// Tracing makes spans of what callers trace; nil is none.
	Tracing *traces.Tracer
	// Slow tells of requests that take long, and Metrics count operations; nil does not.
	Slow    *shards.SlowLog
	Metrics *Metrics
	// Logged says that there is an access log, which wants to know what calls ask for.
	Logged bool
}

// A Router brings commands, queries and watches to the shards, wherever their
// replicas are. Commands go to the shard's leader: the replica on this node knows
// who that is, and those who are asked in error say it. Queries are answered by the
// replica on this node if there is one.
//
// It tries again by itself, within the caller's time, what surely was not applied;
// what may have been applied only if applying it twice is the same as once. It
// holds nothing that others wait for meanwhile, so a shard without a leader holds
// up nobody else's. Safe for concurrent use.
type Router struct {
	cfg      RouterConfig
	leaders  leaders
	watching *watching.Nodes
}

// NewRouter makes a router.
func NewRouter(cfg RouterConfig) *Router {
	if cfg.Local == nil {
		cfg.Local = shards.None{}
	}
	if cfg.Level == nil {
		cfg.Level = func() uint32 { return machine.Level }
	}
	r := &Router{cfg: cfg}
	r.watching = watching.NewNodes(watchRouter{r}, cfg.Remote)
	return r
}

// attempt submits a write to the shard's replica on a node once, and records that in t. If it returns an error,
// call.Done is never called. span is nil if the write is not traced.
func (r *Router) attempt(node string, shard shards.ShardID, call *shards.Call, t *timing, span trace.Span) error {
	if t.attempts++; t.attempts > 1 {
		t.sent = shards.Now()
	}
	t.node, t.call = node, call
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

// Propose applies one command and waits for its answer. It is tried again while
// there is time: after an unknown outcome only if it is repeatable.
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

// weightOf is the weight of the tenant if the caller is of it, 0 for not known.
func weightOf(ctx context.Context, tenant tenancy.TenantID) int {
	principal, ok := tenancy.FromContext(ctx)
	if !ok || principal.Tenant != tenant {
		return 0
	}
	return max(principal.Weight, 1)
}

// QueryBatch has queries answered, by this node's replica if it has one that is
// current, and tries again while there is time.
func (r *Router) QueryBatch(ctx context.Context, shard shards.ShardID, batch *shards.QueryBatch) error {
	here := false // after an attempt here comes one elsewhere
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
		return c == shards.Serializable && r.cfg.Local.Presentable(shard) || !r.leaders.lagging(shard)
	}
}

// hasOnlyReplica reports whether no other node could answer for a shard, as in a cluster of one.
func (r *Router) hasOnlyReplica(shard shards.ShardID) bool {
	if r.cfg.Remote == nil {
		return true
	}
	hosts := r.cfg.Directory.Hosts(shard)
	return len(hosts) == 1 && hosts[0] == r.cfg.NodeID && r.cfg.Local.HasReplica(shard)
}

// lags notes that this node's replica is not current. Another one can be asked at once,
// if there is one.
func (r *Router) lags(shard shards.ShardID) retry.Next {
	if r.hasOnlyReplica(shard) {
		return retry.Later
	}
	r.leaders.lag(shard)
	return retry.AtOnce
}

// triesAgain reports whether an attempt surely changed nothing, and another one may
// do better.
func (r *Router) triesAgain(err error) bool {
	if r.cfg.Remote == nil && errors.Is(err, shards.ErrStopping) {
		return false // there is nobody else
	}
	if refused, ok := errors.AsType[*shards.LevelError](err); ok {
		return refused.Needs <= r.cfg.Level() // the node will know it in a moment
	}
	return retry.NotApplied(err)
}

const (
	// currentMax is how long this node's replica may take to become current before
	// another one is asked.
	currentMax = time.Second
	// currentMaxSystem is that of the system shard: what is revoked must be known in
	// time also where this node's replica is cut off (K3 of the catalog).
	currentMaxSystem = 200 * time.Millisecond
)

// currentWithin is how long this node's replica of a shard may take to become
// current.
func currentWithin(shard shards.ShardID) time.Duration {
	if shard == shards.SystemShard {
		return currentMaxSystem
	}
	return currentMax
}

// queryLocal asks this node's replica, once.
func (r *Router) queryLocal(ctx context.Context, shard shards.ShardID, batch *shards.QueryBatch) error {
	if r.hasOnlyReplica(shard) {
		return r.cfg.Local.QueryBatch(ctx, shard, batch)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	giveUp := func() { cancel(&shards.NotLeaderError{Shard: shard}) }
	late := time.AfterFunc(currentWithin(shard), giveUp)
	defer late.Stop()
	begin := batch.Begin
	batch.Begin = func(ctx context.Context) (func(), error) {
		if !late.Stop() {
			giveUp() // the timer is about to, or has
			return nil, context.Cause(ctx)
		}
		if begin == nil {
			return func() {}, nil
		}
		return begin(ctx)
	}
	defer func() { batch.Begin = begin }()
	return r.cfg.Local.QueryBatch(ctx, shard, batch)
}

// queryRemote asks the replica on another node, once.
func (r *Router) queryRemote(ctx context.Context, node string, shard shards.ShardID, batch *shards.QueryBatch) error {
	if node == "" || node == r.cfg.NodeID {
		return &shards.NotLeaderError{Shard: shard}
	}
	return r.cfg.Remote.QueryBatch(ctx, node, shard, batch)
}

// Query asks one query without bounds, for the platform itself. The answer of a
// large range may be cut all the same: then it says `more`.
func (r *Router) Query(ctx context.Context, shard shards.ShardID, ns tenancy.NamespaceID, c shards.Consistency, request proto.Message) (proto.Message, error) {
	return shards.Ask(ctx, r.asked(request), shard, tenancy.SystemTenant, c, shards.Query{Namespace: ns, Request: request})
}
