package masterkeys

import (
	"context"
	"errors"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy/secrets"
)

var errNoSecretsKey = errors.New("the cluster has no key for secrets")

// SecretsKey returns the key that encrypts stored secrets, using the cache. It creates the key on first use.
func (c *Manager) SecretsKey(ctx context.Context) (*secrets.Key, error) {
	key, err := store.Find(ctx, c.store, store.SecretsKeyKey, errNoSecretsKey, c.decodeSecretsKey)
	if errors.Is(err, errNoSecretsKey) {
		return c.ReadSecretsKey(ctx)
	}
	return key, err
}

// ReadSecretsKey is like SecretsKey, but linearizable.
func (c *Manager) ReadSecretsKey(ctx context.Context) (*secrets.Key, error) {
	stored, err := store.Read(ctx, c.store, store.SecretsKeyKey, &internalv1.SecretsKeyRecord{})
	if err != nil {
		return nil, err
	}
	if stored.Exists() {
		return c.decodeSecretsKey(stored.Message)
	}
	keys, err := c.ensureKeys(ctx, kindSecrets, store.SecretsKeyKey)
	if err != nil {
		return nil, err
	}
	return secretsKeyOf(keys)
}

func (c *Manager) decodeSecretsKey(r *internalv1.SecretsKeyRecord) (*secrets.Key, error) {
	keys := keysIn(r, "")
	if err := unwrapKeys(c.rootKeys, kindSecrets, keys...); err != nil {
		return nil, err
	}
	return secretsKeyOf(keys)
}

func secretsKeyOf(keys []*masterKey) (*secrets.Key, error) {
	if len(keys) == 0 {
		return nil, errNoSecretsKey
	}
	key, err := secrets.NewKey(keys[0].key)
	for _, other := range keys[1:] {
		if err == nil {
			key, err = key.Inherit(other.key)
		}
	}
	return key, err
}
