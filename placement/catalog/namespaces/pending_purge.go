package namespaces

import (
	"context"
	"fmt"
	"strconv"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// Purge is the pending removal of a namespace's data.
type Purge struct {
	Route
	// Tenant is the former owner.
	Tenant tenancy.TenantRef
	// Copy is true if the shard has only a copy left by a move.
	Copy bool
	// Then is the shard to purge after the copy.
	Then shards.ShardID
	// Restored is true for a running or abandoned restore.
	Restored bool
	// ByMonth selects monthly instead of hourly ledger rows for the storage usage.
	ByMonth bool
	// UsageSaved is set by SaveStoredUsage.
	UsageSaved bool
}

// NeedsUsage reports whether the storage usage still has to be saved. An abandoned batch restore has no tenant to bill.
func (p *Purge) NeedsUsage() bool { return !p.Copy && !p.UsageSaved && p.Tenant.ID != "" }

// PurgeOf returns the purge record for a namespace.
func PurgeOf(tenant tenancy.TenantRef, r *internalv1.NamespaceRecord) *internalv1.PurgeRecord {
	return &internalv1.PurgeRecord{
		ShardId: r.GetShardId(), Epoch: r.GetEpoch() + 1, Tenant: string(tenant.ID), TenantNumber: uint64(tenant.Number),
		StoredByMonth: tenant.Number != 0, // rows under a name are attributed by hour
	}
}

// PendingPurge returns the next step of a stored purge.
func PendingPurge(id tenancy.NamespaceID, r *internalv1.PurgeRecord) Purge {
	purge := Purge{
		Namespace: id, Shard: shards.ShardID(r.GetShardId()), Epoch: r.GetEpoch(),
		Tenant:   tenancy.TenantRef{ID: tenancy.TenantID(r.GetTenant()), Number: tenancy.TenantNumber(r.GetTenantNumber())},
		Restored: r.GetRestoreUntilMs() != 0, ByMonth: r.GetStoredByMonth(),
	}
	if r.GetContinues() { // an abandoned restore is not billed for the usage of the original
		purge.Tenant = tenancy.TenantRef{}
	}
	if r.GetCopyShardId() != 0 { // purge the copy first
		purge.Then, purge.Shard, purge.Copy = purge.Shard, shards.ShardID(r.GetCopyShardId()), true
	}
	return purge
}

// EachPurge visits the pending purges in a span.
func EachPurge(ctx context.Context, st *store.Store, s store.Span, visit func(Purge)) error {
	_, err := store.ListAs(ctx, st, s, func(name string, found store.Record[*internalv1.PurgeRecord]) error {
		id, err := strconv.ParseUint(name, 10, 64)
		if err != nil {
			return fmt.Errorf("invalid purge key in the catalog: %w", err)
		}
		visit(PendingPurge(tenancy.NamespaceID(id), found.Message))
		return nil
	})
	return err
}

// Purges lists up to limit pending purges.
func (c *MoveTable) Purges(ctx context.Context, limit uint64) (list []Purge, err error) {
	err = EachPurge(ctx, c.store, store.Span{Prefix: store.PurgesPrefix, Limit: limit}, func(p Purge) { list = append(list, p) })
	return list, err
}
