package catalog

import (
	"context"
	"crypto/rand"
	"errors"

	"github.com/flotillakv/flotilla/internal/secrets"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

var errNoSecretsKey = errors.New("the cluster has no key for secrets")

// SecretsKey returns the key that encrypts stored secrets, using the cache. It creates the key on first use. The key
// never changes, but a restore can add inherited keys to it.
func (c *credentialCatalog) SecretsKey(ctx context.Context) (*secrets.Key, error) {
	key, err := find(ctx, c.store, secretsKeyKey, errNoSecretsKey, secretsKeyOf)
	if !errors.Is(err, errNoSecretsKey) {
		return key, err
	}
	var record *internalv1.SecretsKeyRecord
	err = retryConflicts(ctx, func() error {
		stored, err := read(ctx, c.store, secretsKeyKey, &internalv1.SecretsKeyRecord{})
		if record = stored.message; err != nil || stored.exists() {
			return err
		}
		record = &internalv1.SecretsKeyRecord{Key: make([]byte, secrets.KeyBytes)}
		_, _ = rand.Read(record.GetKey()) // never fails
		var t change
		t.replace(secretsKeyKey, 0, record)
		return c.commitAudited(ctx, &t, tenancy.TenantRef{}, secretsKeyKey, "master key for secrets created")
	})
	if err != nil {
		return nil, err
	}
	return secretsKeyOf(record)
}

// InheritsSecrets reports whether SecretsKey decrypts the secrets of another cluster, using the cache.
func (c *credentialCatalog) InheritsSecrets(ctx context.Context, clusterID string) (bool, error) {
	key, err := find(ctx, c.store, secretsKeyKey, errNoSecretsKey, secretsKeyOf)
	if errors.Is(err, errNoSecretsKey) {
		return false, nil
	}
	return err == nil && key.Inherits(clusterID), err
}

func secretsKeyOf(r *internalv1.SecretsKeyRecord) (*secrets.Key, error) {
	key, err := secrets.NewKey(r.GetKey())
	for _, other := range r.GetInherited() {
		if err == nil {
			key, err = key.Inherit(other.GetClusterId(), other.GetKey())
		}
	}
	return key, err
}
