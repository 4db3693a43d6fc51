package isolation

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/proto/gen/etcd/v3electionpb"
	"github.com/flotillakv/flotilla/proto/gen/etcd/v3lockpb"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// A step is one call in the test script.
type step struct {
	// method is a name such as "KVService.Put". Methods of etcd services are called on the etcd port.
	method   string
	requests []proto.Message
	// The varies field, if set, explains why the response is not compared.
	varies string
}

func call(method string, requests ...proto.Message) step {
	return step{method: method, requests: requests}
}

// The script function returns a sequence of calls that covers every RPC of the API and etcd ports. All tenants use the same names, keys
// and IDs. Each tenant's values contain its own marker string (mark), so that a leak is recognizable. All markers must have the same
// length.
func script(mark string) []step {
	key, value := func(name string) []byte { return []byte("app/" + name) }, []byte(mark)
	all := &flotillav1.KeyRange{Prefix: []byte("app/")}
	put := func(name string) *flotillav1.PutRequest {
		return &flotillav1.PutRequest{Key: key(name), Value: value, RequestId: "request-" + name, PrevKv: true}
	}
	op := func(p *flotillav1.PutRequest) *flotillav1.Operation {
		return &flotillav1.Operation{Id: 1, Operation: &flotillav1.Operation_Put{Put: p}}
	}
	issuer := &flotillav1.Issuer{Name: "ci", Issuer: "https://ci.example", Rules: []*flotillav1.IssuerRule{{
		Claims: map[string]string{"sub": mark}, Permissions: []*flotillav1.Permission{{Actions: []flotillav1.Action{flotillav1.Action_ACTION_READ}}},
	}}}
	var steps []step
	add := func(more ...step) { steps = append(steps, more...) }
	add(
		call("TenantService.GetLimits", &flotillav1.GetLimitsRequest{}),
		call("TenantService.CreateNamespaces", &flotillav1.CreateNamespacesRequest{Names: []string{"a", "a-b", "zone"}}),
		call("TenantService.CreateNamespaces", &flotillav1.CreateNamespacesRequest{Names: []string{"a"}}),
		call("TenantService.ListNamespaces", &flotillav1.ListNamespacesRequest{PageSize: 2}),
		call("TenantService.ListNamespaces", &flotillav1.ListNamespacesRequest{PageToken: "a-b"}),
		call("TenantService.SetIssuer", &flotillav1.SetIssuerRequest{Issuer: issuer}),
		call("TenantService.ListIssuers", &flotillav1.ListIssuersRequest{}),
		call("TenantService.SetOrigins", &flotillav1.SetOriginsRequest{Origins: []string{"https://" + mark + ".example"}}),
		call("TenantService.ListOrigins", &flotillav1.ListOriginsRequest{}),
		// tests/sso checks the isolation of tenants that have a single sign-on provider.
		call("SSOService.SetSSOProvider", &flotillav1.SetSSOProviderRequest{
			Provider: &flotillav1.SSOProvider{Issuer: "https://issuer.invalid", ClientId: "c"}, IfVersion: new(uint64(7)),
		}),
		call("SSOService.GetSSOProvider", &flotillav1.GetSSOProviderRequest{}),
		call("SSOService.GetSSOSession", &flotillav1.GetSSOSessionRequest{}),
		call("SSOService.ListSSOSessions", &flotillav1.ListSSOSessionsRequest{}),
		call("SSOService.RevokeSSOSessions", &flotillav1.RevokeSSOSessionsRequest{Target: &flotillav1.RevokeSSOSessionsRequest_Id{Id: noSuchID}}),
		call("SSOService.OffboardPerson", &flotillav1.OffboardPersonRequest{Person: "ann@example.com"}),
		call("SSOService.DeleteSSOProvider", &flotillav1.DeleteSSOProviderRequest{}),
		call("TenantService.CreateAPIKey", &flotillav1.CreateAPIKeyRequest{Description: mark, ExpireTime: timestamppb.New(time.Now().Add(time.Hour))}),
		call("TenantService.ListAPIKeys", &flotillav1.ListAPIKeysRequest{}),
		call("TenantService.RotateAPIKey", &flotillav1.RotateAPIKeyRequest{Id: noSuchID}),
		call("TenantService.RevokeAPIKey", &flotillav1.RevokeAPIKeyRequest{Id: noSuchID}),
		call("AuthService.ExchangeToken", &flotillav1.ExchangeTokenRequest{}),
		call("AuthService.WhoAmI", &flotillav1.WhoAmIRequest{}),

		call("LeaseService.GrantLease", &flotillav1.GrantLeaseRequest{Id: 7, Ttl: durationpb.New(time.Hour)}),
		call("LeaseService.GrantLease", &flotillav1.GrantLeaseRequest{Id: 7, Ttl: durationpb.New(time.Hour)}),
		call("KVService.Put", put("a")), call("KVService.Put", put("a")), call("KVService.Put", put("b")),
		call("KVService.Add", &flotillav1.AddRequest{Key: key("a"), Delta: 1}), call("KVService.Add", &flotillav1.AddRequest{Key: key("number"), Delta: 1}),
		call("KVService.Put", &flotillav1.PutRequest{Key: key("leased"), Value: value, Lease: 7}),
		call("KVService.Put", &flotillav1.PutRequest{Key: key("leased"), Value: value, Lease: 8}),
		call("KVService.Get", &flotillav1.GetRequest{Key: key("a")}),
		call("KVService.GetWithTTL", &flotillav1.GetWithTTLRequest{Key: key("a")}), call("KVService.ExtendTTL", &flotillav1.ExtendTTLRequest{Key: key("a")}),
		call("KVService.Get", &flotillav1.GetRequest{Key: key("a"), Revision: 99}),
		call("KVService.Get", &flotillav1.GetRequest{Key: key("a"), Namespace: "none"}),
		call("KVService.Txn", &flotillav1.TxnRequest{
			Compare: []*flotillav1.Compare{compareKey(key("c"))}, Success: []*flotillav1.TxnOperation{inTxn(op(put("d")))},
			Failure: []*flotillav1.TxnOperation{inTxn(op(put("c")))},
		}),
		call("KVService.Range", &flotillav1.RangeRequest{Keys: &flotillav1.KeyRange{}, CountTotal: true}),
		call("KVService.RangeStream", &flotillav1.RangeStreamRequest{Range: &flotillav1.RangeRequest{Keys: all, Limit: 2}}),
		call("KVService.Batch", &flotillav1.BatchRequest{Operations: []*flotillav1.Operation{op(put("e"))}}),
		call("KVService.Pipeline", &flotillav1.PipelineRequest{Operations: []*flotillav1.Operation{op(put("f"))}}),
		call("WatchService.Watch", watchCreate(&flotillav1.WatchCreate{Target: &flotillav1.WatchCreate_Range{Range: all}, PrevKv: true}),
			&flotillav1.WatchRequest{Request: &flotillav1.WatchRequest_Progress{Progress: &flotillav1.WatchProgress{WatchId: 1}}}),
		call("WatchService.WatchOne", &flotillav1.WatchOneRequest{Watch: &flotillav1.WatchCreate{
			Target: &flotillav1.WatchCreate_Range{Range: &flotillav1.KeyRange{}}, StartRevision: 2,
		}}),
		call("WatchService.WatchMany", &flotillav1.WatchManyRequest{Watches: []*flotillav1.WatchCreate{{
			Target: &flotillav1.WatchCreate_Range{Range: &flotillav1.KeyRange{}}, StartRevision: 2,
		}}}),
		call("LeaseService.GetLease", &flotillav1.GetLeaseRequest{Id: 7, Keys: true}),
		call("LeaseService.GetLease", &flotillav1.GetLeaseRequest{Id: 8}),
		call("LeaseService.ListLeases", &flotillav1.ListLeasesRequest{}),
		call("LeaseService.KeepAlive", &flotillav1.KeepAliveRequest{Ids: []int64{7, 8}}),
		call("LeaseService.KeepAliveStream", &flotillav1.KeepAliveStreamRequest{KeepAlive: &flotillav1.KeepAliveRequest{Ids: []int64{7, 8}}}),
		call("LockService.AcquireLock", &flotillav1.AcquireLockRequest{Name: "lock", Lease: 7}),
		call("LockService.AcquireLock", &flotillav1.AcquireLockRequest{Name: "lock", Lease: 7}),
		call("LockService.AcquireLock", &flotillav1.AcquireLockRequest{Name: "other", Lease: 8}),
		call("LockService.GetLock", &flotillav1.GetLockRequest{Name: "lock"}),
		call("LockService.ListLocks", &flotillav1.ListLocksRequest{}),
		call("KVService.Put", &flotillav1.PutRequest{Key: key("fenced"), Value: value, Fence: &flotillav1.Fence{Lock: "lock", Token: 1}}),
		call("LockService.AcquireLock", &flotillav1.AcquireLockRequest{Name: "lock", Lease: 7, LineUp: true}),
		call("LockService.AcquireLock", &flotillav1.AcquireLockRequest{Name: "lock", Lease: 7, Permits: 2}),
		call("LockService.AwaitLock", &flotillav1.AwaitLockRequest{Name: "lock", Token: 2}),
		call("LockService.ReleaseLock", &flotillav1.ReleaseLockRequest{Name: "lock", Token: 1}),
		call("LockService.ReleaseLock", &flotillav1.ReleaseLockRequest{Name: "lock", Token: 1}),
		call("LockService.AwaitLock", &flotillav1.AwaitLockRequest{Name: "lock", Token: 2}),
		call("WaitService.Await", awaitOne(&flotillav1.AwaitLockRequest{Name: "lock", Token: 2})),
		call("WaitService.Await", awaitOne(&flotillav1.AwaitLockRequest{Name: "lock", Token: 1})),
		call("LockService.ForceReleaseLock", &flotillav1.ForceReleaseLockRequest{Name: "lock"}),
		call("ElectionService.Campaign", &flotillav1.CampaignRequest{Name: "election", Lease: 7, Value: value}),
		call("ElectionService.Campaign", &flotillav1.CampaignRequest{Name: "election", Lease: 7, LineUp: true}),
		call("ElectionService.AwaitLeadership", &flotillav1.AwaitLeadershipRequest{Name: "election", Token: 3}),
		call("ElectionService.Leader", &flotillav1.LeaderRequest{Name: "election"}),
		call("ElectionService.Observe", &flotillav1.ObserveRequest{Name: "election"}),
		call("ElectionService.Proclaim", &flotillav1.ProclaimRequest{Name: "election", Token: 3, Value: value}),
		call("ElectionService.Resign", &flotillav1.ResignRequest{Name: "election", Token: 3}),
	)
	add(queueScript(value)...)
	add(discoveryScript(value)...)
	add(rateLimitScript()...)
	add(
		call("KVService.Compact", &flotillav1.CompactRequest{Revision: 3}),
		call("KVService.Delete", &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: key("f")}, PrevKv: true}),
	)
	add(etcdScript(mark)...)
	add(
		call("LeaseService.RevokeLease", &flotillav1.RevokeLeaseRequest{Id: 7}),
		call("LeaseService.RevokeLease", &flotillav1.RevokeLeaseRequest{Id: 7}),
		call("KVService.Delete", &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Range{Range: &flotillav1.KeyRange{}}}),
		call("TenantService.DeleteIssuer", &flotillav1.DeleteIssuerRequest{Name: "ci"}),
		call("TenantService.DeleteNamespaces", &flotillav1.DeleteNamespacesRequest{Names: []string{"a", "zone"}}),
		call("TenantService.DeleteNamespaces", &flotillav1.DeleteNamespacesRequest{Names: []string{"a"}}),
		call("TenantService.ListNamespaces", &flotillav1.ListNamespacesRequest{}),
		call("SettingsService.GetTenant", &flotillav1.GetTenantRequest{}),
		call("SettingsService.UpdateTenant", &flotillav1.UpdateTenantRequest{DeletionProtection: new(true)}),
		call("SettingsService.UpdateNamespace", &flotillav1.UpdateNamespaceRequest{Name: "a-b", DeletionProtection: new(true)}),
		call("SettingsService.UpdateAPIKey", &flotillav1.UpdateAPIKeyRequest{Id: noSuchID}),
		call("SettingsService.GetAllowList", &flotillav1.GetAllowListRequest{}),
		call("SettingsService.SetAllowList", &flotillav1.SetAllowListRequest{Ranges: []string{"127.0.0.0/8"}}),
		step{"SettingsService.ListAudit", []proto.Message{&flotillav1.ListAuditRequest{}}, "it has times and random IDs"},
		step{"TenantService.GetUsage", []proto.Message{&flotillav1.GetUsageRequest{}}, "it is counted in the background"},
		step{"TopService.GetTop", []proto.Message{&flotillav1.GetTopRequest{}}, "it has rates"},
		step{"QuotaService.GetQuotaUsage", []proto.Message{&flotillav1.GetQuotaUsageRequest{}}, "it has rates"},
	)
	return steps
}

// queueScript returns the steps of the test script that cover queues and schedules.
func queueScript(value []byte) []step {
	schedule := &flotillav1.Schedule{
		Name: "schedule", When: &flotillav1.Schedule_Every{Every: durationpb.New(time.Hour)}, Queue: "queue", Body: value, Overlap: flotillav1.Overlap_OVERLAP_ALLOW,
	}
	// A receipt contains nothing tenant-specific, so the script can compute it in advance.
	receipt := func(which int, id uint64, group string) string {
		hash := fnv.New32a()
		_, _ = hash.Write(append(binary.BigEndian.AppendUint64([]byte(group), id), value...))
		return fmt.Sprintf("8-%d-%s", which, strconv.FormatUint(uint64(hash.Sum32()), 36))
	}
	first, second := receipt(0, 5, ""), receipt(1, 6, "group")
	setTarget := call("PushService.SetPushTarget", &flotillav1.SetPushTargetRequest{
		Queue: "pushed", Settings: &flotillav1.PushSettings{Url: "https://receiver.invalid/" + string(value)}, Paused: true,
	})
	setTarget.varies = "the secret is random"
	setTrigger := call("TriggerService.SetTrigger", &flotillav1.SetTriggerRequest{Name: "trigger", Settings: &flotillav1.TriggerSettings{Prefix: value, Queue: "changes"}})
	setTrigger.varies = "it names the API key"
	return []step{
		call("QueueService.SetQueue", &flotillav1.SetQueueRequest{Queue: "queue", Settings: &flotillav1.QueueSettings{DeliveriesMax: 1, DeadLetterQueue: "dead"}}),
		call("QueueService.SendMessages", &flotillav1.SendMessagesRequest{Queue: "queue", Messages: []*flotillav1.NewMessage{
			{Body: value, DedupId: "1"}, {Body: value, DedupId: "1"}, {Body: value, Group: "group"}, {Body: value}, {Priority: 10},
		}}),
		call("QueueService.PeekMessages", &flotillav1.PeekMessagesRequest{Queue: "queue"}),
		call("QueueService.ReceiveMessages", &flotillav1.ReceiveMessagesRequest{Queue: "queue", Limit: 2, Lease: 7}),
		call("QueueService.ExtendMessages", &flotillav1.ExtendMessagesRequest{Queue: "queue", Receipts: []string{first, "1-0-0"}}),
		call("QueueService.AckMessages", &flotillav1.AckMessagesRequest{Queue: "queue", Receipts: []string{first, first}}),
		call("QueueService.NackMessages", &flotillav1.NackMessagesRequest{Queue: "queue", Receipts: []string{second, "8-2-0"}}),
		call("QueueService.AwaitMessages", &flotillav1.AwaitMessagesRequest{Queue: "queue"}),
		call("QueueService.GetQueue", &flotillav1.GetQueueRequest{Queue: "queue"}),
		call("QueueService.ListQueues", &flotillav1.ListQueuesRequest{}),
		call("QueueService.GetMessage", &flotillav1.GetMessageRequest{Queue: "queue", Id: 7}),
		call("JobService.GetJob", &flotillav1.GetJobRequest{Queue: "queue", Id: 7}),
		call("JobService.ListJobs", &flotillav1.ListJobsRequest{Queue: "queue", State: flotillav1.JobState_JOB_STATE_READY}),
		call("QueueService.RescheduleMessage", &flotillav1.RescheduleMessageRequest{Queue: "queue", Id: 7, Delay: durationpb.New(time.Hour)}),
		call("QueueService.CancelMessage", &flotillav1.CancelMessageRequest{Queue: "queue", Id: 7}),
		call("QueueService.RedriveMessage", &flotillav1.RedriveMessageRequest{Queue: "dead", Id: 6}),
		call("QueueService.RedriveMessages", &flotillav1.RedriveMessagesRequest{Queue: "dead"}),
		call("QueueService.ResumeGroup", &flotillav1.ResumeGroupRequest{Queue: "queue"}),
		call("QueueService.PauseQueue", &flotillav1.PauseQueueRequest{Queue: "queue"}),
		call("QueueService.UnpauseQueue", &flotillav1.UnpauseQueueRequest{Queue: "queue"}),
		call("QueueService.SetGroupLimits", &flotillav1.SetGroupLimitsRequest{Queue: "queue", Group: "limited", InFlightMax: new(uint32(1))}),
		call("QueueService.ListGroups", &flotillav1.ListGroupsRequest{Queue: "queue"}),
		call("QueueService.PurgeQueue", &flotillav1.PurgeQueueRequest{Queue: "dead"}),
		call("PushService.ListPushTargets", &flotillav1.ListPushTargetsRequest{}),
		call("PushService.GetPushTarget", &flotillav1.GetPushTargetRequest{Queue: "pushed"}),
		call("PushService.PausePushTarget", &flotillav1.PausePushTargetRequest{Queue: "pushed"}),
		call("PushService.ResumePushTarget", &flotillav1.ResumePushTargetRequest{Queue: "pushed"}),
		call("PushService.RotatePushSecret", &flotillav1.RotatePushSecretRequest{Queue: "pushed"}),
		call("PushService.DeletePushTarget", &flotillav1.DeletePushTargetRequest{Queue: "pushed"}),
		call("PushService.TestPushTarget", &flotillav1.TestPushTargetRequest{Queue: "none"}),
		setTarget,
		call("ScheduleService.PutSchedule", &flotillav1.PutScheduleRequest{Schedule: schedule}),
		call("ScheduleService.RunSchedule", &flotillav1.RunScheduleRequest{Name: "schedule"}),
		call("ScheduleService.PauseSchedule", &flotillav1.PauseScheduleRequest{Name: "schedule"}),
		call("ScheduleService.GetSchedule", &flotillav1.GetScheduleRequest{Name: "schedule"}),
		call("ScheduleService.ListSchedules", &flotillav1.ListSchedulesRequest{}),
		call("ScheduleService.ListRuns", &flotillav1.ListRunsRequest{Name: "schedule"}),
		call("ScheduleService.DeleteSchedule", &flotillav1.DeleteScheduleRequest{Name: "other"}),
		call("ScheduleService.RunSchedule", &flotillav1.RunScheduleRequest{Name: "other"}),
		call("TriggerService.ListTriggers", &flotillav1.ListTriggersRequest{}),
		call("TriggerService.GetTrigger", &flotillav1.GetTriggerRequest{Name: "trigger"}),
		call("TriggerService.PauseTrigger", &flotillav1.PauseTriggerRequest{Name: "trigger"}),
		call("TriggerService.ResumeTrigger", &flotillav1.ResumeTriggerRequest{Name: "trigger"}),
		call("TriggerService.DeleteTrigger", &flotillav1.DeleteTriggerRequest{Name: "trigger"}),
		setTrigger,
	}
}

// discoveryScript returns the steps of the test script that cover services, configuration and work groups.
func discoveryScript(value []byte) []step {
	instance := &flotillav1.Instance{Service: "service", Id: "1", Address: "127.0.0.1", Port: 80, Metadata: map[string]string{"mark": string(value)}}
	group := &flotillav1.WorkGroupSettings{Partitions: 3}
	text := func(body string) *flotillav1.PublishConfigRequest {
		return &flotillav1.PublishConfigRequest{Name: "config", Body: append([]byte(body), value...), ContentType: "text", Comment: string(value)}
	}
	rolled := text("b")
	rolled.Rollout = &flotillav1.Rollout{Labels: map[string]string{"mark": string(value)}}
	return []step{
		call("RegistryService.RegisterInstance", &flotillav1.RegisterInstanceRequest{Instance: instance, Lease: 7}),
		call("RegistryService.RegisterInstance", &flotillav1.RegisterInstanceRequest{Instance: instance, Lease: 8}),
		call("RegistryService.SetHealth", &flotillav1.SetHealthRequest{Service: "service", Id: "1", Health: flotillav1.Health_HEALTH_WARNING, Note: string(value)}),
		call("RegistryService.SetService", &flotillav1.SetServiceRequest{Service: "service", Settings: &flotillav1.ServiceSettings{KeepPercent: 50}}),
		call("RegistryService.AwaitInstance", &flotillav1.AwaitInstanceRequest{Service: "service", Id: "1", Token: 1}),
		call("RegistryService.ResolveService", &flotillav1.ResolveServiceRequest{Service: "service"}),
		call("RegistryService.ObserveService", &flotillav1.ObserveServiceRequest{Service: "service"}),
		call("RegistryService.ListServices", &flotillav1.ListServicesRequest{}),
		call("RegistryService.DeregisterInstance", &flotillav1.DeregisterInstanceRequest{Service: "service", Id: "2"}),
		call("ConfigService.PublishConfig", text("a")), call("ConfigService.PublishConfig", rolled), call("ConfigService.PublishConfig", text("c")),
		call("ConfigService.GetConfig", &flotillav1.GetConfigRequest{Name: "config"}),
		call("ConfigService.FetchConfigs", &flotillav1.FetchConfigsRequest{Names: []string{"config", "other"}, Labels: map[string]string{"mark": string(value)}}),
		call("ConfigService.ObserveConfigs", &flotillav1.ObserveConfigsRequest{Names: []string{"config"}}),
		call("ConfigService.GetConfigStatus", &flotillav1.GetConfigStatusRequest{Name: "unwatched"}),
		call("ConfigService.ListConfigs", &flotillav1.ListConfigsRequest{}),
		call("ConfigService.ListConfigVersions", &flotillav1.ListConfigVersionsRequest{Name: "config"}),
		call("ConfigService.DiffConfig", &flotillav1.DiffConfigRequest{Name: "config"}),
		call("ConfigService.SetRollout", &flotillav1.SetRolloutRequest{Name: "config", Rollout: &flotillav1.Rollout{Version: 2}}),
		call("ConfigService.EndRollout", &flotillav1.EndRolloutRequest{Name: "config", Version: 2}),
		call("ConfigService.RollbackConfig", &flotillav1.RollbackConfigRequest{Name: "config", Version: 1}),
		call("ConfigService.DeleteConfig", &flotillav1.DeleteConfigRequest{Name: "other"}),
		call("WorkGroupService.SetWorkGroup", &flotillav1.SetWorkGroupRequest{Name: "group", Settings: group}),
		call("WorkGroupService.JoinWorkGroup", &flotillav1.JoinWorkGroupRequest{Name: "group", Worker: string(value), Lease: 7}),
		call("WorkGroupService.JoinWorkGroup", &flotillav1.JoinWorkGroupRequest{Name: "other", Worker: "a", Lease: 7}),
		call("WorkGroupService.AwaitAssignment", &flotillav1.AwaitAssignmentRequest{Name: "group", Token: 1}),
		call("WorkGroupService.ObserveAssignment", &flotillav1.ObserveAssignmentRequest{Name: "group", Token: 1}),
		call("WorkGroupService.ReleasePartitions", &flotillav1.ReleasePartitionsRequest{Name: "group", Token: 1, PartitionTokens: []uint64{1}}),
		call("WorkGroupService.ReportProgress", &flotillav1.ReportProgressRequest{Name: "group", Token: 1}),
		call("WorkGroupService.GetWorkGroup", &flotillav1.GetWorkGroupRequest{Name: "group"}),
		call("WorkGroupService.ListWorkGroups", &flotillav1.ListWorkGroupsRequest{}),
		call("WorkGroupService.LeaveWorkGroup", &flotillav1.LeaveWorkGroupRequest{Name: "group", Token: 1}),
		call("WorkGroupService.DeleteWorkGroup", &flotillav1.DeleteWorkGroupRequest{Name: "other"}),
	}
}

// rateLimitScript returns the steps of the test script that use a rate limiter. They consume a token, so a token bucket that tenants
// wrongly shared would show up in the responses.
func rateLimitScript() []step {
	limit := &flotillav1.RateLimit{Name: "limit", Rate: 1, Period: durationpb.New(24 * time.Hour), Burst: 100}
	return []step{
		call("RateLimitService.CheckRateLimit", &flotillav1.CheckRateLimitRequest{Limit: limit}),
		call("RateLimitService.RefundRateLimit", &flotillav1.RefundRateLimitRequest{Limit: limit}),
		call("RateLimitService.ResetRateLimit", &flotillav1.ResetRateLimitRequest{Name: "limit"}),
		call("RateLimitService.CheckRateLimit", &flotillav1.CheckRateLimitRequest{Limit: limit}),
		call("RateLimitService.GetRateLimit", &flotillav1.GetRateLimitRequest{Limit: limit}),
	}
}

func watchCreate(c *flotillav1.WatchCreate) *flotillav1.WatchRequest {
	return &flotillav1.WatchRequest{Request: &flotillav1.WatchRequest_Create{Create: c}}
}

// etcdScript returns the steps of the test script that call the etcd port.
func etcdScript(mark string) []step {
	key, end, value := []byte("app/"), []byte("app0"), []byte(mark)
	queue, candidate := []byte("queue"), []byte("candidate")
	leader := &v3electionpb.LeaderKey{Name: candidate, Key: []byte("candidate/7"), Rev: 99, Lease: 7}
	steps := []step{
		call("KV.Put", &pb.PutRequest{Key: []byte("app/etcd"), Value: value, PrevKv: true}),
		call("KV.Range", &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}),
		call("KV.Range", &pb.RangeRequest{Key: key, Revision: 99}),
		call("KV.RangeStream", &pb.RangeRequest{Key: key, RangeEnd: end}),
		call("KV.Txn", &pb.TxnRequest{Success: []*pb.RequestOp{etcdPut(&pb.PutRequest{Key: []byte("app/txn"), Value: value})}}),
		call("KV.DeleteRange", &pb.DeleteRangeRequest{Key: []byte("app/b"), PrevKv: true}),
		call("KV.Compact", &pb.CompactionRequest{Revision: 4}),
		call("Watch.Watch", &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: key, RangeEnd: end}}},
			&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}),
		call("Lease.LeaseGrant", &pb.LeaseGrantRequest{ID: 9, TTL: 3600}),
		call("Lease.LeaseGrant", &pb.LeaseGrantRequest{ID: 7, TTL: 3600}),
		call("Lease.LeaseKeepAlive", &pb.LeaseKeepAliveRequest{ID: 7}, &pb.LeaseKeepAliveRequest{ID: 8}),
		call("Lease.LeaseLeases", &pb.LeaseLeasesRequest{}),
		{"Lease.LeaseTimeToLive", []proto.Message{&pb.LeaseTimeToLiveRequest{ID: 7, Keys: true}}, "time passes"},
		call("Lease.LeaseTimeToLive", &pb.LeaseTimeToLiveRequest{ID: 8, Keys: true}),
		call("Lease.LeaseRevoke", &pb.LeaseRevokeRequest{ID: 9}), call("Lease.LeaseRevoke", &pb.LeaseRevokeRequest{ID: 9}),
		call("Lock.Lock", &v3lockpb.LockRequest{Name: queue, Lease: 7}),
		call("Lock.Unlock", &v3lockpb.UnlockRequest{Key: []byte("queue/7")}),
		call("Election.Leader", &v3electionpb.LeaderRequest{Name: candidate}),
		call("Election.Campaign", &v3electionpb.CampaignRequest{Name: candidate, Lease: 7, Value: value}),
		call("Election.Leader", &v3electionpb.LeaderRequest{Name: candidate}),
		call("Election.Observe", &v3electionpb.LeaderRequest{Name: candidate}),
		call("Election.Proclaim", &v3electionpb.ProclaimRequest{Leader: leader, Value: value}),
		call("Election.Resign", &v3electionpb.ResignRequest{Leader: leader}),
		call("Cluster.MemberList", &pb.MemberListRequest{}),
		{"Maintenance.Status", []proto.Message{&pb.StatusRequest{}}, "the size includes variable-length timestamps"},
		call("Maintenance.Alarm", &pb.AlarmRequest{}),
		{method: "Maintenance.Hash", requests: []proto.Message{&pb.HashRequest{}}, varies: "the hash includes the revisions"},
		{method: "Maintenance.HashKV", requests: []proto.Message{&pb.HashKVRequest{}}, varies: "the hash includes the revisions"},
		{method: "Maintenance.Snapshot", requests: []proto.Message{&pb.SnapshotRequest{}}, varies: "it has the revisions, as bytes"},
		call("Maintenance.Defragment", &pb.DefragmentRequest{}),
		call("Auth.Authenticate", &pb.AuthenticateRequest{Name: noSuchID, Password: mark}),
		call("Auth.AuthStatus", &pb.AuthStatusRequest{}),
	}
	for name, row := range walkEtcd() {
		if row.nobody != "" {
			steps = append(steps, call(name, row.request()))
		}
	}
	return steps
}

// An actor runs the steps of the test script as one tenant.
type actor struct {
	tenant *tenant
	api    overConnect
	etcd   overGRPC
}

func newActor(t *testing.T, a *tenant) *actor {
	t.Helper()
	return &actor{tenant: a, api: overConnect{"Connect over HTTP 2", shared.node.APIURL(), "proto", nil, http2("")}, etcd: dialEtcd(t, "")}
}

// do runs one step and returns the response as text.
func (a *actor) do(t *testing.T, s step) string {
	t.Helper()
	method, ok := methodNamed(s.method)
	require.True(t, ok, "there is no procedure %s", s.method)
	var port caller = a.etcd
	if method.ParentFile().Package() == "flotilla.v1" {
		port = a.api
	}
	text := port.call(t.Context(), method, a.tenant.key, s.requests...).text(a.tenant.name)
	return fmt.Sprintf("%s: %s", s.method, strings.ReplaceAll(text, a.tenant.id(), "OWN-KEY")) // lock responses include the holder's key ID
}

func methodNamed(name string) (protoreflect.MethodDescriptor, bool) {
	for _, method := range append(methodsOf("flotilla.v1"), etcdMethods...) {
		if string(method.Parent().Name())+"."+string(method.Name()) == name {
			return method, true
		}
	}
	return nil, false
}
