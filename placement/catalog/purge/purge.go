package purge

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/internal/clock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// Purger removes deleted namespaces and tenants.
type Purger struct {
	store     *store.Store
	clock     *clock.Clock
	audit     *audit.Writer
	allocator *cluster.Allocator
	client    *namespaces.ShardClient
	usage     *usage.Ledger

	due store.QueueHead
	// manyDue holds a token after a bulk deletion. See ManyTenantsDue.
	manyDue chan struct{}
}

// NewPurger creates the Purger from the parts of the catalog that it uses.
func NewPurger(
	st *store.Store, clk *clock.Clock, auditor *audit.Writer, allocator *cluster.Allocator, client *namespaces.ShardClient,
	ledger *usage.Ledger,
) *Purger {
	return &Purger{
		store: st, clock: clk, audit: auditor, allocator: allocator, client: client, usage: ledger,
		manyDue: make(chan struct{}, 1),
	}
}

// Deleting a namespace removes its record immediately, which frees the name. The data is purged later by the
// namespace's number, which is never reused.

// DeleteNamespaces atomically deletes namespaces. It returns tenancy.ErrTenantNotFound or
// tenancy.ErrNamespaceNotFound.
func (c *Purger) DeleteNamespaces(ctx context.Context, tenant tenancy.TenantID, names []string) error {
	if len(names) > namespaces.CreatedMax {
		return &tenancy.QuotaError{Limit: "namespaces in one request", Value: namespaces.CreatedMax}
	}
	c.allocator.Mu.Lock()
	defer c.allocator.Mu.Unlock()
	return store.RetryConflicts(ctx, func() error {
		owner, err := c.store.RequireTenant(ctx, tenant)
		if err != nil {
			return err
		}
		records, err := store.ReadEach[internalv1.NamespaceRecord](ctx, c.store, names, func(name string) string { return store.NamespaceKey(tenant, name) })
		if err != nil {
			return err
		}
		of := rules.RefOf(tenant, owner.Message)
		list := make([]ownedNamespace, len(names))
		for i, r := range records {
			if !r.Exists() || slices.Contains(names[:i], names[i]) {
				return tenancy.ErrNamespaceNotFound
			}
			if err := cmp.Or(rules.CheckHandedOver(r.Message), rules.CheckUnprotected(names[i], r.Message)); err != nil {
				return err
			}
			list[i] = ownedNamespace{of, names[i], r}
		}
		var t store.Txn
		if _, err := c.unlist(ctx, &t, list); err != nil {
			return err
		}
		for _, name := range names {
			c.audit.Add(ctx, &t, of, name, "namespace deleted")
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
func (c *Purger) unlist(ctx context.Context, t *store.Txn, list []ownedNamespace) (purges []namespaces.Purge, err error) {
	if len(list) == 0 {
		return nil, nil
	}
	clusterRecord, err := c.store.ReadCluster(ctx)
	if err != nil {
		return nil, err
	}
	shardRecords, err := c.allocator.DataShards(ctx)
	if err != nil {
		return nil, err
	}
	moves, err := store.ReadEach[internalv1.NamespaceMoveRecord](ctx, c.store, list, func(n ownedNamespace) string { return store.MoveKey(n.id()) })
	if err != nil {
		return nil, err
	}
	for i, n := range list {
		cluster.BeginAbove(clusterRecord.Message, n.Message, c.clock.Now())
		t.RemoveAt(store.NamespaceKey(n.tenant.ID, n.name), n.Revision)
		purge := namespaces.PurgeOf(n.tenant, n.Message)
		namespaces.EndKnownMove(t, n.id(), moves[i], purge)
		t.Put(store.PurgeKey(n.id()), purge)
		purges = append(purges, namespaces.PendingPurge(n.id(), purge))
		for i := range shardRecords {
			if s := &shardRecords[i]; uint64(s.ID) == n.Message.GetShardId() {
				s.Chosen = true
				s.Message.Namespaces -= min(s.Message.GetNamespaces(), 1)
			}
		}
	}
	for _, s := range shardRecords {
		if s.Chosen {
			t.Replace(store.ShardKey(s.ID), s.Revision, s.Message)
		}
	}
	t.Replace(store.ClusterKey, clusterRecord.Revision, clusterRecord.Message)
	return purges, nil
}

// SaveStoredUsage writes the storage usage of deleted namespaces to the ledger in batches. On success, it marks the
// elements of list, so that DropSlice does not need a write for each. It reads all namespaces concurrently.
func (c *Purger) SaveStoredUsage(ctx context.Context, list []namespaces.Purge) error {
	deleted := slices.DeleteFunc(slices.Clone(list), func(p namespaces.Purge) bool { return p.Restored || !p.NeedsUsage() })
	if err := c.usage.KeepStoredUsage(ctx, deleted...); err != nil {
		return err
	}
	for i := range list {
		list[i].UsageSaved = !list[i].Restored
	}
	return nil
}

// DropSlice deletes up to rowsMax rows of a deleted namespace, and reports whether more remain. It first writes
// the namespace's storage usage to the ledger. It returns ErrRestoring during a restore.
func (c *Purger) DropSlice(ctx context.Context, p namespaces.Purge, rowsMax uint32) (more bool, err error) {
	if p.Restored {
		if err := c.abortIdleRestore(ctx, p.Namespace); err != nil {
			return false, err
		}
	}
	if p.NeedsUsage() {
		if err := c.usage.KeepStoredUsage(ctx, p); err != nil {
			return false, err
		}
	}
	return c.client.DropRows(ctx, p.Route, &internalv1.DropNamespaceSlice{RowsMax: rowsMax})
}

// Purged records that a purge is complete.
func (c *Purger) Purged(ctx context.Context, p namespaces.Purge) error {
	return c.PurgedAll(ctx, []namespaces.Purge{p})
}

// PurgedAll is Purged for up to 500 namespaces.
func (c *Purger) PurgedAll(ctx context.Context, list []namespaces.Purge) error {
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
func (c *Purger) abortIdleRestore(ctx context.Context, id tenancy.NamespaceID) error {
	return store.ChangeOne(ctx, c.store, store.PurgeKey(id), func(r store.Record[*internalv1.PurgeRecord]) (given bool, err error) {
		if !r.Exists() || !clustertime.TimedOut(rules.TimeOf(r.Message.GetRestoreUntilMs()), rules.BackupIdle, c.clock.Now()) {
			return false, ErrRestoring
		}
		given, r.Message.RestoreUntilMs = r.Message.GetRestoreUntilMs() != 0, 0
		return given, nil
	})
}

// ErrRestoring means that a namespace cannot be purged, because it is being restored.
var ErrRestoring = errors.New("it is being restored")
