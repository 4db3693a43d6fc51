package catalog

import (
	"cmp"
	"context"
	"slices"

	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// purgeCatalog removes deleted namespaces and tenants.
type purgeCatalog struct {
	*common
	allocator *allocator
	client    *shardClient
	usage     *usageCatalog
	due       store.QueueHead
}

// Deleting a namespace removes its record immediately, which frees the name. The data is purged later by the
// namespace's number, which is never reused.

// Purge is the pending removal of a namespace's data.
type Purge struct {
	Route
	// Tenant is the former owner.
	Tenant tenancy.TenantRef
	// Copy is true if the shard has only a copy left by a move.
	Copy bool
	// Then is the shard to purge after the copy.
	Then shards.ShardID
	// restored is true for a running or abandoned restore.
	restored bool
	// byMonth selects monthly instead of hourly ledger rows for the storage usage.
	byMonth bool
	// usageSaved is set by SaveStoredUsage.
	usageSaved bool
}

// DeleteNamespaces atomically deletes namespaces. It returns tenancy.ErrTenantNotFound or
// tenancy.ErrNamespaceNotFound.
func (c *purgeCatalog) DeleteNamespaces(ctx context.Context, tenant tenancy.TenantID, names []string) error {
	if len(names) > NamespacesCreatedMax {
		return &tenancy.QuotaError{Limit: "namespaces in one request", Value: NamespacesCreatedMax}
	}
	c.allocator.mu.Lock()
	defer c.allocator.mu.Unlock()
	return store.RetryConflicts(ctx, func() error {
		owner, err := c.store.RequireTenant(ctx, tenant)
		if err != nil {
			return err
		}
		records, err := store.ReadEach[internalv1.NamespaceRecord](ctx, c.store, names, func(name string) string { return store.NamespaceKey(tenant, name) })
		if err != nil {
			return err
		}
		of := refOf(tenant, owner.Message)
		list := make([]ownedNamespace, len(names))
		for i, r := range records {
			if !r.Exists() || slices.Contains(names[:i], names[i]) {
				return tenancy.ErrNamespaceNotFound
			}
			if err := cmp.Or(checkHandedOver(r.Message), checkUnprotected(names[i], r.Message)); err != nil {
				return err
			}
			list[i] = ownedNamespace{of, names[i], r}
		}
		var t store.Txn
		if _, err := c.unlist(ctx, &t, list); err != nil {
			return err
		}
		for _, name := range names {
			c.audit(ctx, &t, of, name, "namespace deleted")
		}
		owner.Message.Namespaces -= min(owner.Message.GetNamespaces(), uint64(len(names)))
		t.Replace(store.TenantKey(tenant), owner.Revision, owner.Message)
		return c.store.Commit(ctx, &t)
	})
}

// ownedNamespace is a namespace's record with its name and tenant.
type ownedNamespace struct {
	tenant tenancy.TenantRef
	name   string
	store.Record[*internalv1.NamespaceRecord]
}

func (n ownedNamespace) id() tenancy.NamespaceID { return tenancy.NamespaceID(n.Message.GetId()) }

// unlist adds writes to t that delete namespace records and schedule their purges, which it returns.
func (c *purgeCatalog) unlist(ctx context.Context, t *store.Txn, list []ownedNamespace) (purges []Purge, err error) {
	if len(list) == 0 {
		return nil, nil
	}
	cluster, err := c.store.ReadCluster(ctx)
	if err != nil {
		return nil, err
	}
	shardRecords, err := c.dataShards(ctx)
	if err != nil {
		return nil, err
	}
	moves, err := store.ReadEach[internalv1.NamespaceMoveRecord](ctx, c.store, list, func(n ownedNamespace) string { return store.MoveKey(n.id()) })
	if err != nil {
		return nil, err
	}
	for i, n := range list {
		beginAbove(cluster.Message, n.Message, c.now())
		t.RemoveAt(store.NamespaceKey(n.tenant.ID, n.name), n.Revision)
		purge := purgeOf(n.tenant, n.Message)
		endKnownMove(t, n.id(), moves[i], purge)
		t.Put(store.PurgeKey(n.id()), purge)
		purges = append(purges, pendingPurge(n.id(), purge))
		for i := range shardRecords {
			if s := &shardRecords[i]; uint64(s.id) == n.Message.GetShardId() {
				s.chosen = true
				s.Message.Namespaces -= min(s.Message.GetNamespaces(), 1)
			}
		}
	}
	for _, s := range shardRecords {
		if s.chosen {
			t.Replace(store.ShardKey(s.id), s.Revision, s.Message)
		}
	}
	t.Replace(store.ClusterKey, cluster.Revision, cluster.Message)
	return purges, nil
}

// purgeOf returns the purge record for a namespace.
func purgeOf(tenant tenancy.TenantRef, r *internalv1.NamespaceRecord) *internalv1.PurgeRecord {
	return &internalv1.PurgeRecord{
		ShardId: r.GetShardId(), Epoch: r.GetEpoch() + 1, Tenant: string(tenant.ID), TenantNumber: uint64(tenant.Number),
		StoredByMonth: tenant.Number != 0, // rows under a name are attributed by hour
	}
}

// needsUsage reports whether the storage usage still has to be saved. An abandoned batch restore has no tenant to bill.
func (p *Purge) needsUsage() bool { return !p.Copy && !p.usageSaved && p.Tenant.ID != "" }

// SaveStoredUsage writes the storage usage of deleted namespaces to the ledger in batches. On success, it marks the
// elements of list, so that DropSlice does not need a write for each. It reads all namespaces concurrently.
func (c *purgeCatalog) SaveStoredUsage(ctx context.Context, list []Purge) error {
	deleted := slices.DeleteFunc(slices.Clone(list), func(p Purge) bool { return p.restored || !p.needsUsage() })
	if err := c.usage.keepStoredUsage(ctx, deleted...); err != nil {
		return err
	}
	for i := range list {
		list[i].usageSaved = !list[i].restored
	}
	return nil
}

// DropSlice deletes up to rowsMax rows of a deleted namespace, and reports whether more remain. It first writes
// the namespace's storage usage to the ledger. It returns ErrRestoring during a restore.
func (c *purgeCatalog) DropSlice(ctx context.Context, p Purge, rowsMax uint32) (more bool, err error) {
	if p.restored {
		if err := c.abortIdleRestore(ctx, p.Namespace); err != nil {
			return false, err
		}
	}
	if p.needsUsage() {
		if err := c.usage.keepStoredUsage(ctx, p); err != nil {
			return false, err
		}
	}
	return c.client.dropSlice(ctx, p.Route, &internalv1.DropNamespaceSlice{RowsMax: rowsMax})
}

// Purged records that a purge is complete.
func (c *purgeCatalog) Purged(ctx context.Context, p Purge) error {
	return c.PurgedAll(ctx, []Purge{p})
}

// PurgedAll is Purged for up to 500 namespaces.
func (c *purgeCatalog) PurgedAll(ctx context.Context, list []Purge) error {
	var t store.Txn
	for _, p := range list {
		if !p.Copy {
			t.Remove(store.PurgeKey(p.Namespace))
			t.Remove(store.NumberKey(p.Namespace))
			continue
		}
		if err := store.ChangeOne(ctx, c.store, store.PurgeKey(p.Namespace), func(r store.Record[*internalv1.PurgeRecord]) (bool, error) {
			r.Message.CopyShardId = 0
			return r.Exists(), nil
		}); err != nil {
			return err
		}
	}
	if len(t.Keys) == 0 {
		return nil
	}
	return c.store.Commit(ctx, &t)
}

// abortIdleRestore turns a timed-out restore into an ordinary purge. It returns ErrRestoring if the restore is
// active.
func (c *purgeCatalog) abortIdleRestore(ctx context.Context, id tenancy.NamespaceID) error {
	return store.ChangeOne(ctx, c.store, store.PurgeKey(id), func(r store.Record[*internalv1.PurgeRecord]) (given bool, err error) {
		if !r.Exists() || !clustertime.TimedOut(timeOf(r.Message.GetRestoreUntilMs()), backupIdle, c.now()) {
			return false, ErrRestoring
		}
		given, r.Message.RestoreUntilMs = r.Message.GetRestoreUntilMs() != 0, 0
		return given, nil
	})
}
