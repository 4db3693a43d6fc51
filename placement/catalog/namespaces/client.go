package namespaces

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// ShardClient sends the platform's commands and reads to data shards. It does not access catalog records.
type ShardClient struct{ host store.Host }

// NewShardClient creates a client that reaches the shards through host.
func NewShardClient(host store.Host) *ShardClient { return &ShardClient{host: host} }

// ProposeAt applies a command to a namespace as the system tenant.
func (c *ShardClient) ProposeAt(ctx context.Context, at Route, command *internalv1.Command) (proto.Message, error) {
	command.NamespaceId, command.Epoch = uint64(at.Namespace), at.Epoch
	return c.host.Propose(ctx, at.Shard, tenancy.SystemTenant, command) //nolint:wrapcheck // callers say what it was for
}

// QueryShard performs a linearizable read. ns is 0 for a request that concerns the whole shard.
func (c *ShardClient) QueryShard(ctx context.Context, shard shards.ShardID, ns tenancy.NamespaceID, request proto.Message) (proto.Message, error) {
	return c.host.Query(ctx, shard, ns, shards.Linearizable, request)
}

// TakeMoveStep applies one step of a move on a shard, at the route's epoch.
func (c *ShardClient) TakeMoveStep(ctx context.Context, at Route, step *internalv1.MoveNamespace) (*internalv1.MoveNamespaceResponse, error) {
	response, err := store.ResponseAs[*internalv1.MoveNamespaceResponse](c.ProposeAt(ctx, at, &internalv1.Command{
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

// errNotYet means that a shard has not yet raised its feature level, which it does shortly after the cluster.
var errNotYet = &refusal.Error{
	Reason: flotillav1.Reason_REASON_SHARD_BUSY, Code: codes.Unavailable,
	Message: "the shard has not reached the cluster's feature level yet", Advice: "nothing was applied, try again", RetryAfter: 100 * time.Millisecond,
}

func verbOf(step internalv1.MoveStep) string {
	return strings.ToLower(strings.TrimPrefix(step.String(), "MOVE_STEP_"))
}

// TakeSteps runs each step to completion, at consecutive epochs. It returns false if a step still has work left
// after the time limit. It skips a step whose epoch has passed. That does not prove that the step was applied, because a client's
// write raises the epoch too, so removeMove checks the outcome.
func (c *ShardClient) TakeSteps(ctx context.Context, at Route, rowsMax uint32, most time.Duration, kinds ...internalv1.MoveStep) (done bool, err error) {
	for began := time.Now(); len(kinds) > 0; {
		part, err := c.TakeMoveStep(ctx, at, &internalv1.MoveNamespace{Step: kinds[0], RowsMax: rowsMax})
		late, ok := errors.AsType[*machine.WrongEpochError](err)
		further := ok && len(kinds) > 1 && late.Epoch == at.Epoch+1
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

// Export reads the next part of a moving namespace.
func (c *ShardClient) Export(ctx context.Context, at Route, req *internalv1.ExportNamespace) (*internalv1.ExportNamespaceResponse, error) {
	part, err := store.ResponseAs[*internalv1.ExportNamespaceResponse](c.QueryShard(ctx, at.Shard, at.Namespace, req))
	if err != nil {
		return nil, fmt.Errorf("export namespace %d of shard %d: %w", at.Namespace, at.Shard, err)
	}
	return part, nil
}

// DropMoved deletes a batch of the rows that a move has left on a shard. It reports whether more remain.
func (c *ShardClient) DropMoved(ctx context.Context, at Route, rowsMax uint32) (more bool, err error) {
	return c.DropRows(ctx, at, &internalv1.DropNamespaceSlice{RowsMax: rowsMax, Moved: true})
}

// DropRows deletes a batch of a namespace's rows, and reports whether more remain.
func (c *ShardClient) DropRows(ctx context.Context, p Route, slice *internalv1.DropNamespaceSlice) (more bool, err error) {
	done, err := store.ResponseAs[*internalv1.DropNamespaceSliceResponse](c.ProposeAt(ctx, p, &internalv1.Command{
		Operation: &internalv1.Command_DropNamespaceSlice{DropNamespaceSlice: slice},
	}))
	if err != nil {
		return false, fmt.Errorf("remove the data of namespace %d: %w", p.Namespace, err)
	}
	return done.GetMore(), nil
}

// StateOf reads a namespace's counters from a shard.
func (c *ShardClient) StateOf(ctx context.Context, shard shards.ShardID, id tenancy.NamespaceID) (*internalv1.NamespaceState, error) {
	state, err := store.ResponseAs[*internalv1.NamespaceState](c.QueryShard(ctx, shard, id, &internalv1.NamespaceStateRequest{}))
	if err != nil {
		return nil, fmt.Errorf("read the counters of namespace %d: %w", id, err)
	}
	return state, nil
}

// CheckEmpty returns an error if a namespace has keys, triggers or leases, or if another cluster serves it.
func (c *ShardClient) CheckEmpty(ctx context.Context, tenant tenancy.TenantID, name string, r *internalv1.NamespaceRecord) error {
	if err := CheckHere(r); err != nil {
		return err
	}
	id, shard := tenancy.NamespaceID(r.GetId()), shards.ShardID(r.GetShardId())
	stored, err := c.StateOf(ctx, shard, id)
	if err != nil {
		return err
	}
	leases, err := store.ResponseAs[*flotillav1.ListLeasesResponse](c.QueryShard(ctx, shard, id, &flotillav1.ListLeasesRequest{Limit: 1}))
	if err != nil {
		return fmt.Errorf("check whether namespace %d is empty: %w", id, err)
	}
	if stored.GetKeys() > 0 || stored.GetTriggers() > 0 || len(leases.GetIds()) > 0 {
		return InUse(tenant, name)
	}
	return nil
}

// InUse rejects a restore over a namespace that is not empty.
func InUse(tenant tenancy.TenantID, name string) error {
	return &refusal.Error{
		Reason: flotillav1.Reason_REASON_ALREADY_EXISTS, Code: codes.AlreadyExists,
		Message: fmt.Sprintf("the namespace %s/%s already exists and is not empty", tenant, name),
		Advice:  "restore under another name, or delete it first",
	}
}
