package catalog_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/tenancy"
)

// The last permanent admin key cannot be revoked. Here, the tenant's other admin key has been set to expire, and the revocation goes
// through a gateway that has not seen that change yet.
func TestStaleCacheDoesNotAllowRevokingTheLastAdminKey(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		ctx := t.Context()
		operator, gateway, there := followTwoKeys(t, catalog.Config{FreshFor: time.Hour})
		require.Eventually(t, func() bool {
			_, _ = gateway.APIKey(ctx, "absent")
			there.SetDown(errors.New("only the cache can respond"))
			defer there.SetDown(nil)
			_, err := gateway.APIKey(ctx, "absent")
			return errors.Is(err, tenancy.ErrUnauthenticated)
		}, waitMax, waitTick, "the gateway trusts its cache")
		_, err := gateway.APIKey(ctx, "key1")
		require.NoError(t, err)

		there.SetBlind(true)
		there.SetHang(true)
		next := tenants.APIKey{ID: "key3", Tenant: "t", SecretHash: []byte("key3"), Expire: time.Now().Add(time.Hour)}
		_, _, err = operator.RotateAPIKey(ctx, "key1", next, time.Hour)
		require.NoError(t, err, "key2 is still a permanent admin key")
		known, err := gateway.APIKey(ctx, "key1")
		require.NoError(t, err)
		require.Zero(t, known.Expire, "this gateway does not know yet")
		require.ErrorIs(t, gateway.RevokeAPIKey(ctx, "t", "key2"), tenants.ErrLastAPIKey)
	})
}
