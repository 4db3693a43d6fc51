package route

import (
	"cmp"
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// follow calls ask, and retries on the new shard if the namespace has moved, until the deadline.
func (e *Executor) follow(ctx context.Context, a *admitted, ask func(context.Context) (proto.Message, error)) (response proto.Message, err error) {
	err = retry.Do(ctx, func(ctx context.Context) (next retry.Next, err error) {
		if response, err = ask(ctx); !retry.OldRoute(err) {
			return retry.Done, err
		}
		next, routeErr := e.reroute(ctx, a)
		return next, cmp.Or(routeErr, err)
	})
	return response, err
}

// readAfter makes a read linearizable after a stale route error, because a lagging replica may not yet have a
// namespace that just moved to its shard.
func (a *admitted) readAfter(refused error) {
	if retry.OldRoute(refused) {
		a.consistency = shards.Linearizable
	}
}

// reroute refreshes a route that the shard rejected as stale. A changed route can be tried immediately.
func (e *Executor) reroute(ctx context.Context, a *admitted) (retry.Next, error) {
	found, err := e.routeAfter(ctx, a.tenant, a.namespace, func(r namespaces.Route) bool { return r == a.route })
	if err != nil {
		return retry.Done, err
	}
	if a.pinned && found.Namespace != a.route.Namespace {
		return retry.Done, errReplaced
	}
	next := retry.Later
	if found != a.route {
		next = retry.AtOnce
	}
	a.route = found
	a.address()
	return next, nil
}

// routeAfter returns the replacement for a stale route. It reuses the result of a concurrent refresh.
func (e *Executor) routeAfter(ctx context.Context, tenant tenancy.TenantID, namespace string, isOld func(namespaces.Route) bool) (namespaces.Route, error) {
	route, err := e.catalog.Route(ctx, tenant, namespace)
	if err == nil && isOld(route) {
		e.catalog.Forget(tenant, namespace, route)
		route, err = e.catalog.Route(ctx, tenant, namespace)
	}
	return route, err
}

// errReplaced ends waits and watches when a restore replaces their namespace. A retry reaches the new one.
var errReplaced = &refusal.Error{
	Reason: flotillav1.Reason_REASON_SHARD_MOVING, Code: codes.Unavailable,
	Message: "the namespace was restored from a backup", Advice: "nothing was applied, try again",
}

// finder returns a function that finds the new shard of a namespace that has moved or is about to.
func (e *Executor) finder(tenant tenancy.TenantID, namespace string, id tenancy.NamespaceID) func(context.Context, shards.ShardID) (shards.ShardID, error) {
	return func(ctx context.Context, left shards.ShardID) (shards.ShardID, error) {
		ctx, cancel := retry.WithDeadline(ctx)
		defer cancel()
		route, err := e.routeAfter(ctx, tenant, namespace, func(r namespaces.Route) bool { return r.Shard == left })
		if err == nil && route.Namespace != id {
			err = errReplaced
		}
		return route.Shard, err
	}
}
