package intercept

import (
	"context"

	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// PairKeys finds the key from which the secrets of pairs are derived; it is the catalog.
type PairKeys interface {
	PairKey(ctx context.Context) (auth.PairKey, error)
}

// Signed finds the principal of a request that was signed with a pair, and sent from an address. verify is called only if there is
// such a key. Its error is returned, and counts as a failed login if it wraps tenancy.ErrUnauthenticated. Other errors are as those of Authenticate.
func (a *Authenticator) Signed(ctx context.Context, keys PairKeys, accessKeyID, address string, verify func(secret string) error) (*tenancy.Principal, error) {
	id, ok := auth.ParseAccessKeyID(accessKeyID)
	return guarded(a.guard, address, id, func() (*tenancy.Principal, error) {
		if !ok {
			return nil, tenancy.ErrUnauthenticated
		}
		record, err := a.records.APIKey(ctx, id)
		if err != nil {
			return nil, err
		}
		key, err := keys.PairKey(ctx)
		if err != nil {
			return nil, err
		}
		if err := verify(key.Secret(id, record.SecretHash)); err != nil {
			return nil, err
		}
		// verify reads the body, and the key may have been revoked during a slow upload.
		if record, err = a.records.APIKey(ctx, id); err != nil {
			return nil, err
		}
		return a.principalOf(ctx, record)
	})
}
