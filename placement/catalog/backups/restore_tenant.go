package backups

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/purge"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// keysOfChangeMax limits the API keys that one transaction restores. Each key uses two operations.
const keysOfChangeMax = 400

// wakeRestoredTime limits how long the end of a restore waits for its namespaces to wake.
const wakeRestoredTime = 5 * time.Second

var errTenantRestoreOver = rules.StateError("the tenant is not being restored from this backup: it has since been resumed, deleted or restored",
	"check it with `flotilla tenant get`, and restore it again if necessary")

func errTenantDeleting(id tenancy.TenantID) error {
	return rules.StateError(fmt.Sprintf("the tenant %s already exists and is being deleted", id),
		"recover it with `flotilla tenant resume`, restore it under another name, or wait until it is removed")
}

func errTenantIncomplete(id tenancy.TenantID) error {
	return rules.StateError(fmt.Sprintf("the tenant %s is being restored, and may lack namespaces", id),
		"run the restore again until it completes, or activate the incomplete tenant with `flotilla tenant resume`")
}

func errKeyTaken(id, tenant string) error {
	return &refusal.Error{
		Reason: flotillav1.Reason_REASON_ALREADY_EXISTS, Code: codes.AlreadyExists,
		Message: fmt.Sprintf("the API key %s of the backup already exists and belongs to the tenant %s", id, tenant),
		Advice:  "restore with a new key in place of the old ones (`--api-keys new`)",
	}
}

// TenantRestore describes the restore of a tenant.
type TenantRestore struct {
	// ID is the name of the restored tenant.
	ID tenancy.TenantID
	// Backup is the result of ExportTenant.
	Backup *internalv1.TenantBackupState
	// Digest identifies the backup. It is stable across Flotilla versions.
	Digest []byte
	// Keys are the API keys to install, either from the backup or new.
	Keys []*internalv1.APIKeyBackup
}

// TenantFound describes the current state of a restore's target.
type TenantFound struct {
	// Replaces is true if the tenant already existed, with only empty namespaces.
	Replaces bool
	// Namespaces lists the namespaces restored so far.
	Namespaces []string
	// Done is true if a restore from this backup has already completed.
	Done bool
	// Other is the digest of another backup that the tenant is being restored from. Only a dry run sets it.
	Other []byte
}

// BeginTenantRestore restores a tenant without its namespaces and API keys, or reports the progress of an earlier
// attempt. It rejects a tenant with data that did not come from this backup. With dryRun it changes nothing.
func (c *Restorer) BeginTenantRestore(ctx context.Context, t TenantRestore, dryRun bool) (found TenantFound, err error) {
	if err := tenancy.ValidateTenant(t.ID); err != nil {
		return found, err
	}
	if _, err := tenants.TenantOf(t.ID, t.Backup.GetRecord()); err != nil {
		return found, err
	}
	err = store.RetryConflicts(ctx, func() error {
		found = TenantFound{}
		if err := c.store.RequireLevel(ctx, t.Backup.GetLevel()); err != nil {
			return err
		}
		present, err := c.store.ReadTenant(ctx, t.ID)
		if err != nil {
			return err
		}
		ours := bytes.Equal(present.Message.GetRestore().GetBackup(), t.Digest)
		switch {
		case present.Message.GetState() == tenants.Deleting:
			return errTenantDeleting(t.ID)
		case ours && present.Message.GetRestore().GetDone():
			found.Done = true
			return nil
		}
		if _, err := c.missingAPIKeys(ctx, t); err != nil {
			return err
		}
		if err := c.etcd.CheckEtcdNames(ctx, new(store.Txn), t.ID, t.Backup.GetRecord().GetEtcdUser()); err != nil {
			return err
		}
		if ours {
			found.Namespaces, _, err = c.restoredNamespaces(ctx, t.ID, present.Message.GetRestore())
			return err
		}
		if found.Replaces = present.Exists(); found.Replaces {
			err := cmp.Or(c.namespaces.CheckUnused(ctx, t.ID), rules.CheckTenantUnprotected(t.ID, present.Message))
			if dryRun && rules.Restoring(present.Message) {
				found.Other, found.Replaces = present.Message.GetRestore().GetBackup(), err == nil
				return nil
			}
			if err != nil {
				return err
			}
		}
		if dryRun {
			return nil
		}
		return c.beginTenantRestore(ctx, t, present)
	})
	return found, err
}

func (c *Restorer) beginTenantRestore(ctx context.Context, t TenantRestore, present store.Record[*internalv1.TenantRecord]) error {
	c.allocator.Mu.Lock()
	defer c.allocator.Mu.Unlock()
	placer, err := c.allocator.NewPlacer(ctx)
	if err != nil {
		return err
	}
	reserved, err := c.claimableNumbers(ctx, []TenantRestore{t})
	if err != nil {
		return err
	}
	var change store.Txn
	is, number := present.Message, reserved[0]
	if !present.Exists() {
		is.CreateTimeMs = c.clock.NowMS()
	} else if replaced := rules.RefOf(t.ID, is); number != 0 && number != replaced.Number { // its own usage stays under its old number
		change.Remove(store.TenantNumberKey(replaced.Number))
		purge.KeepRemoved(&change, replaced, is, c.clock.NowMS())
	}
	t.begin(is, placer.Cluster.Message.GetNextNamespaceId())
	if number != 0 {
		t.claim(&change, is, number)
	} else if !present.Exists() {
		placer.Number(is)
	}
	change.Replace(store.TenantKey(t.ID), present.Revision, is)
	change.Put(store.IssuersKey(t.ID), t.Backup.GetIssuers())
	placer.Finish(&change)
	return c.audit.Commit(ctx, &change, rules.RefOf(t.ID, is), string(t.ID), "being restored from "+t.source())
}

// begin copies the backup's settings to a tenant's record, and marks the tenant as being restored.
func (t *TenantRestore) begin(is *internalv1.TenantRecord, firstNamespace uint64) {
	was := t.Backup.GetRecord()
	is.Plan, is.Limits, is.Weight, is.Description, is.Origins = was.GetPlan(), was.GetLimits(), was.GetWeight(), was.GetDescription(), was.GetOrigins()
	if len(is.GetAllowList()) == 0 { // an existing tenant keeps its API keys, so it also keeps their restriction
		is.AllowList = was.GetAllowList()
	}
	is.State = tenants.Suspended
	is.Restore = &internalv1.TenantRestore{Backup: t.Digest, FirstNamespaceId: firstNamespace, Suspended: was.GetState() == tenants.Suspended}
}

// source describes the backup for the audit log. See also backupSource.
func (t *TenantRestore) source() string {
	made := time.UnixMilli(int64(t.Backup.GetTimeMs())).UTC().Format(time.RFC3339)
	return fmt.Sprintf("a backup of %s of %s", t.Backup.GetTenant(), made)
}

// restoredNamespaces lists the namespaces of a tenant that were restored since its own restore began, and those of them that sleep.
func (c *Restorer) restoredNamespaces(ctx context.Context, id tenancy.TenantID, since *internalv1.TenantRestore) (names, asleep []string, err error) {
	_, err = store.ListAs(ctx, c.store, store.Span{Prefix: store.NamespacePrefix(id)}, func(name string, r store.Record[*internalv1.NamespaceRecord]) error {
		if r.Message.GetRestored() && r.Message.GetId() >= since.GetFirstNamespaceId() {
			if names = append(names, name); r.Message.GetAsleep() {
				asleep = append(asleep, name)
			}
		}
		return nil
	})
	return names, asleep, err
}

// wakeRestored restarts the leases that were kept while a tenant's clients could not authenticate, so that those without a holder
// expire. If it fails, the first request to each namespace does the same.
func (c *Restorer) wakeRestored(ctx context.Context, id tenancy.TenantID) error {
	owner, err := c.store.RequireTenant(ctx, id)
	if err != nil {
		return err
	}
	_, asleep, err := c.restoredNamespaces(ctx, id, owner.Message.GetRestore())
	var waking errgroup.Group
	waking.SetLimit(namespaces.WakesOfTenant)
	for i := 0; i < len(asleep) && ctx.Err() == nil; i++ {
		waking.Go(func() error {
			_, err := c.namespaces.WakeNow(ctx, id, asleep[i])
			return err
		})
	}
	return errors.Join(err, waking.Wait(), ctx.Err())
}

// missingAPIKeys returns the keys that are not installed yet. It fails if a key's ID is in use by a different key.
func (c *Restorer) missingAPIKeys(ctx context.Context, t TenantRestore) (missing []*internalv1.APIKeyBackup, err error) {
	for _, key := range t.Keys {
		present, err := c.store.ReadAPIKey(ctx, key.GetId())
		if err != nil {
			return nil, err
		}
		is := present.Message
		switch {
		case !present.Exists():
			missing = append(missing, key)
		case is.GetTenant() != string(t.ID) || !bytes.Equal(is.GetSecretHash(), key.GetRecord().GetSecretHash()):
			return nil, errKeyTaken(key.GetId(), is.GetTenant())
		}
	}
	return missing, nil
}

// EndTenantRestore installs the API keys and activates a tenant whose namespaces are restored. It is idempotent.
func (c *Restorer) EndTenantRestore(ctx context.Context, t TenantRestore) (err error) {
	for more := true; more && err == nil; {
		err = store.RetryConflicts(ctx, func() error {
			more, err = c.endTenantRestore(ctx, t)
			return err
		})
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, wakeRestoredTime)
	defer cancel()
	if err := c.wakeRestored(ctx, t.ID); err != nil {
		c.log.Warn("some restored namespaces stay asleep until their first request", "tenant", t.ID, "err", err)
	}
	return nil
}

// endTenantRestore installs a batch of API keys, and activates the tenant with the last batch.
func (c *Restorer) endTenantRestore(ctx context.Context, t TenantRestore) (more bool, err error) {
	owner, err := c.store.ReadTenant(ctx, t.ID)
	if err != nil {
		return false, err
	}
	missing, err := c.missingAPIKeys(ctx, t)
	if err != nil {
		return false, err
	}
	is := owner.Message
	switch {
	case is.GetState() == tenants.Deleting, !bytes.Equal(is.GetRestore().GetBackup(), t.Digest), is.GetRestore().GetDone() && len(missing) > 0:
		return false, errTenantRestoreOver
	case is.GetRestore().GetDone():
		return false, nil
	}
	ids, err := c.credentials.APIKeyIDs(ctx, t.ID)
	if err != nil {
		return false, err
	}
	if len(ids)+len(missing) > tenants.APIKeysMax {
		return false, &tenancy.QuotaError{Limit: "API keys", Value: tenants.APIKeysMax}
	}
	var change store.Txn
	if more = len(missing) > keysOfChangeMax; more {
		missing = missing[:keysOfChangeMax]
	}
	putRestoredKeys(&change, t.ID, missing)
	is.ApiKeys = uint64(len(ids) + len(missing))
	if !more {
		if err := c.etcd.RestoreEtcdUser(ctx, &change, t.ID, t.Backup.GetRecord(), is); err != nil {
			return false, err
		}
		t.finish(is)
		c.audit.Add(ctx, &change, rules.RefOf(t.ID, is), string(t.ID), fmt.Sprintf("restored, with %d API keys", is.GetApiKeys()))
	}
	change.Replace(store.TenantKey(t.ID), owner.Revision, is)
	return more, c.store.Commit(ctx, &change)
}

// putRestoredKeys adds API keys to t, on the condition that their IDs are free.
func putRestoredKeys(t *store.Txn, tenant tenancy.TenantID, keys []*internalv1.APIKeyBackup) {
	for _, key := range keys {
		r := &internalv1.APIKeyRecord{}
		proto.Merge(r, key.GetRecord())
		r.Tenant = string(tenant)
		t.Replace(store.APIKeyKey(key.GetId()), 0, r)
		t.Put(store.TenantAPIKeyKey(tenant, key.GetId()), nil)
	}
}

// finish marks a tenant as restored, and activates it unless it was suspended. Deletion protection starts only now,
// because it would prevent repeating an interrupted restore or move with a newer export.
func (t *TenantRestore) finish(r *internalv1.TenantRecord) {
	r.Restore.Done = true
	r.DeletionProtection = r.GetDeletionProtection() || t.Backup.GetRecord().GetDeletionProtection()
	if !r.GetRestore().GetSuspended() {
		r.State = tenants.Active
	}
}
