package catalog

import (
	"context"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// This file has what placement needs to move namespaces off hot shards.

// ShardState describes a data shard as a home for namespaces.
type ShardState struct {
	Shard      shards.ShardID
	Namespaces uint64
	// Unavailable is true if the shard is known to have halted or to have no leader.
	Unavailable bool
}

// ShardStates lists the data shards that are not being removed.
func (c *clusterCatalog) ShardStates(ctx context.Context) ([]ShardState, error) {
	list, err := c.dataShards(ctx)
	var states []ShardState
	for _, s := range staying(list) {
		states = append(states, ShardState{s.id, s.Message.GetNamespaces(), c.unavailable(s)})
	}
	return states, err
}

// hotFor is how long new namespaces avoid a shard after MarkHot.
const hotFor = 10 * time.Minute

// MarkHot makes new namespaces avoid a shard for the next five to ten minutes. Without that, a shard that a busy namespace has to
// itself would get all new namespaces, because it has the fewest.
func (c *clusterCatalog) MarkHot(ctx context.Context, id shards.ShardID) error {
	return store.ChangeOne(ctx, c.store, store.ShardKey(id), func(r store.Record[*internalv1.ShardRecord]) (bool, error) {
		if !r.Exists() || c.hotTimeLeft(r.Message) > hotFor/2 {
			return false, nil
		}
		r.Message.HotUntilMs = uint64(c.now().Add(hotFor).UnixMilli())
		return true, nil
	})
}

// hotTimeLeft returns how much longer a shard counts as hot. It ignores a mark that a wrong clock has put far in the future.
func (c *common) hotTimeLeft(shard *internalv1.ShardRecord) time.Duration {
	if left := timeOf(shard.GetHotUntilMs()).Sub(c.now()); left > 0 && left <= 2*hotFor {
		return left
	}
	return 0
}

// NamespacesOnShard returns up to limit namespaces of a shard. Like EmptyShard, it scans one page of the cluster's namespaces from
// the name after, so it can return none before the end. next is the position for the next call, or "" at the end.
func (c *namespaceCatalog) NamespacesOnShard(
	ctx context.Context, shard shards.ShardID, after string, limit int,
) (ids []tenancy.NamespaceID, next string, err error) {
	full := false
	page := store.Span{Prefix: store.NamespacesPrefix, After: after, Limit: emptyPageMax}
	more, err := store.ListAs(ctx, c.store, page, func(name string, r store.Record[*internalv1.NamespaceRecord]) error {
		if full = len(ids) >= limit; full {
			return nil
		}
		if r.Message.GetShardId() == uint64(shard) {
			ids = append(ids, tenancy.NamespaceID(r.Message.GetId()))
		}
		next = name
		return nil
	})
	if !more && !full {
		next = ""
	}
	return ids, next, err
}

// MoveCandidate describes a namespace that placement might move.
type MoveCandidate struct {
	Tenant tenancy.TenantID
	Name   string
	Route  Route
	// Bytes is the size of its current data, and Revisions is the length of its history. Both are 0 while it is occupied.
	Bytes, Revisions uint64
	// Keys is the number of rows that Bytes counts.
	Keys uint64
	// MoveTime is when its last move between shards was completed or aborted. It is zero if none is known.
	MoveTime time.Time
	// Occupied is true while a move, backup or restore is using the namespace.
	Occupied bool
}

// MoveCandidate looks up a namespace by its number. Its errors include tenancy.ErrNamespaceNotFound.
func (c *namespaceCatalog) MoveCandidate(ctx context.Context, id tenancy.NamespaceID) (MoveCandidate, error) {
	tenant, name, r, err := c.findNamespace(ctx, id)
	if err != nil {
		return MoveCandidate{}, err
	}
	move, err := c.store.ReadMove(ctx, id)
	if err != nil {
		return MoveCandidate{}, err
	}
	found := MoveCandidate{Tenant: tenant, Name: name, Route: routeOf(r), MoveTime: timeOf(r.GetMoveTimeMs()), Occupied: move.Exists()}
	if found.Occupied {
		return found, nil // its shard may reject reads
	}
	state, err := c.client.stateOf(ctx, found.Route.Shard, id)
	oldest := max(state.GetCompactRevision(), state.GetRestoredRevision())
	found.Keys = state.GetKeys()
	found.Bytes, found.Revisions = state.GetLiveBytes(), state.GetRevision()-min(oldest, state.GetRevision())
	return found, err
}

// BeginRelief is BeginMove for a candidate. It fails if the namespace has been moved or replaced since it was looked up, so a
// deposed placement leader cannot move it a second time.
func (c *moveCatalog) BeginRelief(ctx context.Context, candidate MoveCandidate, to shards.ShardID, reason string) error {
	return c.beginMove(ctx, candidate.Tenant, candidate.Name, &candidate.Route, to, reason)
}
