package route

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// Place returns the route of a namespace of the caller's tenant.
func (e *Executor) Place(ctx context.Context, namespace string) (namespaces.Route, error) {
	principal, ok := tenancy.FromContext(ctx)
	if !ok {
		return namespaces.Route{}, tenancy.ErrUnauthenticated
	}
	return e.catalog.Route(ctx, principal.Tenant, namespace)
}

// State returns the revisions and size of a namespace of the caller's tenant.
func (e *Executor) State(ctx context.Context, namespace string, c shards.Consistency) (mvcc.State, error) {
	state, _, err := e.StateAndLeader(ctx, namespace, c)
	return state, err
}

// StateAndLeader is State, and also returns the leader known to the responding replica, or "".
func (e *Executor) StateAndLeader(ctx context.Context, namespace string, c shards.Consistency) (_ mvcc.State, leader string, _ error) {
	record, place, err := e.Counters(ctx, namespace, c)
	if err != nil {
		return mvcc.State{}, "", err
	}
	if record.Leader != nil {
		return machine.StateOf(record), record.GetLeader(), nil
	}
	leader, _ = e.router.cfg.Local.Leader(place.Shard) // only another node puts its leader into the record
	return machine.StateOf(record), leader, nil
}

// Counters is State with the number of leases, and also returns the namespace's route.
func (e *Executor) Counters(ctx context.Context, namespace string, c shards.Consistency) (*internalv1.NamespaceState, namespaces.Route, error) {
	principal, ok := tenancy.FromContext(ctx)
	if !ok {
		return nil, namespaces.Route{}, tenancy.ErrUnauthenticated
	}
	counted, err := e.meter.Admit(ctx, principal, 1, 0)
	if err != nil {
		return nil, namespaces.Route{}, err
	}
	place, err := e.catalog.Route(ctx, principal.Tenant, namespace)
	if err != nil {
		return nil, namespaces.Route{}, err
	}
	a := &admitted{tenant: principal.Tenant, namespace: namespace, route: place, consistency: c}
	record, err := as[*internalv1.NamespaceState](e.follow(ctx, a, func(ctx context.Context) (proto.Message, error) {
		query := shards.Query{Namespace: a.route.Namespace, Epoch: a.route.Epoch, Request: &internalv1.NamespaceStateRequest{}}
		response, err := shards.Ask(ctx, e.router, a.route.Shard, a.tenant, a.consistency, query)
		if a.missesOwnWrite(ctx, response, err) {
			// Status checks must respond without a quorum, so the older state is the fallback.
			ctx, cancel := context.WithTimeout(ctx, currentMax)
			defer cancel()
			if current, err := shards.Ask(ctx, e.router, a.route.Shard, a.tenant, shards.Linearizable, query); err == nil {
				response = current
			}
		}
		a.readAfter(err)
		return response, err
	}))
	if err != nil {
		return nil, namespaces.Route{}, err
	}
	counted.Answered(meter.Cost{ReadUnits: 1})
	return record, a.route, nil
}
