package backups

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/masterkeys"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
	"github.com/flotillakv/flotilla/tenancy/secrets"
)

// Another cluster's backup is restored in three steps:
//
//  1. BeginClusterRestore adds that cluster's master keys to this one's, and reserves numbers for its tenants. No secret is
//     encrypted again, and the secrets that this cluster already has keep working.
//  2. The tenants are restored, and take their reserved numbers (restore_numbers.go). Tenants that were restored before step 1
//     keep the numbers that they have (restore_early.go).
//  3. WriteRecords adds the audit log, usage and sessions (restore_records.go). Clients are already served by then.

// ClusterRestore describes the restore of a cluster backup.
type ClusterRestore struct {
	// Backup is the result of ExportCluster.
	Backup *internalv1.ClusterBackupState
	// Digest identifies the backup. If it is empty, Backup needs only a cluster ID, and nothing is changed.
	Digest []byte

	lacksRootKey bool
}

// ClusterFound describes what a cluster has of another cluster's backup.
type ClusterFound struct {
	// Begun is true if a restore of any backup of that cluster has begun.
	Begun bool
	// Offset is the position at which WriteRecords continues.
	Offset uint64
	// Done is true if no records are left to restore.
	Done bool
	// Keys says which of that cluster's master keys this cluster has.
	Keys masterkeys.Kinds
	// LacksRootKey is true if the backup's master keys are skipped, because this node does not have their root key.
	LacksRootKey bool
	// KeysPending is true if an earlier call skipped the master keys, and this one does not.
	KeysPending bool
}

// BeginClusterRestore prepares the cluster for the tenants and records of a backup, and returns its state before the call. It
// is idempotent. It changes nothing with dryRun, or for the cluster's own backup.
func (c *Restorer) BeginClusterRestore(ctx context.Context, r ClusterRestore, dryRun bool) (found ClusterFound, err error) {
	if r.Backup, r.lacksRootKey, err = c.keys.UnwrapBackup(r.Backup); err != nil {
		return found, err
	}
	if err := r.validate(); err != nil {
		return found, err
	}
	c.allocator.Mu.Lock()
	defer c.allocator.Mu.Unlock()
	err = store.RetryConflicts(ctx, func() error {
		found, err = c.beginClusterRestore(ctx, r, dryRun)
		return err
	})
	return found, err
}

func (r *ClusterRestore) validate() error {
	if err := checkClusterID(r.Backup.GetClusterId()); err != nil {
		return err
	}
	if r.Backup.GetLastTenantNumber() > restoredNumberMax {
		return mvcc.Invalid("state", "contains an invalid tenant number")
	}
	if !validKeys(r.Backup.GetPairKeys(), auth.PairKeyBytes) || !validKeys(r.Backup.GetSecretsKeys(), secrets.KeyBytes) {
		return mvcc.Invalid("state", "contains an invalid master key")
	}
	return nil
}

func validKeys(keys []*internalv1.InheritedKey, keyBytes int) bool {
	return len(keys) <= masterkeys.InheritedKeysMax+1 && !slices.ContainsFunc(keys, func(key *internalv1.InheritedKey) bool {
		return len(key.GetKey()) != keyBytes || checkClusterID(key.GetClusterId()) != nil
	})
}

// checkClusterID accepts the IDs that can be part of a key.
func checkClusterID(id string) error {
	if id == "" || len(id) > 64 || strings.Contains(id, "/") {
		return mvcc.Invalid("cluster_id", "must be the ID of the cluster that was backed up")
	}
	return nil
}

func (c *Restorer) beginClusterRestore(ctx context.Context, r ClusterRestore, dryRun bool) (found ClusterFound, err error) {
	id := r.Backup.GetClusterId()
	cluster, err := c.store.ReadCluster(ctx)
	if err != nil {
		return found, err
	}
	if id == cluster.Message.GetClusterId() {
		return ClusterFound{Begun: true, Done: true, Keys: masterkeys.Kinds{Pair: true, Secrets: true}}, nil
	}
	source, err := store.Read(ctx, c.store, store.SourceKey(id), &internalv1.SourceRecord{})
	if err != nil {
		return found, err
	}
	ring, err := c.keys.ReadKeyring(ctx)
	if err != nil {
		return found, err
	}
	found = ClusterFound{Begun: source.Exists(), LacksRootKey: r.lacksRootKey, Keys: ring.InheritedFrom(id)}
	resumes := source.Exists() && bytes.Equal(source.Message.GetBackup(), r.Digest)
	if resumes {
		found.Offset, found.Done = source.Message.GetOffset(), source.Message.GetDone()
		found.KeysPending = source.Message.GetKeysSkipped() && !r.lacksRootKey
	}
	if len(r.Digest) == 0 {
		return found, nil
	}
	if err := c.store.RequireLevel(ctx, r.Backup.GetLevel()); err != nil {
		return found, err
	}
	if !resumes { // it rewrites the cluster's record, so the change below succeeds in the next attempt
		if err := c.cluster.RestoreRevocations(ctx, r.Backup, dryRun); err != nil {
			return found, err
		}
	}

	var t store.Txn
	var details []string
	made := time.UnixMilli(int64(r.Backup.GetTimeMs())).UTC().Format(time.RFC3339)
	if !resumes {
		if err := reserveNumbers(source.Message, cluster.Message, r.Backup.GetLastTenantNumber()); err != nil {
			return found, err
		}
		t.Replace(store.SourceKey(id), source.Revision, &internalv1.SourceRecord{
			Numbers: source.Message.GetNumbers(), EarlyNumbers: source.Message.GetEarlyNumbers(), Backup: r.Digest, KeysSkipped: r.lacksRootKey,
		})
		t.Replace(store.ClusterKey, cluster.Revision, cluster.Message)
		details = append(details, fmt.Sprintf("restoring a backup of the cluster %s of %s", id, made))
	}
	if found.KeysPending {
		source.Message.KeysSkipped = false
		t.Replace(store.SourceKey(id), source.Revision, source.Message)
		details = append(details, fmt.Sprintf("restoring the master keys in a backup of the cluster %s of %s", id, made))
	}
	inherited, err := ring.Restore(r.Backup)
	if err != nil {
		return found, err
	}
	if details = append(details, inherited...); dryRun || len(details) == 0 {
		return found, nil
	}
	if err := c.keys.WriteKeyring(&t, ring); err != nil {
		return found, err
	}
	return found, c.audit.Commit(ctx, &t, tenancy.TenantRef{}, "cluster", details...)
}
