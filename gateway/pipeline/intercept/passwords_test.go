package intercept

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

func TestOnlyCachedCorrectPasswordsSkipHashing(t *testing.T) {
	t.Parallel()
	const address = "192.0.2.1:4000"
	limiter := NewLoginLimiter(func() time.Time { return time.Unix(1000, 0) }, prometheus.NewRegistry())
	a := NewAuthenticator(AuthConfig{Guard: limiter})
	secret, err := auth.DeriveSecret("right", []byte("salt"))
	require.NoError(t, err)
	tenant := &tenants.Tenant{EtcdUser: &internalv1.EtcdUser{Salt: []byte("salt"), SecretHash: secret.Hash(), KeyId: "abcdefghijklmnop"}}
	meanwhile := func() {}
	login := func(ctx context.Context, password string) error {
		key, err := a.EtcdPassword(ctx, "a", password, address, func(context.Context, string) (*tenants.Tenant, error) {
			meanwhile()
			return tenant, nil
		})
		require.Equal(t, err == nil, key == secret.Key("abcdefghijklmnop"))
		return err
	}
	require.NoError(t, login(t.Context(), "right"))

	impatient, cancel := context.WithCancel(t.Context())
	cancel()
	require.True(t, a.passwords.slot.Try("another"))
	require.NoError(t, login(impatient, "right"), "a cached correct password needs no hashing slot")
	require.ErrorIs(t, login(impatient, "wrong"), context.Canceled)
	require.ErrorIs(t, login(impatient, "right"), context.Canceled, "the next guess is slow, even if it is right")
	a.passwords.slot.End("another")

	meanwhile = func() {
		id := sha256.Sum256([]byte("a"))
		for range paceOfCredential.burst {
			limiter.note(address, string(id[:]))
		}
	}
	var refused *tenancy.QuotaError
	require.ErrorAs(t, login(t.Context(), "right"), &refused, "guesses that failed during the login count toward the limit")
}

// Even if many password guesses are queued, another login waits for at most one hash computation.
func TestPasswordGuessingDelaysOtherLoginsByAtMostOneHashComputation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPasswords()
		require.True(t, p.slot.Try("another"))
		var hashed []string
		login := func(who, address string) {
			go func() {
				_, _ = p.serialized(t.Context(), address, func() (auth.PasswordSecret, error) {
					hashed = append(hashed, who)
					return auth.PasswordSecret{}, nil
				})
			}()
			synctest.Wait()
		}
		for i := range 100 {
			login("guess", fmt.Sprintf("[2001:db8::%x]:4000", i))
		}
		login("user", "192.0.2.1:4000")
		p.slot.End("another")
		synctest.Wait()
		require.Len(t, hashed, 101)
		require.Equal(t, 1, slices.Index(hashed, "user"))
	})
}
