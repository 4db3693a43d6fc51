package intercept

import (
	"context"
	"crypto/sha256"
	"errors"

	"github.com/flotillakv/flotilla/placement/catalog/etcdusers"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// VouchedEtcdUser finds the principal of a tenant's etcd user, for whom a certificate authority has vouched.
// The error is as that of Authenticate, or tenancy.ErrPermissionDenied if the user has no API key.
func (a *Authenticator) VouchedEtcdUser(ctx context.Context, tenant *tenants.Tenant) (*tenancy.Principal, error) {
	principal, err := a.Vouched(ctx, User{Tenant: tenant.ID, KeyID: tenant.EtcdUser.GetKeyId()})
	if errors.Is(err, tenancy.ErrUnauthenticated) {
		err = tenancy.ErrPermissionDenied
	}
	return principal, err
}

// EtcdPassword resolves an etcd user's password to its API key. find looks up the user's tenant. Errors are
// as for VouchedEtcdUser.
func (a *Authenticator) EtcdPassword(
	ctx context.Context, name, password, address string, find func(context.Context, string) (*tenants.Tenant, error),
) (key string, err error) {
	hash := sha256.Sum256([]byte(name))
	id := string(hash[:])
	return limitLogins(a.limiter, address, id, func() (string, error) {
		tenant, err := find(ctx, name)
		if errors.Is(err, etcdusers.ErrUserNotFound) || err == nil && len(tenant.EtcdUser.GetSalt()) == 0 {
			err = tenancy.ErrUnauthenticated
		}
		if err != nil {
			return "", err
		}
		user := tenant.EtcdUser
		// Concurrent guesses all pass the limiter before the first one fails.
		secret, err := a.passwords.check(ctx, password, address, user, func() error { return a.limiter.admit(address, id) })
		switch {
		case err != nil:
			return "", err
		case user.GetKeyId() == "":
			return "", tenancy.ErrPermissionDenied
		}
		return secret.Key(user.GetKeyId()), nil
	})
}

// DeriveSecret serializes calls to auth.DeriveSecret, so that password hashing uses at most one CPU.
func (a *Authenticator) DeriveSecret(ctx context.Context, password string, salt []byte) (auth.PasswordSecret, error) {
	return a.passwords.serialized(ctx, "", func() (auth.PasswordSecret, error) { return auth.DeriveSecret(password, salt) })
}

// OperatorByKey finds the operator of a credential that was sent from an address. The error is as that of Authenticate.
func (a *Authenticator) OperatorByKey(ctx context.Context, operators Operators, key auth.OperatorKey, address string) (Operator, error) {
	return limitLogins(a.limiter, address, key.Name(), func() (Operator, error) {
		return operatorOf(ctx, OperatorConfig{Operators: operators, Now: a.now}, key)
	})
}

// VouchedOperator finds an operator by name, for whom a certificate authority has vouched. It returns
// tenancy.ErrUnauthenticated if the operator's credential was deleted or has expired.
func (a *Authenticator) VouchedOperator(ctx context.Context, operators Operators, name string) (Operator, error) {
	record, err := operators.Operator(ctx, name)
	if err != nil {
		return Operator{}, err
	}
	if hasEnded(record, a.now()) {
		return Operator{}, tenancy.ErrUnauthenticated
	}
	return Operator{Operator: *record}, nil
}
