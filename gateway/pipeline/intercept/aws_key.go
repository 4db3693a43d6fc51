package intercept

import (
	"context"
	"errors"

	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// PairKeys provides the key from which AWS secret access keys are derived. The catalog implements it.
type PairKeys interface {
	PairKey(ctx context.Context) (auth.PairKey, error)
}

// Signed returns the principal of a request signed with an AWS access key, and fails like Authenticate. It calls verify
// only if the key exists, and returns its error, which counts as a failed login if it wraps tenancy.ErrUnauthenticated.
// After such an error, it calls verify again with the secret of each other master key.
func (a *Authenticator) Signed(ctx context.Context, keys PairKeys, accessKeyID, address string, verify func(secret string) error) (*tenancy.Principal, error) {
	id, ok := auth.ParseAccessKeyID(accessKeyID)
	return limitLogins(a.limiter, address, id, func() (*tenancy.Principal, error) {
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
		for secret := range key.Secrets(id, record.SecretHash) {
			if err = verify(secret); !errors.Is(err, tenancy.ErrUnauthenticated) {
				break
			}
		}
		if err != nil {
			return nil, err
		}
		// verify reads the body, and the key may have been revoked during a slow upload.
		if record, err = a.records.APIKey(ctx, id); err != nil {
			return nil, err
		}
		return a.principalOf(ctx, record)
	})
}
