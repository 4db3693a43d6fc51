package isolation

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	read  = tenancy.ActionRead
	write = tenancy.ActionWrite
	watch = tenancy.ActionWatch
	lease = tenancy.ActionLease
	lock  = tenancy.ActionLock
)

// The always function returns a request builder that returns m on every call.
func always(m proto.Message) func() proto.Message { return func() proto.Message { return m } }

// fresh is a counter for unique names.
var fresh atomic.Int64

func walkKey() []byte { return []byte(walkPrefix + "k") }

func keysUnder(prefix string) *flotillav1.KeyRange {
	return &flotillav1.KeyRange{Prefix: []byte(prefix)}
}

func putOperation(key []byte) *flotillav1.Operation {
	return &flotillav1.Operation{Operation: &flotillav1.Operation_Put{Put: &flotillav1.PutRequest{Key: key}}}
}

// awaitOne wraps a single request in an AwaitRequest.
func awaitOne(request proto.Message) *flotillav1.AwaitRequest {
	packed, err := anypb.New(request)
	if err != nil {
		panic(err) // the requests are hard-coded in the tests
	}
	return &flotillav1.AwaitRequest{Waits: []*flotillav1.Wait{{Id: 1, Request: packed}}}
}

// noSuchID is an API key ID that no tenant has.
const noSuchID = "aaaaaaaaaaaaaaaa"

// walkAPI returns the required permissions for each procedure on the API port.
func walkAPI() map[string]walked {
	leased := func(m proto.Message) walked { return walked{request: always(m), needs: lease, whole: true} }
	administers := func(m proto.Message) walked {
		return walked{request: always(m), needs: tenancy.ActionAdmin, tenant: true}
	}
	pushes := func(m proto.Message) walked {
		return walked{request: always(m), needs: tenancy.ActionQueuePush | tenancy.ActionQueueReceive}
	}
	table := map[string]walked{
		"KVService.Get":    {request: always(&flotillav1.GetRequest{Key: walkKey()}), needs: read},
		"KVService.Put":    {request: always(&flotillav1.PutRequest{Key: walkKey()}), needs: write},
		"KVService.Delete": {request: always(&flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: walkKey()}}), needs: write},
		"KVService.Range":  {request: always(&flotillav1.RangeRequest{Keys: keysUnder(walkPrefix)}), needs: read},
		"KVService.RangeStream": {
			request: always(&flotillav1.RangeStreamRequest{Range: &flotillav1.RangeRequest{Keys: keysUnder(walkPrefix)}}), needs: read,
		},
		"KVService.Txn": {request: always(&flotillav1.TxnRequest{
			Compare: []*flotillav1.Compare{compareKey(walkKey())}, Success: []*flotillav1.TxnOperation{inTxn(putOperation(walkKey()))},
		}), needs: read | write},
		"KVService.Compact":  {request: always(&flotillav1.CompactRequest{Revision: 2}), needs: write, whole: true},
		"KVService.Batch":    {request: always(&flotillav1.BatchRequest{Operations: []*flotillav1.Operation{putOperation(walkKey())}}), needs: write},
		"KVService.Pipeline": {request: always(&flotillav1.PipelineRequest{Operations: []*flotillav1.Operation{putOperation(walkKey())}}), needs: write},

		"LeaseService.GrantLease": leased(&flotillav1.GrantLeaseRequest{Ttl: durationpb.New(time.Minute)}),
		"LeaseService.KeepAlive":  leased(&flotillav1.KeepAliveRequest{Ids: []int64{1}}),
		"LeaseService.KeepAliveStream": leased(&flotillav1.KeepAliveStreamRequest{
			KeepAlive: &flotillav1.KeepAliveRequest{Ids: []int64{1}},
		}),
		"LeaseService.RevokeLease": leased(&flotillav1.RevokeLeaseRequest{Id: 1}),
		"LeaseService.GetLease":    leased(&flotillav1.GetLeaseRequest{Id: 1}),
		"LeaseService.ListLeases":  leased(&flotillav1.ListLeasesRequest{}),

		"ElectionService.Observe": {request: always(&flotillav1.ObserveRequest{Name: walkPrefix + "e"}), needs: lock, inspects: true},

		"RegistryService.ObserveService": {
			request: always(&flotillav1.ObserveServiceRequest{Service: walkPrefix + "s"}), needs: tenancy.ActionServiceResolve,
		},
		"ConfigService.ObserveConfigs": {
			request: always(&flotillav1.ObserveConfigsRequest{Names: []string{walkPrefix + "c"}}), needs: tenancy.ActionConfigRead,
		},
		"ConfigService.GetConfigStatus": {request: always(&flotillav1.GetConfigStatusRequest{Name: walkPrefix + "c"}), needs: tenancy.ActionConfigRead},
		"WorkGroupService.ObserveAssignment": {
			request: always(&flotillav1.ObserveAssignmentRequest{Name: walkPrefix + "g", Token: 1}), needs: tenancy.ActionWorkGroup,
		},

		"PushService.SetPushTarget": pushes(&flotillav1.SetPushTargetRequest{
			Queue: walkPrefix + "pushed", Settings: &flotillav1.PushSettings{Url: "https://receiver.invalid"}, Paused: true,
		}),
		"PushService.DeletePushTarget": pushes(&flotillav1.DeletePushTargetRequest{Queue: walkPrefix + "none"}),
		"PushService.PausePushTarget":  pushes(&flotillav1.PausePushTargetRequest{Queue: walkPrefix + "none"}),
		"PushService.ResumePushTarget": pushes(&flotillav1.ResumePushTargetRequest{Queue: walkPrefix + "none"}),
		"PushService.RotatePushSecret": pushes(&flotillav1.RotatePushSecretRequest{Queue: walkPrefix + "none"}),
		"PushService.TestPushTarget":   pushes(&flotillav1.TestPushTargetRequest{Queue: walkPrefix + "none"}),
		"PushService.GetPushTarget":    {request: always(&flotillav1.GetPushTargetRequest{Queue: walkPrefix + "none"}), needs: tenancy.ActionQueueReceive, inspects: true},
		"PushService.ListPushTargets":  {request: always(&flotillav1.ListPushTargetsRequest{Prefix: walkPrefix}), needs: tenancy.ActionQueueReceive, inspects: true},

		"TriggerService.SetTrigger": {request: always(&flotillav1.SetTriggerRequest{
			Name: walkPrefix + "t", Settings: &flotillav1.TriggerSettings{Prefix: []byte(walkPrefix), Queue: walkPrefix + "changes"}, Paused: true,
		}), needs: watch | tenancy.ActionQueueSend},
		"TriggerService.DeleteTrigger": {request: always(&flotillav1.DeleteTriggerRequest{Name: walkPrefix + "none"}), needs: tenancy.ActionQueueSend},
		"TriggerService.PauseTrigger":  {request: always(&flotillav1.PauseTriggerRequest{Name: walkPrefix + "none"}), needs: tenancy.ActionQueueSend},
		"TriggerService.ResumeTrigger": {request: always(&flotillav1.ResumeTriggerRequest{Name: walkPrefix + "none"}), needs: tenancy.ActionQueueSend},
		"TriggerService.GetTrigger":    {request: always(&flotillav1.GetTriggerRequest{Name: walkPrefix + "none"}), needs: tenancy.ActionQueueSend, inspects: true},
		"TriggerService.ListTriggers":  {request: always(&flotillav1.ListTriggersRequest{Prefix: walkPrefix}), needs: tenancy.ActionQueueSend, inspects: true},

		"WaitService.Await": {request: always(awaitOne(&flotillav1.AwaitLockRequest{Name: walkPrefix + "l", Token: 1})), needs: lock},

		"WatchService.Watch": {request: always(&flotillav1.WatchRequest{Request: &flotillav1.WatchRequest_Create{
			Create: &flotillav1.WatchCreate{Target: &flotillav1.WatchCreate_Range{Range: keysUnder(walkPrefix)}, PrevKv: true},
		}}), needs: watch},
		"WatchService.WatchOne": {request: always(&flotillav1.WatchOneRequest{
			Watch: &flotillav1.WatchCreate{Target: &flotillav1.WatchCreate_Key{Key: walkKey()}},
		}), needs: watch},
		"WatchService.WatchMany": {request: always(&flotillav1.WatchManyRequest{Watches: []*flotillav1.WatchCreate{
			{Target: &flotillav1.WatchCreate_Key{Key: walkKey()}},
		}}), needs: watch},

		"TenantService.GetLimits": {request: always(&flotillav1.GetLimitsRequest{}), needs: read, anybody: "SDKs cut their requests to size by the limits"},
		"TenantService.GetUsage":  administers(&flotillav1.GetUsageRequest{}),
		"TenantService.CreateNamespaces": {request: func() proto.Message {
			return &flotillav1.CreateNamespacesRequest{Names: []string{fmt.Sprintf("walked-%d", fresh.Add(1))}}
		}, needs: tenancy.ActionAdmin, tenant: true},
		"TenantService.ListNamespaces":   administers(&flotillav1.ListNamespacesRequest{}),
		"TenantService.DeleteNamespaces": administers(&flotillav1.DeleteNamespacesRequest{Names: []string{"none"}}),
		"TenantService.CreateAPIKey":     administers(&flotillav1.CreateAPIKeyRequest{}),
		"TenantService.ListAPIKeys":      administers(&flotillav1.ListAPIKeysRequest{}),
		"TenantService.RotateAPIKey":     administers(&flotillav1.RotateAPIKeyRequest{Id: noSuchID}),
		"TenantService.RevokeAPIKey":     administers(&flotillav1.RevokeAPIKeyRequest{Id: noSuchID}),
		"TenantService.SetIssuer": administers(&flotillav1.SetIssuerRequest{Issuer: &flotillav1.Issuer{
			Name: "walked", Issuer: "https://issuer.example", Rules: []*flotillav1.IssuerRule{{
				Claims: map[string]string{"sub": "x"}, Permissions: []*flotillav1.Permission{{Actions: []flotillav1.Action{flotillav1.Action_ACTION_READ}}},
			}},
		}}),
		"TenantService.ListIssuers":  administers(&flotillav1.ListIssuersRequest{}),
		"TenantService.DeleteIssuer": administers(&flotillav1.DeleteIssuerRequest{Name: "none"}),
		"TenantService.SetOrigins":   administers(&flotillav1.SetOriginsRequest{Origins: []string{"https://app.example.com"}}),
		"TenantService.ListOrigins":  administers(&flotillav1.ListOriginsRequest{}),

		"SSOService.GetSSOProvider": administers(&flotillav1.GetSSOProviderRequest{}),
		"SSOService.SetSSOProvider": administers(&flotillav1.SetSSOProviderRequest{
			Provider: &flotillav1.SSOProvider{Issuer: "https://issuer.invalid", ClientId: "c"}, IfVersion: new(uint64(7)),
		}),
		"SSOService.DeleteSSOProvider": administers(&flotillav1.DeleteSSOProviderRequest{}),
		"SSOService.ListSSOSessions":   administers(&flotillav1.ListSSOSessionsRequest{}),
		"SSOService.RevokeSSOSessions": administers(&flotillav1.RevokeSSOSessionsRequest{Target: &flotillav1.RevokeSSOSessionsRequest_Id{Id: noSuchID}}),
		"SSOService.OffboardPerson":    administers(&flotillav1.OffboardPersonRequest{Person: "ann@example.com"}),
		"SSOService.GetSSOSession":     {request: always(&flotillav1.GetSSOSessionRequest{}), needs: read, anybody: "it describes only the caller"},

		"QuotaService.GetQuotaUsage": administers(&flotillav1.GetQuotaUsageRequest{}),
		"TopService.GetTop":          administers(&flotillav1.GetTopRequest{}),

		"SettingsService.GetTenant":       administers(&flotillav1.GetTenantRequest{}),
		"SettingsService.UpdateTenant":    administers(&flotillav1.UpdateTenantRequest{}),
		"SettingsService.UpdateNamespace": administers(&flotillav1.UpdateNamespaceRequest{Name: "default"}),
		"SettingsService.UpdateAPIKey":    administers(&flotillav1.UpdateAPIKeyRequest{Id: noSuchID}),
		"SettingsService.GetAllowList":    administers(&flotillav1.GetAllowListRequest{}),
		"SettingsService.SetAllowList":    administers(&flotillav1.SetAllowListRequest{}),
		"SettingsService.ListAudit":       administers(&flotillav1.ListAuditRequest{}),

		"AuthService.ExchangeToken": {request: always(&flotillav1.ExchangeTokenRequest{}), needs: read, anybody: "a token allows no more than its key"},
		"AuthService.WhoAmI":        {request: always(&flotillav1.WhoAmIRequest{}), needs: read, anybody: "it describes only the caller's credential"},
	}
	for _, method := range methodsOf("flotilla.v1") {
		if op := operationOf(method); op != nil {
			table[string(method.Parent().Name())+"."+string(method.Name())] = walkedCall(op)
		}
	}
	return table
}

// TestEveryRPCOnTheAPIPortRejectsInvalidCredentials calls every procedure over every protocol with each invalid credential.
func TestEveryRPCOnTheAPIPortRejectsInvalidCredentials(t *testing.T) {
	t.Parallel()
	table, methods := walkAPI(), methodsOf("flotilla.v1")
	known(t, table, methods)
	wrong := wrongOf(t, newTenant(t))
	for _, method := range methods {
		row := table[string(method.Parent().Name())+"."+string(method.Name())]
		for _, protocol := range protocolsOf(shared.node.APIURL(), newPlace()) {
			if !protocol.speaks(method) {
				continue
			}
			for name, credential := range wrong {
				requireVerdict(t, unauthenticated, protocol, method, protocol.name+" with "+name, credential, row.request())
			}
		}
	}
}

// TestEveryRPCOnTheAPIPortRequiresItsPermissions checks the permissions of every RPC. A call with exactly the required permissions must be
// accepted. A call with all permissions except those must be rejected.
func TestEveryRPCOnTheAPIPortRequiresItsPermissions(t *testing.T) {
	t.Parallel()
	w := newWalker(t)
	_, err := as(w.tenant.key).kv.Put(t.Context(), &flotillav1.PutRequest{Key: walkKey()})
	require.NoError(t, err)
	table := walkAPI()
	for _, method := range methodsOf("flotilla.v1") {
		name := string(method.Parent().Name()) + "." + string(method.Name())
		row := table[name]
		for _, protocol := range protocolsOf(shared.node.APIURL(), "") {
			switch {
			case !protocol.speaks(method):
			case name == "AuthService.ExchangeToken":
				requireVerdict(t, served, protocol, method, "a key", w.tenant.key, row.request())
				for i, credential := range w.credentials(t, row.enough()) {
					requireVerdict(t, []verdict{served, denied}[i], protocol, method, "a key, a token", credential, row.request())
				}
			case row.anybody != "":
				for name, permissions := range row.short() {
					for _, credential := range w.credentials(t, permissions) {
						requireVerdict(t, served, protocol, method, name, credential, row.request())
					}
				}
			default:
				w.permissions(t, protocol, method, row)
			}
		}
	}
}
