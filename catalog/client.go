package catalog

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// shardClient sends the platform's commands and reads to data shards. It does not access catalog records.
type shardClient struct{ host Host }

// proposeAt applies a command of the platform to a tenant's namespace.
func (c *shardClient) proposeAt(ctx context.Context, at Route, command *internalv1.Command) (proto.Message, error) {
	command.NamespaceId, command.Epoch = uint64(at.Namespace), at.Epoch
	return c.host.Propose(ctx, at.Shard, tenancy.SystemTenant, command) //nolint:wrapcheck // callers say what it was for
}

// query performs a linearizable read. ns is 0 for a request that concerns the whole shard.
func (c *shardClient) query(ctx context.Context, shard shards.ShardID, ns tenancy.NamespaceID, request proto.Message) (proto.Message, error) {
	return c.host.Query(ctx, shard, ns, shards.Linearizable, request)
}

// TakeMoveStep has a shard take a step of a move, under an epoch.
func (c *shardClient) TakeMoveStep(ctx context.Context, at Route, step *internalv1.MoveNamespace) (*internalv1.MoveNamespaceResponse, error) {
	response, err := responseAs[*internalv1.MoveNamespaceResponse](c.proposeAt(ctx, at, &internalv1.Command{
		Operation: &internalv1.Command_MoveNamespace{MoveNamespace: step},
	}))
	if err != nil {
		return nil, fmt.Errorf("%s namespace %d on shard %d: %w", verbOf(step.GetStep()), at.Namespace, at.Shard, err)
	}
	if response.GetNotYet() {
		return nil, errNotYet
	}
	return response, nil
}

// errNotYet says that the leader of a shard has yet to raise its level, as it does soon after the cluster.
var errNotYet = &refusal.Error{
	Reason: flotillav1.Reason_REASON_SHARD_BUSY, Code: codes.Unavailable,
	What: "the shard does not support moves yet", Advice: "nothing was applied, try again", RetryAfter: 100 * time.Millisecond,
}

func verbOf(step internalv1.MoveStep) string {
	return strings.ToLower(strings.TrimPrefix(step.String(), "MOVE_STEP_"))
}

// takeSteps takes steps one after another, each under the next epoch and until nothing is left to do in it. It tells
// whether it has come to their end, and takes no other part once it has taken too long.
func (c *shardClient) takeSteps(ctx context.Context, at Route, rowsMax uint32, most time.Duration, kinds ...internalv1.MoveStep) (done bool, err error) {
	for began := time.Now(); len(kinds) > 0; {
		part, err := c.TakeMoveStep(ctx, at, &internalv1.MoveNamespace{Step: kinds[0], RowsMax: rowsMax})
		late, ok := errors.AsType[*machine.WrongEpochError](err)
		further := ok && len(kinds) > 1 && late.Epoch == at.Epoch+1 // somebody else has taken this one
		switch {
		case err != nil && !further:
			return false, err
		case !part.GetMore():
			kinds = kinds[1:]
			at.Epoch++
		case time.Since(began) > most:
			return false, nil
		}
	}
	return true, nil
}

// Export reads the next part of a namespace that moves.
func (c *shardClient) Export(ctx context.Context, at Route, req *internalv1.ExportNamespace) (*internalv1.ExportNamespaceResponse, error) {
	part, err := responseAs[*internalv1.ExportNamespaceResponse](c.query(ctx, at.Shard, at.Namespace, req))
	if err != nil {
		return nil, fmt.Errorf("export namespace %d of shard %d: %w", at.Namespace, at.Shard, err)
	}
	return part, nil
}

// DropMoved removes a slice of what a shard has of a namespace that another one serves. It reports whether there is
// more.
func (c *shardClient) DropMoved(ctx context.Context, at Route, rowsMax uint32) (more bool, err error) {
	return c.dropSlice(ctx, at, &internalv1.DropNamespaceSlice{RowsMax: rowsMax, Moved: true})
}

// dropSlice removes a slice of what a shard has of a namespace, and reports whether there is more.
func (c *shardClient) dropSlice(ctx context.Context, p Route, slice *internalv1.DropNamespaceSlice) (more bool, err error) {
	done, err := responseAs[*internalv1.DropNamespaceSliceResponse](c.proposeAt(ctx, p, &internalv1.Command{
		Operation: &internalv1.Command_DropNamespaceSlice{DropNamespaceSlice: slice},
	}))
	if err != nil {
		return false, fmt.Errorf("remove the data of namespace %d: %w", p.Namespace, err)
	}
	return done.GetMore(), nil
}

func (c *shardClient) stateOf(ctx context.Context, shard shards.ShardID, id tenancy.NamespaceID) (*internalv1.NamespaceState, error) {
	state, err := responseAs[*internalv1.NamespaceState](c.query(ctx, shard, id, &internalv1.NamespaceStateRequest{}))
	if err != nil {
		return nil, fmt.Errorf("read the counters of namespace %d: %w", id, err)
	}
	return state, nil
}

// checkEmpty refuses to restore over a namespace that has anything.
func (c *shardClient) checkEmpty(ctx context.Context, tenant tenancy.TenantID, name string, r *internalv1.NamespaceRecord) error {
	if err := checkHere(r); err != nil {
		return err
	}
	id, shard := tenancy.NamespaceID(r.GetId()), shards.ShardID(r.GetShardId())
	stored, err := c.stateOf(ctx, shard, id)
	if err != nil {
		return err
	}
	leases, err := responseAs[*flotillav1.ListLeasesResponse](c.query(ctx, shard, id, &flotillav1.ListLeasesRequest{Limit: 1}))
	if err != nil {
		return fmt.Errorf("check whether namespace %d is empty: %w", id, err)
	}
	if stored.GetKeys() > 0 || len(leases.GetIds()) > 0 {
		return inUse(tenant, name)
	}
	return nil
}
