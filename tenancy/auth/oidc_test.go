package auth_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// The size of an OIDC issuer's configuration is limited, because nodes keep each tenant's issuers in memory.
func TestIssuerConfigurationSizeIsLimited(t *testing.T) {
	t.Parallel()
	rule := func(prefixBytes int) *flotillav1.IssuerRule {
		return &flotillav1.IssuerRule{
			Claims:      map[string]string{"sub": strings.Repeat("s", 500)},
			Permissions: []*flotillav1.Permission{{Actions: []flotillav1.Action{flotillav1.Action_ACTION_READ}, Prefix: make([]byte, prefixBytes)}},
		}
	}
	issuer := &flotillav1.Issuer{Name: "ci", Issuer: "https://issuer.example.com"}
	for range 16 {
		issuer.Rules = append(issuer.Rules, rule(4096))
	}
	require.NoError(t, auth.CheckIssuer("acme", issuer))
	require.Equal(t, "flotilla:acme", issuer.GetAudience())

	for _, r := range issuer.GetRules() {
		r.Permissions = append(r.Permissions, rule(4096).GetPermissions()...)
	}
	require.EqualError(t, auth.CheckIssuer("acme", issuer), "issuer must be at most 128 KiB, including its keys and rules")
}
