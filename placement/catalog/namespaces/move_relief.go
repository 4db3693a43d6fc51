package namespaces

import (
	"context"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// This file has what placement needs to move namespaces off hot shards.

// NamespacesOnShard returns up to limit namespaces of a shard. Like EmptyShard, it scans one page of the cluster's namespaces from
// the name after, so it can return none before the end. next is the position for the next call, or "" at the end.
func (c *Table) NamespacesOnShard(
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
func (c *Table) MoveCandidate(ctx context.Context, id tenancy.NamespaceID) (MoveCandidate, error) {
	tenant, name, r, err := c.findNamespace(ctx, id)
	if err != nil {
		return MoveCandidate{}, err
	}
	move, err := c.store.ReadMove(ctx, id)
	if err != nil {
		return MoveCandidate{}, err
	}
	found := MoveCandidate{Tenant: tenant, Name: name, Route: RouteOf(r), MoveTime: rules.TimeOf(r.GetMoveTimeMs()), Occupied: move.Exists()}
	if found.Occupied {
		return found, nil // its shard may reject reads
	}
	state, err := c.client.StateOf(ctx, found.Route.Shard, id)
	oldest := max(state.GetCompactRevision(), state.GetRestoredRevision())
	found.Keys = state.GetKeys()
	found.Bytes, found.Revisions = state.GetLiveBytes(), state.GetRevision()-min(oldest, state.GetRevision())
	return found, err
}

// BeginRelief is BeginMove for a candidate. It fails if the namespace has been moved or replaced since it was looked up, so a
// deposed placement leader cannot move it a second time.
func (c *MoveTable) BeginRelief(ctx context.Context, candidate MoveCandidate, to shards.ShardID, reason string) error {
	return c.beginMove(ctx, candidate.Tenant, candidate.Name, &candidate.Route, to, reason)
}
