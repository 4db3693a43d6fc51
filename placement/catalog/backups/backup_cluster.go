package backups

import (
	"context"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/masterkeys"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// levelBackupRecords is the feature level from which the catalog records backup locations, what the last backup lacks, and the
// tenants that were restored before their cluster.
const levelBackupRecords = 13

// ExportCluster reads the state that BeginClusterRestore needs, and reports which master keys the cluster has. With unwrapped, the
// state contains these keys in plaintext, and the caller must keep it encrypted. Otherwise, it contains them only if a root key wraps
// them. The audit log records both cases.
func (c *Exporter) ExportCluster(ctx context.Context, unwrapped bool) (*internalv1.ClusterBackupState, masterkeys.Kinds, error) {
	cluster, err := c.store.Cluster(ctx)
	if err != nil {
		return nil, masterkeys.Kinds{}, err
	}
	has, err := c.keys.ExistingKeys(ctx)
	if err != nil {
		return nil, masterkeys.Kinds{}, err
	}
	state := &internalv1.ClusterBackupState{
		ClusterId: cluster.GetClusterId(), Level: cluster.GetLevel(), TimeMs: c.clock.NowMS(), LastTenantNumber: cluster.GetLastTenantNumber(),
	}
	if cluster.GetHasRevocations() {
		state.Revocations = &internalv1.RevocationsRecord{}
		if _, err := store.Read(ctx, c.store, store.RevocationsKey, state.GetRevocations()); err != nil {
			return nil, has, err
		}
	}
	if has != (masterkeys.Kinds{}) {
		if err := c.keys.AddToBackup(ctx, state, unwrapped); err != nil {
			return nil, has, err
		}
	}
	lacks := has
	if unwrapped || len(state.GetWrappedPairKeys())+len(state.GetWrappedSecretsKeys()) > 0 {
		lacks = masterkeys.Kinds{}
	}
	return state, has, c.noteLackingKeys(ctx, lacks)
}

// noteLackingKeys records which master keys a backup lacks. The status reports them, whether or not the backup is automatic.
func (c *Exporter) noteLackingKeys(ctx context.Context, lacks masterkeys.Kinds) error {
	return store.RetryConflicts(ctx, func() error {
		cluster, err := c.store.ReadCluster(ctx)
		is := cluster.Message
		if err != nil || is.GetLevel() < levelBackupRecords || lacks == (masterkeys.Kinds{Pair: is.GetBackupLacksPairKey(), Secrets: is.GetBackupLacksSecretsKey()}) {
			return err
		}
		is.BackupLacksPairKey, is.BackupLacksSecretsKey = lacks.Pair, lacks.Secrets
		return c.store.CommitOne(ctx, store.ClusterKey, cluster.Revision, is)
	})
}
