package backup

import (
	"testing"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func TestTenantMoveDetectsSSORolesThatOnlyTheOtherClusterHas(t *testing.T) {
	t.Parallel()
	with := func(secret string, roles ...*flotillav1.SSORole) access {
		sso := &internalv1.SSORecord{ClientSecret: []byte(secret), Provider: &flotillav1.SSOProvider{Issuer: "https://id.example.com", Roles: roles}}
		return access{TenantBackupState: &internalv1.TenantBackupState{Issuers: &internalv1.IssuersRecord{Sso: sso}}}
	}
	admins := &flotillav1.SSORole{Name: "admins"}
	require.Empty(t, widerSettings(with("a", admins), with("b", admins)), "each cluster encrypts the secret with its own key")
	require.Empty(t, widerSettings(with("a", admins), access{}))
	require.Len(t, widerSettings(with("a"), with("a", admins)), 1)
	require.Len(t, widerSettings(access{}, with("a", admins)), 1)
}
