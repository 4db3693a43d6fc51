package masterkeys

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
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

func tokenKeyOf(k *masterKey) (*TokenKey, error) {
	key, err := auth.NewTokenKey(k.id, k.key)
	return &TokenKey{TokenKey: key, CreateTime: rules.TimeOf(k.createMS)}, err
}

func (c *Manager) unwrapTokenKey(k *masterKey) (*TokenKey, error) {
	if err := unwrapKeys(c.rootKeys, kindTokens, k); err != nil {
		return nil, err
	}
	return tokenKeyOf(k)
}

// TokenKey looks up a signing key by ID, using the cache. It returns tenancy.ErrUnauthenticated for an unknown
// key.
func (c *Manager) TokenKey(ctx context.Context, id string) (*TokenKey, error) {
	return store.Find(ctx, c.store, store.TokenKeyKey(id), tenancy.ErrUnauthenticated, func(r *internalv1.TokenKeyRecord) (*TokenKey, error) {
		return c.unwrapTokenKey(&masterKey{id: id, key: r.GetSeed(), createMS: r.GetCreateTimeMs()})
	})
}

// TokenKeys lists the signing keys, newest first.
func (c *Manager) TokenKeys(ctx context.Context) ([]*TokenKey, error) {
	keys, err := c.readTokenKeys(ctx, map[string]uint64{})
	list := make([]*TokenKey, len(keys))
	for i := 0; err == nil && i < len(keys); i++ {
		list[i], err = c.unwrapTokenKey(keys[i])
	}
	if err != nil {
		return nil, err
	}
	return list, nil
}

// SigningKey returns the newest key whose notice period is over, or else the oldest key. If the newest key
// is a week old, it creates the next key and deletes keys whose tokens have all expired. Rotation therefore needs
// no background task.
func (c *Manager) SigningKey(ctx context.Context) (*TokenKey, error) {
	isRecent := func(keys []*masterKey) bool {
		return len(keys) > 0 && c.clock.Now().Sub(rules.TimeOf(keys[0].createMS)) < tokenKeyLife
	}
	keys, err := c.readTokenKeys(ctx, map[string]uint64{})
	if err != nil {
		return nil, err
	}
	if isRecent(keys) {
		return c.unwrapTokenKey(keys[signingIndex(keys, c.clock.Now())])
	}
	ring, err := c.changeKeyring(ctx, func(ring *Keyring) (string, []string, error) {
		keys := ring.keys[kindTokens]
		if isRecent(keys) {
			return "", nil, nil
		}
		// The newest key signs during the notice period. The others have not signed for days.
		ring.keys[kindTokens] = keys[:min(1, len(keys))]
		return ring.generate(kindTokens).id, []string{describeKind(kindTokens) + " created"}, nil
	})
	if err != nil {
		return nil, err
	}
	keys = ring.keys[kindTokens]
	return tokenKeyOf(keys[signingIndex(keys, c.clock.Now())])
}

// signingIndex finds the key that signs, among token keys that are sorted from newest to oldest.
func signingIndex(keys []*masterKey, now time.Time) int {
	if i := slices.IndexFunc(keys, func(k *masterKey) bool { return k.info.GetSignsNow() || !now.Before(k.signsFrom()) }); i >= 0 {
		return i
	}
	return len(keys) - 1
}

// signsFrom returns the end of a token key's notice period.
func (k *masterKey) signsFrom() time.Time {
	if k.info.GetSignsNow() {
		return rules.TimeOf(k.createMS)
	}
	return rules.TimeOf(k.createMS).Add(tokenKeyNotice)
}

// PairKey looks up the key from which AWS secret access keys are derived, using the cache. It returns
// tenancy.ErrUnauthenticated if no AWS access key was ever issued.
func (c *Manager) PairKey(ctx context.Context) (auth.PairKey, error) {
	return store.Find(ctx, c.store, store.PairKeyKey, tenancy.ErrUnauthenticated, c.decodePairKey)
}

func (c *Manager) decodePairKey(r *internalv1.PairKeyRecord) (auth.PairKey, error) {
	keys := keysIn(r, "")
	if err := unwrapKeys(c.rootKeys, kindAWS, keys...); err != nil {
		return auth.PairKey{}, err
	}
	return pairKeyOf(keys)
}

func pairKeyOf(keys []*masterKey) (auth.PairKey, error) {
	if len(keys) == 0 {
		return auth.PairKey{}, tenancy.ErrUnauthenticated
	}
	key, err := auth.NewPairKey(keys[0].key)
	for _, other := range keys[1:] {
		inherited, invalid := auth.NewPairKey(other.key)
		key, err = key.Inherit(inherited), cmp.Or(err, invalid)
	}
	return key, err
}

// HasPairKey reports whether the cluster has ever issued an AWS access key. The read is linearizable.
func (c *Manager) HasPairKey(ctx context.Context) (bool, error) {
	stored, err := store.Read(ctx, c.store, store.PairKeyKey, &internalv1.PairKeyRecord{})
	return stored.Exists(), err
}

// MakePairKey is like PairKey, but is linearizable, and creates the key if necessary.
func (c *Manager) MakePairKey(ctx context.Context) (auth.PairKey, error) {
	keys, err := c.ensureKeys(ctx, kindAWS, store.PairKeyKey)
	if err != nil {
		return auth.PairKey{}, err
	}
	return pairKeyOf(keys)
}
