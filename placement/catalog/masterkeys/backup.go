package masterkeys

import (
	"bytes"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/secrets"
)

// Kinds says which kinds of master key exist.
type Kinds struct {
	// Pair is the key from which AWS secret access keys are derived.
	Pair bool
	// Secrets is the key that encrypts the secrets of push targets and single sign-on.
	Secrets bool
}

// InheritedKeysMax limits the inherited master keys of each kind, because a wrong secret is tried with all of them.
const InheritedKeysMax = 32

// ExistingKeys reports which kinds of master keys the cluster has.
func (c *Manager) ExistingKeys(ctx context.Context) (Kinds, error) {
	pair, encrypting, err := c.readMasterKeys(ctx)
	return Kinds{Pair: pair.Exists(), Secrets: encrypting.Exists()}, err
}

// AddToBackup adds the master keys to a cluster's backup: in plaintext if unwrapped is set, and otherwise only if a root key wraps them.
func (c *Manager) AddToBackup(ctx context.Context, state *internalv1.ClusterBackupState, unwrapped bool) error {
	ring, err := c.readWrappedKeyring(ctx)
	if err != nil {
		return err
	}
	if unwrapped { // so that a restore does not need the root key
		if err := ring.unwrap(c.rootKeys); err != nil {
			return err
		}
		state.PairKeys, state.SecretsKeys = exportKeys(ring.keys[kindAWS]), exportKeys(ring.keys[kindSecrets])
		return c.audit.Commit(ctx, &store.Txn{}, tenancy.TenantRef{}, "cluster", "master keys backed up")
	}
	// The keys themselves are checked, because the cluster's record was read separately.
	if slices.ContainsFunc(slices.Concat(ring.keys[kindAWS], ring.keys[kindSecrets]), func(k *masterKey) bool { return secrets.WrappedWith(k.key) == "" }) {
		return nil
	}
	state.WrappedPairKeys, state.WrappedSecretsKeys = exportKeys(ring.keys[kindAWS]), exportKeys(ring.keys[kindSecrets])
	return c.audit.Commit(ctx, &store.Txn{}, tenancy.TenantRef{}, "cluster", "master keys backed up, encrypted with the root key "+RootKeyOf(state))
}

// RootKeyOf returns the ID of the root key that wraps the master keys of a backup, or "" if it has no wrapped keys.
func RootKeyOf(state *internalv1.ClusterBackupState) string {
	if keys := slices.Concat(state.GetWrappedPairKeys(), state.GetWrappedSecretsKeys()); len(keys) > 0 {
		return secrets.WrappedWith(keys[0].GetKey())
	}
	return ""
}

// UnwrapBackup returns a cluster's backup with its master keys unwrapped, unless their root key is missing.
func (c *Manager) UnwrapBackup(backup *internalv1.ClusterBackupState) (state *internalv1.ClusterBackupState, lacksRootKey bool, err error) {
	id := RootKeyOf(backup)
	if id == "" || !slices.Contains(c.rootKeys.IDs(), id) {
		return backup, id != "", nil
	}
	state = proto.CloneOf(backup)
	state.PairKeys, state.SecretsKeys = state.GetWrappedPairKeys(), state.GetWrappedSecretsKeys()
	for kind, keys := range map[adminv1.MasterKeyKind][]*internalv1.InheritedKey{kindAWS: state.GetPairKeys(), kindSecrets: state.GetSecretsKeys()} {
		for _, key := range keys {
			if key.Key, err = c.rootKeys.Unwrap(kind.String(), key.GetKey()); err != nil {
				return nil, false, mvcc.Invalid("state", "contains a master key that its root key does not decrypt")
			}
		}
	}
	return state, false, nil
}

// InheritedFrom reports which kinds of master keys came from another cluster.
func (r *Keyring) InheritedFrom(clusterID string) Kinds {
	isSource := func(key *masterKey) bool { return key.origin == clusterID }
	return Kinds{Pair: slices.ContainsFunc(r.keys[kindAWS], isSource), Secrets: slices.ContainsFunc(r.keys[kindSecrets], isSource)}
}

// Restore adds the master keys of a backup that the cluster lacks, and returns a detail for the audit log for each kind that it added.
func (r *Keyring) Restore(backup *internalv1.ClusterBackupState) (details []string, err error) {
	if r.inherit(kindAWS, backup.GetPairKeys()) {
		details = append(details, "master key for AWS access keys restored from the cluster "+backup.GetClusterId())
	}
	if r.inherit(kindSecrets, backup.GetSecretsKeys()) {
		details = append(details, "master key for secrets restored from the cluster "+backup.GetClusterId())
	}
	if max(len(r.keys[kindAWS]), len(r.keys[kindSecrets])) > InheritedKeysMax+1 {
		return nil, &tenancy.QuotaError{Limit: "master keys of restored clusters", Value: InheritedKeysMax}
	}
	return details, nil
}

// inherit adds the keys of a backup that the cluster lacks, and reports whether there were any. If the cluster has no key of its
// own, it generates one, so that old backups reveal nothing about new secrets.
func (r *Keyring) inherit(kind adminv1.MasterKeyKind, backup []*internalv1.InheritedKey) (changed bool) {
	for _, key := range backup {
		if slices.ContainsFunc(r.keys[kind], func(known *masterKey) bool { return bytes.Equal(known.key, key.GetKey()) }) {
			continue
		}
		if len(r.keys[kind]) == 0 {
			r.generate(kind)
		}
		k := &masterKey{key: key.GetKey(), origin: key.GetClusterId()}
		if info := key.GetInfo(); info != nil { // the other cluster's rotation does not continue here
			k.info = &internalv1.MasterKeyInfo{CreateTimeMs: info.GetCreateTimeMs(), AlwaysWrapped: info.GetAlwaysWrapped() && r.cluster.GetRootKeyId() != ""}
		}
		r.keys[kind], changed = append(r.keys[kind], k), true
	}
	return changed
}

// WriteKeyring adds the writes that store a changed keyring to t.
func (c *Manager) WriteKeyring(t *store.Txn, ring *Keyring) error {
	return ring.write(t, c.rootKeys)
}
