package admin

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// An OIDC issuer's audience contains the tenant's name, so it must be updated if the tenant is restored under a different name.
func TestRestoredIssuersUseTheNewTenantName(t *testing.T) {
	t.Parallel()
	backup := &internalv1.TenantBackupState{
		Tenant: "acme", Record: &internalv1.TenantRecord{Plan: "free"}, ApiKeys: []*internalv1.APIKeyBackup{{Id: "one"}},
		Issuers: &internalv1.IssuersRecord{Issuers: []*flotillav1.Issuer{{Audience: "flotilla:acme"}, {Audience: "flotilla:acme:ci"}}},
	}
	state, err := proto.Marshal(backup)
	require.NoError(t, err)
	restore, err := restoredTenant("copy", state)
	require.NoError(t, err)
	issuers := restore.Backup.GetIssuers().GetIssuers()
	require.Equal(t, "flotilla:copy", issuers[0].GetAudience())
	require.Equal(t, "flotilla:copy:ci", issuers[1].GetAudience())
	require.Len(t, restore.Keys, 1)
	same, err := restoredTenant("acme", state)
	require.NoError(t, err)
	require.True(t, proto.Equal(backup, same.Backup))
	require.Equal(t, restore.Digest, same.Digest)

	for _, wrong := range [][]byte{nil, state[:len(state)-1], []byte("{}")} {
		_, err := restoredTenant("acme", wrong)
		require.True(t, mvcc.IsRefusal(err), "%q: %v", wrong, err)
	}
	_, err = restoredTenant("Bad name", state)
	require.Error(t, err)
}
