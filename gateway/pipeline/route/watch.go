package route

import (
	"cmp"
	"context"
	"iter"
	"sync/atomic"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/gateway/pipeline/watching"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// Watches holds one caller's watches, and enforces its permissions and limits. All protocols use it.
type Watches struct {
	*watching.Watches
	// Contiguous sets watch.Spec.Contiguous for the watches that are created afterwards.
	Contiguous bool
	// AllowStale keeps the watches open while this node cannot reach their shard's leader. Set it before creating any.
	AllowStale bool
	exec       *Executor
	// namespace is the namespace of all watches so far, or empty if they differ. Events are attributed to it.
	namespace atomic.Pointer[string]
}

// NewWatches returns a watch stream, which must be closed. Its background work also stops when ctx is done.
func (e *Executor) NewWatches(ctx context.Context, cfg watch.StreamConfig) *Watches {
	cfg.Throttle = e.eventThrottle(ctx)
	w := &Watches{Watches: e.router.watching.NewWatches(ctx, cfg), exec: e}
	w.OnDelivery(func(cost meter.Cost) {
		if namespace := w.namespace.Load(); namespace != nil {
			e.trackEvents(ctx, *namespace, cost)
		}
	})
	return w
}

// Create starts a watch for the principal of ctx. The first response has Created set, and also Canceled and an
// error if the watch was rejected.
func (w *Watches) Create(ctx context.Context, req *flotillav1.WatchCreate) {
	if err := w.CreateOne(ctx, req); err != nil {
		w.Refuse(req.GetWatchId(), err)
	}
}

// CreateOne is like Create, but returns a rejection instead of sending it as a response.
func (w *Watches) CreateOne(ctx context.Context, req *flotillav1.WatchCreate) error {
	err := w.create(ctx, req)
	w.exec.trackUnexecuted(ctx, machine.OpOf(req), req, req.GetNamespace(), tallyOf(ctx, &meter.Request{Count: 1}), err)
	return err
}

func (w *Watches) create(ctx context.Context, req *flotillav1.WatchCreate) error {
	principal, ok := tenancy.FromContext(ctx)
	if !ok {
		return tenancy.ErrUnauthenticated
	}
	op := machine.OpOf(req)
	operation, err := w.exec.meter.Admit(ctx, principal, 1, op.Bytes(req))
	if err != nil {
		return err
	}
	w.CountFor(operation)
	w.exec.meter.Yield(principal, 1) // a stream's buffer can hold thousands of these requests
	namespace := cmp.Or(req.GetNamespace(), tenancy.DefaultNamespace)
	if err := tenancy.ValidateName("namespace", namespace); err != nil {
		return err
	}
	w.exec.logAsked(ctx, namespace)
	if err := op.Check(req); err != nil {
		return err
	}
	if err := op.Allow(principal, namespace, req); err != nil {
		return err
	}
	route, err := w.exec.catalog.Route(ctx, principal.Tenant, namespace)
	if err != nil {
		return err
	}
	if !w.namespace.CompareAndSwap(nil, &namespace) && *w.namespace.Load() != namespace {
		w.namespace.Store(new(string))
	}
	owner := watch.Owner{
		Tenant: principal.Tenant, KeyID: principal.KeyID,
		WatchesMax: UsableWatches(principal, principal.Limits.WatchesMax), StreamsMax: UsableWatches(principal, principal.Limits.WatchStreamsMax),
		Namespace: route.Namespace, RequiresLeader: !w.AllowStale,
	}
	spec := specOf(req)
	spec.Contiguous = w.Contiguous
	place := watching.Place{Shard: route.Shard, Owner: owner, Find: w.exec.finder(principal.Tenant, namespace, route.Namespace)}
	if owner.RequiresLeader {
		place.Monitor = w.exec.router.monitor
	}
	return w.Begin(ctx, place, spec)
}

// eventsPerRequest events take about as much CPU time to send as a small request takes to serve.
const eventsPerRequest = 64

// Next is like watching.Watches.Next. One commit can wake all of a tenant's streams, so it lets other tenants use the CPU first.
func (w *Watches) Next(ctx context.Context, dst []watch.Answer) ([]watch.Answer, error) {
	had := len(dst)
	dst, err := w.Watches.Next(ctx, dst)
	if principal, ok := tenancy.FromContext(ctx); ok && err == nil {
		events := 0
		for i := had; i < len(dst); i++ {
			events += len(dst[i].Events)
		}
		w.exec.meter.Yield(principal, len(dst)-had+events/eventsPerRequest)
	}
	return dst, err
}

// UsableWatches returns how much of a watch or stream limit a principal may use. Limited API keys and visitors must leave a
// share free. The visitors of a limited key must also leave that key a share of the remainder.
func UsableWatches(p *tenancy.Principal, limit int) int {
	if p.KeyLimits != nil {
		visitor := tenancy.Principal{Visitor: true}
		limit = visitor.Usable(limit)
	}
	return p.Usable(limit)
}

// WatchUsage returns the numbers of a tenant's watches and streams on this node. The limits apply separately to
// local and relayed watches, so it returns the higher numbers.
func (e *Executor) WatchUsage(tenant tenancy.TenantID) (watches, streams int) {
	watches, streams = e.router.watching.Usage(tenant)
	localWatches, localStreams := e.router.cfg.Local.WatchUsage(tenant)
	return max(watches, localWatches), max(streams, localStreams)
}

// specOf converts a request to the shard's form.
func specOf(req *flotillav1.WatchCreate) watch.Spec {
	spec := watch.Spec{
		ID: req.GetWatchId(), From: mvcc.Revision(req.GetStartRevision()), PrevKV: req.GetPrevKv(),
		NoPut: req.GetNoPut(), NoDelete: req.GetNoDelete(), Fragment: req.GetFragment(), Progress: req.GetProgressNotify(),
		Resumes: req.GetResumes(),
	}
	if target, ok := req.GetTarget().(*flotillav1.WatchCreate_Key); ok {
		only := tenancy.OneKey(target.Key)
		spec.Start, spec.End = only.Start, only.End
		return spec
	}
	spec.Start, spec.End, _ = mvcc.Bounds(req.GetRange())
	return spec
}

// Watch yields the responses of an internal watch until it fails or the loop exits. See watch.Follow.
func (r *Router) Watch(ctx context.Context, shard shards.ShardID, owner watch.Owner, spec watch.Spec) iter.Seq2[watch.Answer, error] {
	return func(yield func(watch.Answer, error) bool) {
		w := r.watching.NewWatches(ctx, watch.StreamConfig{})
		defer w.Close()
		if err := w.Begin(ctx, watching.Place{Shard: shard, Owner: owner}, spec); err != nil {
			yield(watch.Answer{}, err)
			return
		}
		watch.Follow(ctx, w.Next)(yield)
	}
}

// watchRouter adapts a Router to watching.Router.
type watchRouter struct{ *Router }

// AsksLocal implements watching.Router.
func (r watchRouter) AsksLocal(shard shards.ShardID) bool {
	return r.asksLocal(shard, shards.Linearizable)
}

// WatchesHere implements watching.Router.
func (r watchRouter) WatchesHere(ctx context.Context, shard shards.ShardID) (*watch.Hub, error) {
	if r.hasOnlyReplica(shard) {
		return r.cfg.Local.Watches(ctx, shard, 0)
	}
	return r.cfg.Local.Watches(ctx, shard, r.currentWithin(shard))
}

// Lags implements watching.Router.
func (r watchRouter) Lags(shard shards.ShardID) retry.Next { return r.lags(shard) }

// Hosts implements watching.Router.
func (r watchRouter) Hosts(shard shards.ShardID) []string { return r.cfg.Directory.Hosts(shard) }

// IsNearby reports whether another node is available in this node's region.
func (r watchRouter) IsNearby(node string) bool {
	return node != r.cfg.NodeID && r.cfg.Directory.IsNearby(node)
}

// TriesAgain implements watching.Router.
func (r watchRouter) TriesAgain(err error) bool { return r.triesAgain(err) }
