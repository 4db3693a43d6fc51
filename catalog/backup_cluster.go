package catalog

import (
	"context"

	"github.com/flotillakv/flotilla/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// MasterKeys says which kinds of master key exist.
type MasterKeys struct {
	// Pair is the key from which AWS secret access keys are derived.
	Pair bool
	// Secrets is the key that encrypts the secrets of push targets and single sign-on.
	Secrets bool
}

// ExportCluster reads the state that BeginClusterRestore needs, and reports which master keys the cluster has. The state
// contains these keys only with secrets, which is recorded in the audit log. The caller must then keep it encrypted.
func (c *backupCatalog) ExportCluster(ctx context.Context, secrets bool) (*internalv1.ClusterBackupState, MasterKeys, error) {
	cluster, err := c.clusterAtLevel(ctx, machine.LevelClusterRestores)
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
	if !secrets || has == (MasterKeys{}) {
		return state, has, nil
	}
	ring, err := c.readKeyring(ctx) // unwrapped, so that a restore does not need the root key
	if err != nil {
		return nil, has, err
	}
	if err := c.Note(ctx, tenancy.TenantRef{}, "cluster", "master keys backed up"); err != nil {
		return nil, has, err
	}
	state.PairKeys, state.SecretsKeys = exportKeys(ring.keys[kindAWS]), exportKeys(ring.keys[kindSecrets])
	return state, has, nil
}
