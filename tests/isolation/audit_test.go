package isolation

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/durationpb"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// An act is an administrative call and its expected audit entries.
type act struct {
	method   string
	request  proto.Message
	subjects []string
	// refused is the reason why the call is expected to fail and write no audit entry. It is empty if the call must succeed.
	refused string
}

// The acts function returns all mutating calls, in a valid order. The `second` parameter identifies an existing API key to rotate and
// revoke.
func acts(a *tenant, second string) []act {
	limits := &flotillav1.Limits{KeysMax: 1000}
	record := &flotillav1.Issuer{Name: "ci", Issuer: "https://ci.example", Rules: walkAPI()["TenantService.SetIssuer"].request().(*flotillav1.SetIssuerRequest).GetIssuer().GetRules()} //nolint:forcetypeassert,errcheck // it is
	key := &flotillav1.CreateAPIKeyRequest{Description: "for the log"}
	return []act{
		{"TenantService.CreateNamespaces", &flotillav1.CreateNamespacesRequest{Names: []string{"one", "two"}}, []string{"one", "two"}, ""},
		{"TenantService.CreateNamespaces", &flotillav1.CreateNamespacesRequest{Names: []string{"three", "one"}}, nil, "it exists"},
		{"TenantService.DeleteNamespaces", &flotillav1.DeleteNamespacesRequest{Names: []string{"two"}}, []string{"two"}, ""},
		{"TenantService.DeleteNamespaces", &flotillav1.DeleteNamespacesRequest{Names: []string{"one", "two"}}, nil, "one does not exist"},
		{"TenantService.CreateAPIKey", key, []string{"*"}, ""},
		{"TenantService.RotateAPIKey", &flotillav1.RotateAPIKeyRequest{Id: idOf(second)}, []string{idOf(second), "*"}, ""},
		{"TenantService.RotateAPIKey", &flotillav1.RotateAPIKeyRequest{Id: idOf(second)}, nil, "it was replaced"},
		{"TenantService.RevokeAPIKey", &flotillav1.RevokeAPIKeyRequest{Id: idOf(second)}, []string{idOf(second)}, ""},
		{"TenantService.RevokeAPIKey", &flotillav1.RevokeAPIKeyRequest{Id: idOf(second)}, nil, "it is revoked"},
		{"TenantService.SetIssuer", &flotillav1.SetIssuerRequest{Issuer: record}, []string{"ci"}, ""},
		{"TenantService.SetIssuer", &flotillav1.SetIssuerRequest{Issuer: &flotillav1.Issuer{Name: "ci"}}, nil, "it has no rules"},
		{"TenantService.DeleteIssuer", &flotillav1.DeleteIssuerRequest{Name: "ci"}, []string{"ci"}, ""},
		{"TenantService.DeleteIssuer", &flotillav1.DeleteIssuerRequest{Name: "ci"}, nil, "it does not exist"},
		{"TenantService.SetOrigins", &flotillav1.SetOriginsRequest{Origins: []string{"https://app.example.com"}}, []string{a.name}, ""},
		{"TenantService.SetOrigins", &flotillav1.SetOriginsRequest{Origins: []string{"app.example.com"}}, nil, "it is no origin"},

		{"SettingsService.UpdateTenant", &flotillav1.UpdateTenantRequest{DeletionProtection: new(true)}, []string{a.name}, ""},
		{"SettingsService.UpdateNamespace", &flotillav1.UpdateNamespaceRequest{Name: "one", DeletionProtection: new(true)}, []string{"one"}, ""},
		{"SettingsService.UpdateAPIKey", &flotillav1.UpdateAPIKeyRequest{Id: a.id(), Description: new("renamed")}, []string{a.id()}, ""},
		{"SettingsService.SetAllowList", &flotillav1.SetAllowListRequest{Ranges: []string{"127.0.0.1"}}, []string{a.name}, ""},
		{"SettingsService.SetAllowList", &flotillav1.SetAllowListRequest{Ranges: []string{"192.0.2.1"}}, nil, "it locks out the caller"},
		{"SettingsAdminService.UpdateTenant", &adminv1.UpdateTenantRequest{Tenant: a.name, DeletionProtection: new(false)}, []string{a.name}, ""},
		{"SettingsAdminService.UpdateNamespace", &adminv1.UpdateNamespaceRequest{Tenant: a.name, Namespace: &flotillav1.UpdateNamespaceRequest{Name: "one", DeletionProtection: new(false)}}, []string{"one"}, ""},
		{"SettingsAdminService.UpdateAPIKey", &adminv1.UpdateAPIKeyRequest{Tenant: a.name, Key: &flotillav1.UpdateAPIKeyRequest{Id: a.id(), Description: new("")}}, []string{a.id()}, ""},
		{"SettingsAdminService.SetAllowList", &adminv1.SetAllowListRequest{Tenant: a.name}, nil, "the list is missing"},
		{"SettingsAdminService.SetAllowList", &adminv1.SetAllowListRequest{Tenant: a.name, List: &flotillav1.SetAllowListRequest{}}, []string{a.name}, ""},

		{"LockService.ForceReleaseLock", &flotillav1.ForceReleaseLockRequest{Name: "held"}, []string{"held"}, ""},
		{"LockService.ForceReleaseLock", &flotillav1.ForceReleaseLockRequest{}, nil, "it names no lock"},

		{"AdminService.CreateTenants", &adminv1.CreateTenantsRequest{Tenants: []*adminv1.NewTenant{{Name: a.name}, {Name: a.name + "-2"}, {Name: "Bad"}}}, []string{a.name + "-2"}, ""},
		{"AdminService.SetTenantLimits", &adminv1.SetTenantLimitsRequest{Tenant: a.name, Limits: limits}, []string{a.name}, ""},
		{"AdminService.SetTenantLimits", &adminv1.SetTenantLimitsRequest{Tenant: a.name, Weight: proto.Uint32(1000)}, nil, "weights end at 100"},
		{"AdminService.CreateNamespaces", &adminv1.CreateNamespacesRequest{Tenant: a.name, Names: []string{"four"}}, []string{"four"}, ""},
		{"AdminService.DeleteNamespaces", &adminv1.DeleteNamespacesRequest{Tenant: a.name, Names: []string{"four"}}, []string{"four"}, ""},
		{"AdminService.CreateAPIKey", &adminv1.CreateAPIKeyRequest{Tenant: a.name, Key: key}, []string{"*"}, ""},
		{"AdminService.RotateAPIKey", &adminv1.RotateAPIKeyRequest{Tenant: a.name, Key: &flotillav1.RotateAPIKeyRequest{Id: a.id()}}, []string{a.id(), "*"}, ""},
		{"AdminService.RevokeAPIKey", &adminv1.RevokeAPIKeyRequest{Tenant: a.name, Id: a.id()}, []string{a.id()}, ""},
		{"AdminService.SleepNamespace", &adminv1.SleepNamespaceRequest{Tenant: a.name, Namespace: "default"}, []string{"default"}, ""},
		{"AdminService.WakeNamespace", &adminv1.WakeNamespaceRequest{Tenant: a.name, Namespace: "default"}, []string{"default"}, ""},
		{"AdminService.SuspendTenant", &adminv1.SuspendTenantRequest{Tenant: a.name}, []string{a.name}, ""},
		{"AdminService.ResumeTenant", &adminv1.ResumeTenantRequest{Tenant: a.name}, []string{a.name}, ""},
		{"AdminService.DeleteTenant", &adminv1.DeleteTenantRequest{Tenant: a.name, Grace: durationpb.New(time.Hour)}, []string{a.name}, ""},
		{"AdminService.DeleteTenant", &adminv1.DeleteTenantRequest{Tenant: a.name}, nil, "it is deleted"},
		{"AdminService.CreateOperator", &adminv1.CreateOperatorRequest{Operator: &adminv1.Operator{Name: a.name, Role: adminv1.OperatorRole_OPERATOR_ROLE_VIEWER}}, []string{a.name}, ""},
		{"AdminService.DeleteOperator", &adminv1.DeleteOperatorRequest{Name: a.name}, []string{a.name}, ""},
		{"AdminService.DeleteOperator", &adminv1.DeleteOperatorRequest{Name: "bootstrap"}, nil, "it is the last owner"},
		{"AdminService.ExportTenant", &adminv1.ExportTenantRequest{Tenant: a.name + "-2"}, []string{a.name + "-2"}, ""},
		{"AdminService.ExportTenant", &adminv1.ExportTenantRequest{Tenant: a.name}, nil, "it is deleted"},
		{"AdminService.DeleteTenants", &adminv1.DeleteTenantsRequest{Tenants: []string{a.name, a.name + "-2"}}, []string{a.name + "-2"}, ""},
		{"AdminService.MarkCluster", &adminv1.MarkClusterRequest{}, []string{"cluster"}, ""},
		{"AdminService.ExportOperators", &adminv1.ExportOperatorsRequest{}, []string{"operators"}, ""},
		{"AdminService.RemoveNode", &adminv1.RemoveNodeRequest{Node: "n1"}, nil, "it is the only node"},
		{"AdminService.HoldUpgrade", &adminv1.HoldUpgradeRequest{Reason: "for the log"}, []string{"upgrade"}, ""},
		{"AdminService.FinalizeUpgrade", &adminv1.FinalizeUpgradeRequest{TargetLevel: 1}, nil, "the target level is a different one"},
		{"AdminService.FinalizeUpgrade", &adminv1.FinalizeUpgradeRequest{}, []string{"upgrade"}, ""},
		{"AdminService.PausePlacement", &adminv1.PausePlacementRequest{Reason: "for the log"}, []string{"placement"}, ""},
		{"AdminService.SetShardReplicas", &adminv1.SetShardReplicasRequest{Shard: 2, Replicas: 1}, []string{"shard 2"}, ""},
		{"AdminService.SetShardReplicas", &adminv1.SetShardReplicasRequest{Shard: 2, Replicas: 2}, nil, "an even number is no use"},
		{"AdminService.SnapshotShard", &adminv1.SnapshotShardRequest{Shard: 2}, []string{"shard 2"}, ""},
		{"AdminService.SnapshotShard", &adminv1.SnapshotShardRequest{Shard: 99}, nil, "there is no such shard"},
	}
}

// ofClusters lists the admin RPCs that cannot run on this package's shared node. Their audit entries are left to tests/e2e: see
// TestOperatorControlsPlacement, TestNamespaceIsBackedUpAndRestored and TestTenantIsBackedUpAndRestored.
func ofClusters() []string {
	return []string{
		"AdminService.RemoveNode", "AdminService.ApplyPlacement", "AdminService.ResumePlacement", "AdminService.DrainNode",
		"AdminService.UndrainNode", "AdminService.MoveReplica", "AdminService.TransferLeader",
		"AdminService.PreferRegions", // see TestClusterGainsRegions
		"AdminService.AddShards", "AdminService.RemoveShard", "AdminService.KeepShard", "AdminService.MoveNamespace", "AdminService.CancelNamespaceMove",
		"AdminService.BeginBackup", "AdminService.ReadBackup", "AdminService.EndBackup", "AdminService.BeginRestore", "AdminService.WriteRestore", "AdminService.EndRestore",
		"AdminService.ListChanged", "AdminService.ReadPacked", // these require the result of MarkCluster
		"AdminService.CompleteRestore", "AdminService.AlignRestore", "AdminService.BeginTenantRestore", "AdminService.EndTenantRestore", "AdminService.RestoreOperators",
		"AdminService.ReplaceNamespace", "AdminService.SendNamespace", "AdminService.ReceiveNamespace",
		"AdminService.RestoreTenants", // see TestLargeClusterBackupIsPacked
	}
}

// The changes function reports whether an RPC modifies any state.
func changes(method protoreflect.MethodDescriptor) bool {
	options, ok := method.Options().(*descriptorpb.MethodOptions)
	return !ok || options.GetIdempotencyLevel() != descriptorpb.MethodOptions_NO_SIDE_EFFECTS
}

// TestEveryAdminActionIsAudited checks that each administrative action logs one entry per affected resource, with the actor, source
// address and call. Rejected calls log nothing.
func TestEveryAdminActionIsAudited(t *testing.T) {
	t.Parallel()
	a := newTenant(t)
	second := a.allow(t)
	lease, err := as(a.key).leases.GrantLease(t.Context(), &flotillav1.GrantLeaseRequest{Ttl: durationpb.New(time.Hour)})
	require.NoError(t, err)
	_, err = as(a.key).locks.AcquireLock(t.Context(), &flotillav1.AcquireLockRequest{Name: "held", Lease: lease.GetId()})
	require.NoError(t, err)
	done := make(map[string]bool)
	done["AdminService.ExchangeToken"] = true // read-only, but not declared so because its response must not be cached
	for _, method := range ofClusters() {
		done[method] = true
	}
	for _, one := range acts(a, second) {
		before := len(entriesOf(t, &adminv1.ListAuditRequest{PageSize: 1000, Tenant: a.name}))
		id, err := doAct(t, a, one)
		require.Equal(t, one.refused == "", err == nil, "%s: %v", one.method, err)
		done[one.method] = done[one.method] || one.refused == ""
		if one.refused != "" {
			require.Len(t, entriesOf(t, &adminv1.ListAuditRequest{PageSize: 1000, Tenant: a.name}), before, "%s was refused: %s", one.method, one.refused)
			continue
		}
		var subjects []string
		for _, e := range entriesOf(t, &adminv1.ListAuditRequest{PageSize: 1000}) {
			if e.GetRequestId() != id {
				continue
			}
			if slices.Contains(one.subjects, e.GetSubject()) || !slices.Contains(one.subjects, "*") {
				subjects = append(subjects, e.GetSubject())
			} else {
				subjects = append(subjects, "*")
			}
			require.Equal(t, one.method, e.GetAct())
			if strings.Contains(one.method, "AdminService.") {
				require.Equal(t, "operator:bootstrap", e.GetActor())
			} else {
				require.Equal(t, "key:"+a.name+"/"+a.id(), e.GetActor())
			}
			require.Regexp(t, `^127\.0\.0\.1:\d+$`, e.GetAddress())
			require.NotEmpty(t, e.GetDetail())
			require.WithinDuration(t, time.Now(), e.GetTime().AsTime(), time.Minute)
		}
		require.ElementsMatch(t, one.subjects, subjects, one.method)
	}
	for _, method := range append(methodsOf("flotilla.v1"), methodsOf("flotilla.admin.v1")...) {
		service := string(method.Parent().Name())
		if (service == "TenantService" || service == "AdminService" || strings.HasPrefix(service, "Settings")) && changes(method) {
			require.True(t, done[service+"."+string(method.Name())], "no test checks the audit entry of %s.%s", service, method.Name())
		}
	}
}

// doAct makes a call with the tenant's API key, or as an operator for admin services, and returns the request ID.
func doAct(t *testing.T, a *tenant, one act) (id string, err error) {
	t.Helper()
	base, credential, pkg := shared.node.APIURL(), a.key, "/flotilla.v1."
	if strings.Contains(one.method, "AdminService.") {
		base, credential, pkg = shared.node.OpsURL(), shared.owner, "/flotilla.admin.v1."
	}
	f, err := encode("proto", one.request)
	require.NoError(t, err)
	c := connect.NewClient[frame, frame](http1(""), base+pkg+strings.Replace(one.method, ".", "/", 1),
		connect.WithCodec(frames{"proto"}), connect.WithInterceptors(bearer(credential)))
	response, err := c.CallUnary(t.Context(), connect.NewRequest(f))
	if err != nil {
		return "", err
	}
	return response.Header().Get("Flotilla-Request-Id"), nil
}

// entriesOf returns all pages of the audit log, newest entry first.
func entriesOf(t *testing.T, request *adminv1.ListAuditRequest) []*adminv1.AuditEntry {
	t.Helper()
	var list []*adminv1.AuditEntry
	for {
		page, err := admin(shared.owner).ListAudit(context.WithoutCancel(t.Context()), request)
		require.NoError(t, err)
		list = append(list, page.GetEntries()...)
		if request.PageToken = page.GetNextPageToken(); request.GetPageToken() == "" {
			return list
		}
	}
}

// TestAuditLogPagination checks that the page size affects neither the entries nor their order.
func TestAuditLogPagination(t *testing.T) {
	t.Parallel()
	a := newTenant(t)
	for range 5 {
		for _, one := range acts(a, a.key)[:1] {
			_, err := doAct(t, a, one)
			_ = err // the names already exist after the first iteration
		}
	}
	all := entriesOf(t, &adminv1.ListAuditRequest{Tenant: a.name})
	require.Len(t, all, 4, "the tenant and its namespaces")
	small := entriesOf(t, &adminv1.ListAuditRequest{Tenant: a.name, PageSize: 1})
	require.Len(t, small, len(all))
	for i := range all {
		require.True(t, proto.Equal(all[i], small[i]))
		if i > 0 {
			require.False(t, all[i].GetTime().AsTime().After(all[i-1].GetTime().AsTime()))
		}
	}
	require.Empty(t, entriesOf(t, &adminv1.ListAuditRequest{Tenant: "nobody"}))
	_, err := admin(shared.owner).ListAudit(t.Context(), &adminv1.ListAuditRequest{PageToken: "../tenants/"})
	requireReason(t, err, flotillav1.Reason_REASON_INVALID_FIELD)
	require.ErrorContains(t, err, "page_token")
}
