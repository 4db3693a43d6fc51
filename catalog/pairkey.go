package catalog

import (
	"context"
	"crypto/rand"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// PairKey finds the key from which the secrets of pairs are derived, mostly without leaving memory. It returns
// tenancy.ErrUnauthenticated if no pair was ever given out.
func (c *Catalog) PairKey(ctx context.Context) (auth.PairKey, error) {
	return find(ctx, c, pairKeyKey, tenancy.ErrUnauthenticated, func(r *internalv1.PairKeyRecord) (auth.PairKey, error) { return auth.NewPairKey(r.GetKey()) })
}

// HasPairKey reports whether the cluster has ever issued an AWS access key. The read is linearizable.
func (c *Catalog) HasPairKey(ctx context.Context) (bool, error) {
	stored, err := read(ctx, c, pairKeyKey, &internalv1.PairKeyRecord{})
	return stored.exists(), err
}

// MakePairKey is PairKey that makes the key if there is none yet. It never changes afterwards.
func (c *Catalog) MakePairKey(ctx context.Context) (auth.PairKey, error) {
	var record *internalv1.PairKeyRecord
	err := retryConflicts(ctx, func() error {
		stored, err := read(ctx, c, pairKeyKey, &internalv1.PairKeyRecord{})
		if record = stored.message; err != nil || stored.exists() {
			return err
		}
		record = &internalv1.PairKeyRecord{Key: make([]byte, auth.PairKeyBytes)}
		if _, err := rand.Read(record.GetKey()); err != nil {
			return err
		}
		var t change
		t.replace(pairKeyKey, 0, record)
		return c.commitAudited(ctx, &t, tenancy.TenantRef{}, pairKeyKey, "key of pairs made")
	})
	if err != nil {
		return auth.PairKey{}, err
	}
	return auth.NewPairKey(record.GetKey())
}
