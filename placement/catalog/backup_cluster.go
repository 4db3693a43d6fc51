package catalog

import (
	"context"
	"slices"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/secrets"
)

// MasterKeys says which kinds of master key exist.
type MasterKeys struct {
	// Pair is the key from which AWS secret access keys are derived.
	Pair bool
	// Secrets is the key that encrypts the secrets of push targets and single sign-on.
	Secrets bool
}

// levelBackupRecords is the feature level from which the catalog records backup locations, what the last backup lacks, and the
// tenants that were restored before their cluster.
const levelBackupRecords = 13

// ExportCluster reads the state that BeginClusterRestore needs, and reports which master keys the cluster has. With unwrapped, the
// state contains these keys in plaintext, and the caller must keep it encrypted. Otherwise, it contains them only if a root key wraps
// them. The audit log records both cases.
func (c *backupCatalog) ExportCluster(ctx context.Context, unwrapped bool) (*internalv1.ClusterBackupState, MasterKeys, error) {
	cluster, err := c.readCluster(ctx)
	if err != nil {
		return nil, MasterKeys{}, err
	}
	pair, encrypting, err := c.readMasterKeys(ctx)
	if err != nil {
		return nil, MasterKeys{}, err
	}
	has := MasterKeys{Pair: pair.Exists(), Secrets: encrypting.Exists()}
	state := &internalv1.ClusterBackupState{
		ClusterId: cluster.GetClusterId(), Level: cluster.GetLevel(), TimeMs: c.nowMS(), LastTenantNumber: cluster.GetLastTenantNumber(),
	}
	if cluster.GetHasRevocations() {
		state.Revocations = &internalv1.RevocationsRecord{}
		if _, err := store.Read(ctx, c.store, store.RevocationsKey, state.GetRevocations()); err != nil {
			return nil, has, err
		}
	}
	if has != (MasterKeys{}) {
		if err := c.addMasterKeys(ctx, state, unwrapped); err != nil {
			return nil, has, err
		}
	}
	lacks := has
	if unwrapped || len(state.GetWrappedPairKeys())+len(state.GetWrappedSecretsKeys()) > 0 {
		lacks = MasterKeys{}
	}
	return state, has, c.noteLackingKeys(ctx, lacks)
}

func (c *backupCatalog) addMasterKeys(ctx context.Context, state *internalv1.ClusterBackupState, unwrapped bool) error {
	ring, err := c.readWrappedKeyring(ctx)
	if err != nil {
		return err
	}
	if unwrapped { // so that a restore does not need the root key
		if err := ring.unwrap(c.rootKeys); err != nil {
			return err
		}
		state.PairKeys, state.SecretsKeys = exportKeys(ring.keys[kindAWS]), exportKeys(ring.keys[kindSecrets])
		return c.Note(ctx, tenancy.TenantRef{}, "cluster", "master keys backed up")
	}
	// The keys themselves are checked, because the cluster's record was read separately.
	if slices.ContainsFunc(slices.Concat(ring.keys[kindAWS], ring.keys[kindSecrets]), func(k *masterKey) bool { return secrets.WrappedWith(k.key) == "" }) {
		return nil
	}
	state.WrappedPairKeys, state.WrappedSecretsKeys = exportKeys(ring.keys[kindAWS]), exportKeys(ring.keys[kindSecrets])
	return c.Note(ctx, tenancy.TenantRef{}, "cluster", "master keys backed up, encrypted with the root key "+RootKeyOf(state))
}

// RootKeyOf returns the ID of the root key that wraps the master keys of a backup, or "" if it has no wrapped keys.
func RootKeyOf(state *internalv1.ClusterBackupState) string {
	if keys := slices.Concat(state.GetWrappedPairKeys(), state.GetWrappedSecretsKeys()); len(keys) > 0 {
		return secrets.WrappedWith(keys[0].GetKey())
	}
	return ""
}

// noteLackingKeys records which master keys a backup lacks. The status reports them, whether or not the backup is automatic.
func (c *backupCatalog) noteLackingKeys(ctx context.Context, lacks MasterKeys) error {
	return store.RetryConflicts(ctx, func() error {
		cluster, err := c.store.ReadCluster(ctx)
		is := cluster.Message
		if err != nil || is.GetLevel() < levelBackupRecords || lacks == (MasterKeys{Pair: is.GetBackupLacksPairKey(), Secrets: is.GetBackupLacksSecretsKey()}) {
			return err
		}
		is.BackupLacksPairKey, is.BackupLacksSecretsKey = lacks.Pair, lacks.Secrets
		return c.store.CommitOne(ctx, store.ClusterKey, cluster.Revision, is)
	})
}
