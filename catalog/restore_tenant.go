package catalog

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// keysOfChangeMax is how many API keys one transaction restores: each takes two of its operations.
const keysOfChangeMax = 400

// errTenantRestoreOver says that a tenant is not being restored, or from another backup.
var errTenantRestoreOver = stateError("the tenant is not being restored from this backup: it has since been resumed, deleted or restored",
	"check it with `flotilla tenant get`, and restore it again if necessary")

// errTenantDeleting refuses to restore a tenant whose data is to be removed.
func errTenantDeleting(id tenancy.TenantID) error {
	return stateError(fmt.Sprintf("the tenant %s already exists and is being deleted", id),
		"recover it with `flotilla tenant resume`, restore it under another name, or wait until it is removed")
}

// errTenantIncomplete refuses to back a tenant up whose namespaces may be missing.
func errTenantIncomplete(id tenancy.TenantID) error {
	return stateError(fmt.Sprintf("the tenant %s is being restored, and may lack namespaces", id),
		"run the restore again until it completes, or activate the incomplete tenant with `flotilla tenant resume`")
}

// errKeyTaken refuses to let an API key work again whose id somebody else has.
func errKeyTaken(id, tenant string) error {
	return &refusal.Error{
		Reason: flotillav1.Reason_REASON_ALREADY_EXISTS, Code: codes.AlreadyExists,
		What:   fmt.Sprintf("the API key %s of the backup already exists and belongs to the tenant %s", id, tenant),
		Advice: "restore with a new key in place of the old ones (`--api-keys new`)",
	}
}

// restoring reports whether namespaces of a tenant may be missing that it had.
func restoring(r *internalv1.TenantRecord) bool {
	return r.GetRestore() != nil && !r.GetRestore().GetDone()
}

// TenantRestore is a tenant to make from a backup.
type TenantRestore struct {
	// ID is its name.
	ID tenancy.TenantID
	// Backup is as ExportTenant has returned it.
	Backup *internalv1.TenantBackupState
	// Digest tells the backup from others. It stays the same over versions of the program.
	Digest []byte
	// Keys are the API keys that it gets: those of the backup, or others.
	Keys []*internalv1.APIKeyBackup
}

// TenantFound is what there is of a tenant that is to be restored.
type TenantFound struct {
	// Replaces says that there was one of its name, without anything in its namespaces.
	Replaces bool
	// Namespaces are those that were restored since this restore began.
	Namespaces []string
	// Done says that it was restored from this backup before, and let in.
	Done bool
	// Other is the digest of another backup that the tenant is being restored from. It is only told to who looks.
	Other []byte
}

// BeginTenantRestore makes a tenant as it was, but for its namespaces and API keys, or finds out how far that has come. With
// dryRun it changes nothing. A tenant that has something in its namespaces is refused, unless it has that from this backup.
func (c *restoreCatalog) BeginTenantRestore(ctx context.Context, t TenantRestore, dryRun bool) (found TenantFound, err error) {
	if err := tenancy.ValidateTenant(t.ID); err != nil {
		return found, err
	}
	if _, err := tenantOf(t.ID, t.Backup.GetRecord()); err != nil {
		return found, err
	}
	err = retryConflicts(ctx, func() error {
		found = TenantFound{}
		if err := c.RequireLevel(ctx, t.Backup.GetLevel()); err != nil {
			return err
		}
		present, err := c.readTenant(ctx, t.ID)
		if err != nil {
			return err
		}
		ours := bytes.Equal(present.message.GetRestore().GetBackup(), t.Digest)
		switch {
		case present.message.GetState() == TenantDeleting:
			return errTenantDeleting(t.ID)
		case ours && present.message.GetRestore().GetDone():
			found.Done = true
			return nil
		}
		if _, err := c.missingAPIKeys(ctx, t); err != nil {
			return err
		}
		if err := c.etcd.checkEtcdNames(ctx, new(change), t); err != nil {
			return err
		}
		if ours {
			found.Namespaces, err = c.restoredNamespaces(ctx, t.ID, present.message.GetRestore())
			return err
		}
		if found.Replaces = present.exists(); found.Replaces {
			err := c.namespaces.checkUnused(ctx, t.ID)
			if dryRun && restoring(present.message) {
				found.Other, found.Replaces = present.message.GetRestore().GetBackup(), err == nil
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

func (c *restoreCatalog) beginTenantRestore(ctx context.Context, t TenantRestore, present record[*internalv1.TenantRecord]) error {
	c.allocator.mu.Lock()
	defer c.allocator.mu.Unlock()
	placer, err := c.allocator.newPlacer(ctx)
	if err != nil {
		return err
	}
	is, was := present.message, t.Backup.GetRecord()
	if !present.exists() {
		is.CreateTimeMs = c.nowMS()
		placer.number(is)
	}
	is.Plan, is.Limits, is.Weight, is.Description, is.Origins = was.GetPlan(), was.GetLimits(), was.GetWeight(), was.GetDescription(), was.GetOrigins()
	is.State = TenantSuspended
	is.Restore = &internalv1.TenantRestore{
		Backup: t.Digest, FirstNamespaceId: placer.cluster.message.GetNextNamespaceId(), Suspended: was.GetState() == TenantSuspended,
	}
	var change change
	change.replace(tenantKey(t.ID), present.revision, is)
	change.put(issuersKey(t.ID), t.Backup.GetIssuers())
	placer.finish(&change)
	made := time.UnixMilli(int64(t.Backup.GetTimeMs())).UTC().Format(time.RFC3339)
	return c.commitAudited(ctx, &change, refOf(t.ID, is), string(t.ID), fmt.Sprintf("being restored from a backup of %s of %s", t.Backup.GetTenant(), made))
}

// restoredNamespaces lists the namespaces of a tenant that were restored since its own restore began.
func (c *restoreCatalog) restoredNamespaces(ctx context.Context, id tenancy.TenantID, since *internalv1.TenantRestore) (names []string, err error) {
	_, err = listAs(ctx, c.store, span{prefix: namespacePrefix(id)}, func(name string, r record[*internalv1.NamespaceRecord]) error {
		if r.message.GetRestored() && r.message.GetId() >= since.GetFirstNamespaceId() {
			names = append(names, name)
		}
		return nil
	})
	return names, err
}

// missingAPIKeys are the keys that the tenant is to get and does not have. It returns an error if somebody else has one.
func (c *restoreCatalog) missingAPIKeys(ctx context.Context, t TenantRestore) (missing []*internalv1.APIKeyBackup, err error) {
	for _, key := range t.Keys {
		present, err := c.readAPIKey(ctx, key.GetId())
		if err != nil {
			return nil, err
		}
		is := present.message
		switch {
		case !present.exists():
			missing = append(missing, key)
		case is.GetTenant() != string(t.ID) || !bytes.Equal(is.GetSecretHash(), key.GetRecord().GetSecretHash()):
			return nil, errKeyTaken(key.GetId(), is.GetTenant())
		}
	}
	return missing, nil
}

// EndTenantRestore lets a tenant in whose namespaces are there, with its API keys. It may be called again.
func (c *restoreCatalog) EndTenantRestore(ctx context.Context, t TenantRestore) (err error) {
	for more := true; more && err == nil; {
		err = retryConflicts(ctx, func() error {
			more, err = c.endTenantRestore(ctx, t)
			return err
		})
	}
	return err
}

// endTenantRestore brings some of the API keys, and lets the tenant in with the last ones.
func (c *restoreCatalog) endTenantRestore(ctx context.Context, t TenantRestore) (more bool, err error) {
	owner, err := c.readTenant(ctx, t.ID)
	if err != nil {
		return false, err
	}
	missing, err := c.missingAPIKeys(ctx, t)
	if err != nil {
		return false, err
	}
	is := owner.message
	switch {
	case is.GetState() == TenantDeleting, !bytes.Equal(is.GetRestore().GetBackup(), t.Digest), is.GetRestore().GetDone() && len(missing) > 0:
		return false, errTenantRestoreOver
	case is.GetRestore().GetDone():
		return false, nil
	}
	ids, err := c.credentials.apiKeyIDs(ctx, t.ID)
	if err != nil {
		return false, err
	}
	if len(ids)+len(missing) > apiKeysMax {
		return false, &tenancy.QuotaError{Limit: "API keys", Value: apiKeysMax}
	}
	var change change
	if more = len(missing) > keysOfChangeMax; more {
		missing = missing[:keysOfChangeMax]
	}
	for _, key := range missing {
		r := proto.CloneOf(key.GetRecord())
		r.Tenant = string(t.ID)
		change.replace(apiKeyKey(key.GetId()), 0, r)
		change.put(tenantAPIKeyKey(t.ID, key.GetId()), nil)
	}
	is.ApiKeys = uint64(len(ids) + len(missing))
	if !more {
		if err := c.etcd.restoreEtcdUser(ctx, &change, t, is); err != nil {
			return false, err
		}
		is.Restore.Done = true
		if !is.GetRestore().GetSuspended() {
			is.State = TenantActive
		}
		c.audit(ctx, &change, refOf(t.ID, is), string(t.ID), fmt.Sprintf("restored, with %d API keys", is.GetApiKeys()))
	}
	change.replace(tenantKey(t.ID), owner.revision, is)
	return more, c.commit(ctx, &change)
}
