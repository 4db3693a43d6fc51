package backups

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/etcdusers"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// A batch of small tenants is restored with two catalog transactions. The first reserves namespace numbers, which
// have only purge records, so an interrupted batch is cleaned up like any abandoned restore. The shards then load
// all namespaces concurrently. The second transaction creates the complete tenants.

// SmallTenant is the backup of a tenant, including all of its data.
type SmallTenant struct {
	TenantRestore
	Namespaces []SmallNamespace

	// number is the tenant's reserved number, or 0 if it gets a new one.
	number tenancy.TenantNumber
}

// SmallNamespace is a full backup of a namespace.
type SmallNamespace struct {
	Name   string
	Backup *internalv1.BackupState
	Rows   []*internalv1.MovedRow
}

// RestoreTenants atomically restores as many tenants as fit in one transaction, or none with dryRun. It skips a
// tenant whose name, API key IDs or etcd names are in use. It is idempotent: restored includes the tenants that an
// earlier call restored from the same backup. pending lists those that were neither skipped nor restored.
func (c *Restorer) RestoreTenants(ctx context.Context, list []SmallTenant, dryRun bool) (restored, pending []tenancy.TenantID, err error) {
	if err := c.validateBatch(ctx, list); err != nil {
		return nil, nil, err
	}
	restored, absent, err := c.findRestored(ctx, list, dryRun)
	if err != nil {
		return nil, nil, err
	}
	free, err := c.withFreeKeys(ctx, absent)
	if err != nil {
		return nil, nil, err
	}
	var batch []SmallTenant
	left := mvcc.HardLimits.TxnOperationsMax - 1 // for the cluster's record
	for _, t := range free {
		if dryRun || t.operations() > left {
			pending = append(pending, t.ID)
			continue
		}
		left -= t.operations()
		batch, restored = append(batch, t), append(restored, t.ID)
	}
	if err := c.restoreBatch(ctx, batch); err != nil {
		return nil, nil, err
	}
	return restored, pending, nil
}

// validateBatch checks names, plans and feature levels.
func (c *Restorer) validateBatch(ctx context.Context, list []SmallTenant) error {
	var level uint32
	seen := make(map[string]bool)
	for _, t := range list {
		if err := tenancy.ValidateTenant(t.ID); err != nil {
			return err
		}
		if _, err := tenants.TenantOf(t.ID, t.Backup.GetRecord()); err != nil {
			return err
		}
		level = max(level, t.Backup.GetLevel())
		names := []string{string(t.ID)}
		for _, ns := range t.Namespaces {
			if err := tenancy.ValidateName("namespace", ns.Name); err != nil {
				return err
			}
			level, names = max(level, ns.Backup.GetLevel()), append(names, string(t.ID)+"/"+ns.Name)
		}
		for _, name := range names {
			if seen[name] {
				return &mvcc.InvalidError{Field: "tenants", Message: "contains " + name + " twice"}
			}
			seen[name] = true
		}
	}
	return c.store.RequireLevel(ctx, level)
}

// findRestored returns the tenants that were already restored from their backups, and those that do not exist.
func (c *Restorer) findRestored(ctx context.Context, list []SmallTenant, dryRun bool) (restored []tenancy.TenantID, absent []SmallTenant, err error) {
	owners, err := store.ReadEach[internalv1.TenantRecord](ctx, c.store, list, func(t SmallTenant) string { return store.TenantKey(t.ID) })
	if err != nil {
		return nil, nil, err
	}
	for i, t := range list {
		switch r := owners[i].Message; {
		case !owners[i].Exists():
			absent = append(absent, t)
		case r.GetState() != tenants.Deleting && r.GetRestore().GetDone() && bytes.Equal(r.GetRestore().GetBackup(), t.Digest):
			if !dryRun { // fails if another client restored it with a different new API key
				if err := c.EndTenantRestore(ctx, t.TenantRestore); err != nil {
					return nil, nil, err
				}
			}
			restored = append(restored, t.ID)
		}
	}
	return restored, absent, nil
}

// withFreeKeys returns the tenants whose unique keys are neither in the catalog nor used earlier in the list.
func (c *Restorer) withFreeKeys(ctx context.Context, list []SmallTenant) (free []SmallTenant, err error) {
	var keys []string
	for _, t := range list {
		keys = append(keys, t.uniqueKeys()...)
	}
	records, err := store.ReadEach[emptypb.Empty](ctx, c.store, keys, func(key string) string { return key })
	if err != nil {
		return nil, err
	}
	taken := make(map[string]bool, len(keys))
	for i, key := range keys {
		taken[key] = records[i].Exists()
	}
	for _, t := range list {
		conflict := false
		for _, key := range t.uniqueKeys() {
			conflict, taken[key] = conflict || taken[key], true
		}
		if !conflict {
			free = append(free, t)
		}
	}
	return free, nil
}

// uniqueKeys lists the tenant's catalog keys that another tenant could own.
func (t *SmallTenant) uniqueKeys() []string {
	keys := etcdusers.KeysOf(t.Backup.GetRecord().GetEtcdUser())
	for _, key := range t.Keys {
		keys = append(keys, store.APIKeyKey(key.GetId()))
	}
	return keys
}

// operations is an upper bound for the tenant's writes in publish.
func (t *SmallTenant) operations() int {
	const ofTenant, ofNamespace, ofKey = 6, 7, 2
	return ofTenant + ofNamespace*len(t.Namespaces) + ofKey*len(t.Keys) + len(etcdusers.KeysOf(t.Backup.GetRecord().GetEtcdUser()))
}

// stagedNamespace is a namespace of a batch that has no name in the catalog yet.
type stagedNamespace struct {
	SmallNamespace
	tenant tenancy.TenantID
	at     namespaces.Route
	// revision is the revision at which it continues.
	revision uint64
	// continues is true if it keeps the storage usage of the original.
	continues bool
}

func (c *Restorer) restoreBatch(ctx context.Context, batch []SmallTenant) error {
	if len(batch) == 0 {
		return nil
	}
	restores := make([]TenantRestore, len(batch))
	for i, t := range batch {
		restores[i] = t.TenantRestore
	}
	numbers, err := c.claimableNumbers(ctx, restores)
	if err != nil {
		return err
	}
	var staged []*stagedNamespace
	for i, t := range batch {
		batch[i].number = numbers[i]
		for _, ns := range t.Namespaces {
			staged = append(staged, &stagedNamespace{SmallNamespace: ns, tenant: t.ID, continues: numbers[i] != 0})
		}
	}
	var reserved uint64
	if err := store.RetryConflicts(ctx, func() (err error) {
		reserved, err = c.reserveStaged(ctx, staged)
		return err
	}); err != nil {
		return err
	}
	var loading errgroup.Group // bounded by the size of a transaction
	for _, ns := range staged {
		loading.Go(func() error { return c.loadStaged(ctx, ns) })
	}
	if err := loading.Wait(); err != nil {
		return err
	}
	err = store.RetryConflicts(ctx, func() error {
		err := c.publish(ctx, batch, staged, reserved)
		if errors.Is(err, store.ErrConflict) {
			return cmp.Or(c.checkPublishable(ctx, batch, staged, reserved), err)
		}
		return err
	})
	if errors.Is(err, errBatchObsolete) {
		return store.ErrConflict // the client's retry starts a new batch, without the names that were taken
	}
	return err
}

// errBatchObsolete is a conflict that publishing the same batch again cannot resolve.
var errBatchObsolete = errors.New("the batch can no longer be published")

// checkPublishable returns errBatchObsolete if a name was taken, or if the cleanup of a namespace has started.
func (c *Restorer) checkPublishable(ctx context.Context, batch []SmallTenant, staged []*stagedNamespace, reserved uint64) error {
	var keys []string
	for _, ns := range staged {
		keys = append(keys, store.PurgeKey(ns.at.Namespace))
	}
	for _, t := range batch {
		keys = append(append(keys, store.TenantKey(t.ID)), t.uniqueKeys()...)
	}
	records, err := store.ReadEach[emptypb.Empty](ctx, c.store, keys, func(key string) string { return key })
	if err != nil {
		return err
	}
	for i, r := range records {
		if i < len(staged) && r.Revision != reserved || i >= len(staged) && r.Exists() {
			return errBatchObsolete
		}
	}
	return nil
}

// reserveStaged assigns numbers and shards, and returns the revision of the purge records. These name no tenant,
// because none exists yet.
func (c *Restorer) reserveStaged(ctx context.Context, staged []*stagedNamespace) (revision uint64, err error) {
	c.allocator.Mu.Lock()
	defer c.allocator.Mu.Unlock()
	placer, err := c.allocator.NewPlacer(ctx)
	if err != nil {
		return 0, err
	}
	var t store.Txn
	for _, ns := range staged {
		r, err := placer.Allocate(c.clock.Now())
		if err != nil {
			return 0, err
		}
		purge := &internalv1.PurgeRecord{ShardId: r.GetShardId(), Epoch: store.FirstEpoch + 1, RestoreUntilMs: idleDeadline(c.clock.Now())}
		ns.at = restoredAt(tenancy.NamespaceID(r.GetId()), purge)
		t.Put(store.PurgeKey(ns.at.Namespace), purge)
	}
	t.Replace(store.ClusterKey, placer.Cluster.Revision, placer.Cluster.Message) // publish updates the shards' counts
	err = c.store.Commit(ctx, &t)
	return t.Revision, err
}

// loadStaged writes a namespace to its shard. It also settles the namespace, which therefore needs no move record.
func (c *Restorer) loadStaged(ctx context.Context, ns *stagedNamespace) error {
	rested := machine.Rested(time.UnixMilli(int64(ns.Backup.GetTimeMs())), c.clock.Now())
	rows, err := restoredRows(slices.Clone(ns.Rows), rested, ns.continues)
	if err != nil {
		return fmt.Errorf("restore %s/%s: %w", ns.tenant, ns.Name, err)
	}
	state, err := c.restoredState(ns.at.Namespace, ns.Backup, ns.Backup, rested)
	if err != nil {
		return err
	}
	arrive, err := arrivalOf(1, state, ns.Backup, ns.continues)
	if err != nil {
		return err
	}
	ns.revision = state.GetRestoredRevision()
	for _, step := range []*internalv1.MoveNamespace{
		{Step: internalv1.MoveStep_MOVE_STEP_RECEIVE, To: restorePosition(1), Rows: rows},
		arrive,
	} {
		response, err := c.client.TakeMoveStep(ctx, ns.at, step)
		if err != nil {
			return err
		}
		if step.GetState() != nil && !response.GetArrived() {
			return errRestoreOver
		}
	}
	if err := c.invalidate(ctx, ns.at, false); err != nil {
		return err
	}
	settled, err := c.client.TakeSteps(ctx, ns.at, namespaces.CancelRowsMax, rules.BackupIdle, internalv1.MoveStep_MOVE_STEP_SETTLE)
	if err == nil && !settled {
		return errRestoreOver
	}
	return err
}

// publish creates the tenants of a batch. It returns ErrConflict if a name was taken in the meantime, or if the
// cleanup of a namespace has started.
func (c *Restorer) publish(ctx context.Context, batch []SmallTenant, staged []*stagedNamespace, reserved uint64) error {
	c.allocator.Mu.Lock()
	defer c.allocator.Mu.Unlock()
	placer, err := c.allocator.NewPlacer(ctx)
	if err != nil {
		return err
	}
	var t store.Txn
	owners := make(map[tenancy.TenantID]tenancy.TenantRef, len(batch))
	for _, tenant := range batch {
		owners[tenant.ID] = c.putSmallTenant(ctx, &t, placer, tenant)
	}
	for _, ns := range staged {
		if !placer.Count(ns.at.Shard) {
			return errBatchObsolete
		}
		how := restoredNaming(ns.Backup, ns.revision)
		t.RemoveAt(store.PurgeKey(ns.at.Namespace), reserved)
		t.Put(store.NamespaceKey(ns.tenant, ns.Name), &internalv1.NamespaceRecord{
			Id: uint64(ns.at.Namespace), ShardId: uint64(ns.at.Shard), Epoch: ns.at.Epoch, CreateTimeMs: c.clock.NowMS(),
			Restored: true, RestoredRevision: how.highest, DeletionProtection: how.protected, Original: how.original,
		})
		c.audit.Add(ctx, &t, owners[ns.tenant], ns.Name, how.audit)
	}
	placer.Finish(&t)
	return c.store.Commit(ctx, &t)
}

// putSmallTenant adds the creation of a restored tenant to t, except for its namespaces.
func (c *Restorer) putSmallTenant(ctx context.Context, t *store.Txn, placer *cluster.Placer, tenant SmallTenant) tenancy.TenantRef {
	r := &internalv1.TenantRecord{
		CreateTimeMs: c.clock.NowMS(), Namespaces: uint64(len(tenant.Namespaces)), ApiKeys: uint64(len(tenant.Keys)),
		EtcdUser: tenant.Backup.GetRecord().GetEtcdUser(),
	}
	for _, ns := range tenant.Namespaces {
		if ns.Backup.GetDeletionProtection() {
			r.ProtectedNamespaces++
		}
	}
	tenant.begin(r, 0)
	if tenant.number != 0 {
		tenant.claim(t, r, tenant.number)
	} else {
		placer.Number(r)
	}
	tenant.finish(r)
	t.Replace(store.TenantKey(tenant.ID), 0, r)
	if issuers := tenant.Backup.GetIssuers(); len(issuers.GetIssuers()) > 0 || issuers.GetSso() != nil {
		t.Put(store.IssuersKey(tenant.ID), issuers)
	}
	putRestoredKeys(t, tenant.ID, tenant.Keys)
	for _, key := range etcdusers.KeysOf(r.GetEtcdUser()) {
		t.Expect(key, 0)
	}
	etcdusers.UpdateIndex(t, tenant.ID, nil, r.GetEtcdUser())
	of := rules.RefOf(tenant.ID, r)
	c.audit.Add(ctx, t, of, string(tenant.ID), fmt.Sprintf("restored from %s, with %d API keys", tenant.source(), r.GetApiKeys()))
	return of
}
