package catalog

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

const (
	// tokenKeyLife is how long a key signs tokens.
	tokenKeyLife = 7 * 24 * time.Hour
	// tokenKeyNotice is how long a key is published before it signs. Verifiers cache keys for up to a day.
	tokenKeyNotice = 24 * time.Hour
)

// TokenKey is a past, current or future token signing key. Values are shared and must not be modified.
type TokenKey struct {
	auth.TokenKey
	CreateTime time.Time
}

func tokenKeyOf(id string, r *internalv1.TokenKeyRecord) (*TokenKey, error) {
	key, err := auth.NewTokenKey(id, r.GetSeed())
	return &TokenKey{TokenKey: key, CreateTime: timeOf(r.GetCreateTimeMs())}, err
}

// TokenKey looks up a signing key by ID, using the cache. It returns tenancy.ErrUnauthenticated for an unknown
// key.
func (c *credentialCatalog) TokenKey(ctx context.Context, id string) (*TokenKey, error) {
	return find(ctx, c.store, tokenKeyKey(id), tenancy.ErrUnauthenticated, func(r *internalv1.TokenKeyRecord) (*TokenKey, error) { return tokenKeyOf(id, r) })
}

// TokenKeys lists the signing keys, newest first.
func (c *credentialCatalog) TokenKeys(ctx context.Context) ([]*TokenKey, error) {
	var list []*TokenKey
	_, err := listAs(ctx, c.store, span{prefix: tokenKeysPrefix}, func(id string, r record[*internalv1.TokenKeyRecord]) error {
		key, err := tokenKeyOf(id, r.message)
		list = append(list, key)
		return err
	})
	slices.SortStableFunc(list, func(a, b *TokenKey) int { return b.CreateTime.Compare(a.CreateTime) })
	return list, err
}

// SigningKey returns the newest key that has been published for a day, or else the oldest key. If the newest key
// is a week old, it creates the next key and deletes keys whose tokens have all expired. Rotation therefore needs
// no background task.
func (c *credentialCatalog) SigningKey(ctx context.Context) (*TokenKey, error) {
	var signing *TokenKey
	err := retryConflicts(ctx, func() error {
		list, err := c.TokenKeys(ctx)
		if err != nil {
			return err
		}
		if len(list) == 0 || c.now().Sub(list[0].CreateTime) >= tokenKeyLife {
			next, err := c.renewTokenKey(ctx, list)
			if err != nil {
				return err
			}
			list = slices.Insert(list, 0, next)
		}
		signing = list[len(list)-1]
		if known := slices.IndexFunc(list, func(k *TokenKey) bool { return c.now().Sub(k.CreateTime) >= tokenKeyNotice }); known >= 0 {
			signing = list[known]
		}
		return nil
	})
	if errors.Is(err, ErrConflict) && signing != nil {
		return signing, nil
	}
	return signing, err
}

// renewTokenKey creates the next key. It keeps the newest listed key, which signs during the notice period, and
// deletes the others, which have not signed for days.
func (c *credentialCatalog) renewTokenKey(ctx context.Context, list []*TokenKey) (*TokenKey, error) {
	id, seed, err := auth.GenerateTokenKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	record := &internalv1.TokenKeyRecord{Seed: seed, CreateTimeMs: c.nowMS()}
	var t change
	t.replace(tokenKeyKey(id), 0, record)
	for _, old := range list[min(1, len(list)):] {
		t.remove(tokenKeyKey(old.ID))
	}
	if err := c.commitAudited(ctx, &t, tenancy.TenantRef{}, id, "token signing key created"); err != nil {
		return nil, err
	}
	return tokenKeyOf(id, record)
}

// PairKey looks up the key from which AWS secret access keys are derived, using the cache. It returns
// tenancy.ErrUnauthenticated if no AWS access key was ever issued.
func (c *credentialCatalog) PairKey(ctx context.Context) (auth.PairKey, error) {
	return find(ctx, c.store, pairKeyKey, tenancy.ErrUnauthenticated, pairKeyOf)
}

func pairKeyOf(r *internalv1.PairKeyRecord) (auth.PairKey, error) {
	key, err := auth.NewPairKey(r.GetKey())
	for _, other := range r.GetInherited() {
		inherited, invalid := auth.NewPairKey(other.GetKey())
		key, err = key.Inherit(inherited), cmp.Or(err, invalid)
	}
	return key, err
}

// HasPairKey reports whether the cluster has ever issued an AWS access key. The read is linearizable.
func (c *credentialCatalog) HasPairKey(ctx context.Context) (bool, error) {
	stored, err := read(ctx, c.store, pairKeyKey, &internalv1.PairKeyRecord{})
	return stored.exists(), err
}

// MakePairKey is like PairKey, but creates the key if necessary. The key never changes.
func (c *credentialCatalog) MakePairKey(ctx context.Context) (auth.PairKey, error) {
	var record *internalv1.PairKeyRecord
	err := retryConflicts(ctx, func() error {
		stored, err := read(ctx, c.store, pairKeyKey, &internalv1.PairKeyRecord{})
		if record = stored.message; err != nil || stored.exists() {
			return err
		}
		record = &internalv1.PairKeyRecord{Key: make([]byte, auth.PairKeyBytes)}
		if _, err := rand.Read(record.GetKey()); err != nil {
			return err
		}
		var t change
		t.replace(pairKeyKey, 0, record)
		return c.commitAudited(ctx, &t, tenancy.TenantRef{}, pairKeyKey, "master key for AWS access keys created")
	})
	if err != nil {
		return auth.PairKey{}, err
	}
	return pairKeyOf(record)
}
