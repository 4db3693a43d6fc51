package namespaces

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// A shard that is being removed gets no new namespaces, and its namespaces move to other shards. Once it has no
// data left, its replicas are dropped.

// ErrShardNotFound means that the shard does not exist or is not a data shard.
var ErrShardNotFound = &refusal.Error{
	Reason: flotillav1.Reason_REASON_SHARD_NOT_FOUND, Code: codes.NotFound,
	Message: "the cluster has no such shard", Advice: "list the shards (`flotilla shard list`)",
}

var errSystemShard = rules.StateError("cannot remove the system shard", "choose a data shard from `flotilla shard list`")

// RemoveShard starts the removal of a shard, or cancels it if stays is true. It returns ErrShardNotFound or
// ErrLastShard.
func (c *MoveTable) RemoveShard(ctx context.Context, id shards.ShardID, stays bool) error {
	if id == shards.SystemShard {
		return errSystemShard
	}
	return store.RetryConflicts(ctx, func() error {
		list, err := c.allocator.DataShards(ctx)
		if err != nil {
			return err
		}
		for _, s := range list {
			if s.ID != id {
				continue
			}
			if (s.Message.GetRemoval() == nil) == stays {
				return nil
			}
			var t store.Txn
			detail := "removal canceled"
			s.Message.Removal = nil
			if !stays {
				if left := cluster.Staying(list); len(left) == 1 && left[0].ID == id {
					return cluster.ErrLastShard
				}
				detail = "removal started"
				s.Message.Removal = &internalv1.ShardRemoval{SinceMs: c.clock.NowMS(), By: audit.ActorOf(ctx), Namespaces: s.Message.GetNamespaces()}
			}
			t.Replace(store.ShardKey(id), s.Revision, s.Message)
			// Conflict with a concurrent removal of another shard.
			for _, other := range list {
				if other.ID != id {
					t.Expect(store.ShardKey(other.ID), other.Revision)
				}
			}
			return c.audit.Commit(ctx, &t, tenancy.TenantRef{}, fmt.Sprintf("shard %d", id), detail)
		}
		return ErrShardNotFound
	})
}

// Removal is a shard that is being removed.
type Removal struct {
	Shard  shards.ShardID
	Record *internalv1.ShardRecord
}

// Removals lists the shards that are being removed.
func (c *MoveTable) Removals(ctx context.Context) ([]Removal, error) {
	list, err := c.allocator.DataShards(ctx)
	var removals []Removal
	for _, s := range list {
		if s.Message.GetRemoval() != nil {
			removals = append(removals, Removal{s.ID, s.Message})
		}
	}
	return removals, err
}

// emptyPageMax limits the namespaces that one call of EmptyShard scans.
const emptyPageMax = 1000

// EmptyShard starts moving a limited number of namespaces off a shard that is being removed. It scans from the name
// after, and returns the position for the next call, or "" at the end.
func (c *MoveTable) EmptyShard(ctx context.Context, id shards.ShardID, after string, most int) (next string, err error) {
	list, err := c.allocator.DataShards(ctx)
	if err != nil {
		return "", err
	}
	others := c.allocator.Accepting(list)
	if len(others) == 0 {
		return "", cluster.ErrNoShard
	}
	moves, err := c.Moves(ctx)
	if err != nil {
		return "", err
	}
	moving := make(map[string]bool, len(moves))
	for i := range moves {
		moving[moves[i].Name()] = true
	}
	var found []string
	more, err := store.ListAs(ctx, c.store, store.Span{Prefix: store.NamespacesPrefix, After: after, Limit: emptyPageMax}, func(name string, r store.Record[*internalv1.NamespaceRecord]) error {
		if r.Message.GetShardId() == uint64(id) && len(found) < most && !moving[name] {
			found = append(found, name)
		}
		next = name
		return nil
	})
	if err != nil {
		return "", err
	}
	for _, name := range found {
		tenant, namespace, _ := strings.Cut(name, "/")
		target := cluster.Emptiest(others)
		err := c.BeginMove(ctx, tenancy.TenantID(tenant), namespace, target.ID, fmt.Sprintf("shard %d is being removed", id))
		if rejected, ok := errors.AsType[*refusal.Error](err); err != nil && (!ok || rejected.Reason != flotillav1.Reason_REASON_WRONG_STATE) {
			return "", err
		}
		target.Message.Namespaces++
	}
	switch {
	case len(found) == most: // this page may have more
		return found[most-1], nil
	case !more:
		return "", nil
	}
	return next, nil
}

// DropShard completes the removal of a shard if it is empty, and reports whether it did.
func (c *MoveTable) DropShard(ctx context.Context, id shards.ShardID) (done bool, err error) {
	err = store.RetryConflicts(ctx, func() error {
		r, err := store.Read(ctx, c.store, store.ShardKey(id), &internalv1.ShardRecord{})
		if err != nil || r.Message.GetRemoval() == nil || r.Message.GetNamespaces() > 0 {
			return err
		}
		moves, err := c.Moves(ctx)
		if err != nil {
			return err
		}
		for _, m := range moves {
			if m.Record.GetFromShardId() == uint64(id) || m.Record.GetToShardId() == uint64(id) {
				return nil
			}
		}
		purges, err := c.Purges(ctx, 0)
		if err != nil {
			return err
		}
		for _, p := range purges {
			if p.Shard == id || p.Then == id {
				return nil
			}
		}
		records, err := c.cluster.Records(ctx)
		if err != nil {
			return err
		}
		placed := proto.CloneOf(records.Directory.GetPlacements()[uint64(id)])
		placed.Replicas, placed.Move, placed.Removed = nil, nil, true // each node drops its own replica
		t := records.Change()
		t.PutPlacement(id, placed)
		t.Txn().RemoveAt(store.ShardKey(id), r.Revision)
		if err := c.logMoveStep(ctx, t.Txn(), "remove", uint64(id), fmt.Sprintf("removed shard %d", id)); err != nil {
			return err
		}
		done = true
		return c.cluster.Commit(ctx, t)
	})
	return done && err == nil, err
}
