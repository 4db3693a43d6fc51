package isolation

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog/signin"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// TestOperatorsCannotGainPermissionsByCreatingCredentials checks that an operator who cannot delete namespaces cannot gain that
// permission by creating credentials, directly or indirectly. An owner can create such credentials.
func TestOperatorsCannotGainPermissionsByCreatingCredentials(t *testing.T) {
	t.Parallel()
	operators := map[verdict]string{denied: newOperator(t, "makes-keys", signin.RoleOperator), served: shared.owner}
	for want, operator := range operators {
		service := admin(operator)
		made, err := service.CreateTenants(t.Context(), &adminv1.CreateTenantsRequest{Tenants: []*adminv1.NewTenant{
			{Name: fmt.Sprintf("t-%d", shared.tenants.Add(1)), Plan: "unlimited"},
		}})
		require.NoError(t, err)
		a := &tenant{name: made.GetResults()[0].GetTenant().GetName(), key: made.GetResults()[0].GetSecret()}
		created, err := service.CreateAPIKey(t.Context(), &adminv1.CreateAPIKeyRequest{Tenant: a.name, Key: &flotillav1.CreateAPIKeyRequest{}})
		require.NoError(t, err)
		full := a.allow(t) // an existing key with full access
		rotated, err := service.RotateAPIKey(t.Context(), &adminv1.RotateAPIKeyRequest{Tenant: a.name, Key: &flotillav1.RotateAPIKeyRequest{Id: idOf(full)}})
		require.NoError(t, err)
		credentials := map[string]string{"the first key": a.key, "a key": created.GetSecret(), "a key in the place of another": rotated.GetSecret()}
		for name, credential := range maps.Clone(credentials) {
			own := as(credential).tenants
			made, err := own.CreateAPIKey(t.Context(), &flotillav1.CreateAPIKeyRequest{})
			require.NoError(t, err, "a new key inherits its creator's permissions")
			credentials["a key of "+name] = made.GetSecret()
			replaced, err := own.RotateAPIKey(t.Context(), &flotillav1.RotateAPIKeyRequest{Id: idOf(a.allow(t))})
			require.NoError(t, err)
			credentials["a key that was replaced with "+name] = replaced.GetSecret()
			credentials["a token of "+name] = exchange(t, credential, &flotillav1.ExchangeTokenRequest{})
		}
		i := newIssuer(t)
		_, err = as(created.GetSecret()).tenants.SetIssuer(t.Context(), &flotillav1.SetIssuerRequest{Issuer: i.record})
		require.NoError(t, err)
		credentials["a token of an issuer"] = i.token(t, a.name, "job-1", time.Hour)
		for name, credential := range credentials {
			own := as(credential).tenants
			_, err := own.CreateNamespaces(t.Context(), &flotillav1.CreateNamespacesRequest{Names: []string{"to-delete"}})
			require.NoError(t, err, name)
			_, err = own.DeleteNamespaces(t.Context(), &flotillav1.DeleteNamespacesRequest{Names: []string{"to-delete"}})
			require.Equal(t, want, answer{err: err}.verdict(), "%s: %v", name, err)
			if want == denied {
				require.ErrorContains(t, err, "ask an operator with the owner role")
				_, err := admin(shared.owner).DeleteNamespaces(t.Context(), &adminv1.DeleteNamespacesRequest{Tenant: a.name, Names: []string{"to-delete"}})
				require.NoError(t, err)
			}
		}
		// Credentials that the restricted operator did not create can still delete namespaces.
		_, err = as(full).tenants.DeleteNamespaces(t.Context(), &flotillav1.DeleteNamespacesRequest{Names: []string{"default"}})
		require.NoError(t, err)
	}
}
