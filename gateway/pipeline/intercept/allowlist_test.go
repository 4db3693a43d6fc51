package intercept

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

func TestIPAllowListsApplyToEveryKindOfCredential(t *testing.T) {
	t.Parallel()
	list, err := allowlist.Parse([]string{"192.0.2.0/24", "2001:db8::/32", "fe80::/10"})
	require.NoError(t, err)
	for _, ofKey := range []bool{false, true} {
		f := newFixture(t)
		if ofKey {
			f.key.AllowList = list
		} else {
			f.records.tenants["acme"].AllowList = list
		}
		for name, caller := range map[string]Caller{
			"key":          {Authorization: "Bearer " + f.text},
			"token":        {Authorization: "Bearer " + f.token(t, unchanged)},
			"event stream": {EventsToken: f.token(t, func(c *auth.Claims) { c.Events = true })},
			"certificate":  {CommonName: f.key.ID},
		} {
			for peer, allowed := range map[string]bool{
				"192.0.2.1:4000": true, "192.0.2.255": true, "[::ffff:192.0.2.1]:4000": true, "[2001:db8::1]:4000": true, "2001:db8::1": true, "[fe80::1%eth0]:1": true,
				"198.51.100.1:4000": false, "[::1]:4000": false, "": false, "@": false,
			} {
				_, err := f.Authenticate(context.WithValue(t.Context(), callKey{}, &Call{Peer: peer}), caller)
				if allowed {
					require.NoError(t, err, "%s from %s", name, peer)
					continue
				}
				var rejected *tenancy.AddressError
				require.ErrorAs(t, err, &rejected, "%s from %s", name, peer)
				require.Equal(t, ofKey, rejected.OfKey)
			}
		}
		_, err = f.Anonymous(t.Context(), "acme", nil)
		require.Equal(t, ofKey, err == nil)
		_, err = f.ForOperator(t.Context(), "acme", nil)
		require.NoError(t, err)
		f.key.SecretHash = make([]byte, auth.HashBytes)
		_, err = f.credential(t, f.text)
		require.ErrorIs(t, err, tenancy.ErrUnauthenticated, "a wrong secret does not reveal the list")
	}
}
