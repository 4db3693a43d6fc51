package isolation

import (
	"context"
	"encoding/json"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/flotillakv/flotilla/placement/catalog/signin"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// walkAdmin returns the minimum role for each admin procedure.
func walkAdmin() map[string]adminv1.OperatorRole {
	const viewer, operator, owner = signin.RoleViewer, signin.RoleOperator, signin.RoleOwner
	return map[string]adminv1.OperatorRole{
		"QuarantineService.ListHalts":           viewer,
		"StatusService.GetStatus":               viewer,
		"QuarantineService.QuarantineNamespace": owner,
		"QuarantineService.GetQuarantinedEntry": operator,
		"QuarantineService.ReleaseNamespace":    operator,

		"MasterKeyService.ListMasterKeys":   viewer,
		"MasterKeyService.ScanDependents":   operator,
		"MasterKeyService.RotateMasterKeys": owner,
		"MasterKeyService.RetireMasterKey":  owner,

		"CertificateService.ListCertificates":    viewer,
		"CertificateService.RevokeCertificate":   owner,
		"CertificateService.UnrevokeCertificate": owner,

		"TopAdminService.GetTop": viewer,

		"ClusterBackupService.ReadRecords":         operator,
		"ClusterBackupService.ExportCluster":       operator,
		"ClusterBackupService.BeginClusterRestore": owner,
		"ClusterBackupService.WriteRecords":        owner,
		"ClusterBackupService.ResumePushTargets":   operator,

		"SettingsAdminService.UpdateTenant":    operator,
		"SettingsAdminService.UpdateNamespace": operator,
		"SettingsAdminService.UpdateAPIKey":    operator,
		"SettingsAdminService.GetAllowList":    viewer,
		"SettingsAdminService.SetAllowList":    operator,

		"AdminService.CreateTenants":       operator,
		"AdminService.ListTenants":         viewer,
		"AdminService.GetTenant":           viewer,
		"AdminService.ListRemovedTenants":  viewer,
		"AdminService.SetTenantLimits":     operator,
		"AdminService.SuspendTenant":       operator,
		"AdminService.ResumeTenant":        operator,
		"AdminService.DeleteTenant":        owner,
		"AdminService.DeleteTenants":       owner,
		"AdminService.CreateNamespaces":    operator,
		"AdminService.ListNamespaces":      viewer,
		"AdminService.DeleteNamespaces":    owner,
		"AdminService.CreateAPIKey":        operator,
		"AdminService.ListAPIKeys":         viewer,
		"AdminService.RotateAPIKey":        operator,
		"AdminService.RevokeAPIKey":        operator,
		"AdminService.GetUsage":            viewer,
		"AdminService.ListAudit":           viewer,
		"AdminService.CreateOperator":      owner,
		"AdminService.ListOperators":       owner,
		"AdminService.DeleteOperator":      owner,
		"AdminService.ExchangeToken":       viewer,
		"AdminService.RemoveNode":          owner,
		"AdminService.GetUpgrade":          viewer,
		"AdminService.HoldUpgrade":         operator,
		"AdminService.FinalizeUpgrade":     operator,
		"AdminService.GetPlacement":        viewer,
		"AdminService.PlanPlacement":       viewer,
		"AdminService.ListPlacementSteps":  viewer,
		"AdminService.PausePlacement":      operator,
		"AdminService.ApplyPlacement":      operator,
		"AdminService.ResumePlacement":     operator,
		"AdminService.DrainNode":           operator,
		"AdminService.UndrainNode":         operator,
		"AdminService.MoveReplica":         operator,
		"AdminService.SetShardReplicas":    operator,
		"AdminService.TransferLeader":      operator,
		"AdminService.PreferRegions":       operator,
		"AdminService.AddShards":           operator,
		"AdminService.RemoveShard":         operator,
		"AdminService.KeepShard":           operator,
		"AdminService.MoveNamespace":       operator,
		"AdminService.CancelNamespaceMove": operator,
		"AdminService.SnapshotShard":       operator,
		"AdminService.CheckNode":           operator,
		"AdminService.InspectNode":         operator,
		"AdminService.BeginBackup":         operator,
		"AdminService.ReadBackup":          operator,
		"AdminService.EndBackup":           operator,
		"AdminService.BeginRestore":        operator,
		"AdminService.WriteRestore":        operator,
		"AdminService.CompleteRestore":     operator,
		"AdminService.AlignRestore":        operator,
		"AdminService.EndRestore":          operator,
		"AdminService.SleepNamespace":      operator,
		"AdminService.WakeNamespace":       operator,
		"AdminService.ReplaceNamespace":    owner,
		"AdminService.SendNamespace":       owner,
		"AdminService.ReceiveNamespace":    owner,
		"AdminService.ListUsage":           viewer,
		"AdminService.MarkCluster":         operator,
		"AdminService.ListChanged":         operator,
		"AdminService.ReadPacked":          operator,
		"AdminService.ExportTenant":        operator,
		"AdminService.BeginTenantRestore":  owner,
		"AdminService.EndTenantRestore":    owner,
		"AdminService.RestoreTenants":      owner,
		"AdminService.ExportOperators":     owner,
		"AdminService.RestoreOperators":    owner,
	}
}

// newOperator creates an operator credential that is deleted when the test ends.
func newOperator(t *testing.T, name string, role adminv1.OperatorRole) string {
	t.Helper()
	made, err := admin(shared.owner).CreateOperator(t.Context(), &adminv1.CreateOperatorRequest{Operator: &adminv1.Operator{Name: name, Role: role}})
	require.NoError(t, err)
	t.Cleanup(func() {
		_, err := admin(shared.owner).DeleteOperator(context.WithoutCancel(t.Context()), &adminv1.DeleteOperatorRequest{Name: name})
		require.NoError(t, err)
	})
	return made.GetSecret()
}

// TestEveryAdminRPCRequiresItsRole calls every admin procedure over every protocol, with each invalid credential and each role. The requests are
// empty, because authorization must come before validation.
func TestEveryAdminRPCRequiresItsRole(t *testing.T) {
	t.Parallel()
	table, methods := walkAdmin(), methodsOf("flotilla.admin.v1")
	known(t, table, methods)
	wrong := wrongOperators(t)
	roles := map[adminv1.OperatorRole]string{signin.RoleOwner: shared.owner}
	roles[signin.RoleViewer] = newOperator(t, "walk-viewer", signin.RoleViewer)
	roles[signin.RoleOperator] = newOperator(t, "walk-operator", signin.RoleOperator)
	for _, method := range methods {
		least := table[string(method.Parent().Name())+"."+string(method.Name())]
		for _, protocol := range protocolsOf1(shared.node.OpsURL(), newPlace()) {
			for name, credential := range wrong {
				requireVerdict(t, unauthenticated, protocol, method, protocol.name+" with "+name, credential, &emptypb.Empty{})
			}
			for role, credential := range roles {
				got := protocol.call(t.Context(), method, credential, &emptypb.Empty{})
				if role < least {
					require.Equal(t, denied, got.verdict(), "%s for %s: %v", procedureOf(method), role, got.err)
				} else {
					require.NotContains(t, []verdict{denied, unauthenticated}, got.verdict(), "%s for %s: %v", procedureOf(method), role, got.err)
				}
			}
		}
	}
}

// TestPortsServeOnlyTheirOwnEndpoints checks that no port serves another port's endpoints, for any caller.
func TestPortsServeOnlyTheirOwnEndpoints(t *testing.T) {
	t.Parallel()
	a := newTenant(t)
	for _, credential := range []string{"", a.key, shared.owner} {
		for base, methods := range map[string][]string{
			shared.node.APIURL(): {"/flotilla.admin.v1.AdminService/ListTenants", "/metrics", "/status", "/status/cluster", "/debug/pprof/", "/etcdserverpb.KV/Range", "/flotilla.v1.KVService/None"},
			shared.node.OpsURL(): {"/flotilla.v1.KVService/Get", "/flotilla.v1.TenantService/ListAPIKeys", "/v1/kv/k", "/.well-known/jwks.json", "/flotilla.admin.v1.AdminService/None"},
		} {
			for _, path := range methods {
				request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, base+path, http.NoBody)
				require.NoError(t, err)
				request.Header.Set("Content-Type", "application/json")
				request.Header.Set("Authorization", bearer(credential).header())
				response, err := http.DefaultClient.Do(request)
				require.NoError(t, err)
				response.Body.Close()
				require.Equal(t, http.StatusNotFound, response.StatusCode, "%s%s", base, path)
			}
		}
	}
}

// nodeStatus has the fields of /status that the tests use.
type nodeStatus struct {
	ClusterID string `json:"cluster_id"`
}

// statusOf reads /status.
func statusOf(t *testing.T, see func(*nodeStatus)) error {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, shared.node.OpsURL()+"/status", http.NoBody)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	var status nodeStatus
	err = json.NewDecoder(response.Body).Decode(&status)
	see(&status)
	return err
}
