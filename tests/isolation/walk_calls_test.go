package isolation

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// callsApart maps each request type to a sample request and its required permissions. Operations that are not listed need the `lock`
// permission. The map deliberately duplicates the server's permission table, because that table is under test.
func callsApart() map[protoreflect.Name]walked {
	const (
		sends, receives = tenancy.ActionQueueSend, tenancy.ActionQueueReceive
		queue, schedule = walkPrefix + "q", walkPrefix + "s"
		awaited         = walkPrefix + "awaited"

		service, config, group = walkPrefix + "s", walkPrefix + "c", walkPrefix + "g"
		publishes, works       = tenancy.ActionConfigPublish, tenancy.ActionWorkGroup
	)
	of := func(needs tenancy.Action, request proto.Message) walked {
		return walked{request: always(request), needs: needs}
	}
	return map[protoreflect.Name]walked{
		"AddRequest":               of(read|write, &flotillav1.AddRequest{Key: walkKey()}),
		"GetWithTTLRequest":        of(read, &flotillav1.GetWithTTLRequest{Key: walkKey()}),
		"ExtendTTLRequest":         of(read|write, &flotillav1.ExtendTTLRequest{Key: walkKey()}),
		"SendMessagesRequest":      of(sends, &flotillav1.SendMessagesRequest{Queue: queue, Messages: []*flotillav1.NewMessage{{}}}),
		"ReceiveMessagesRequest":   of(receives, &flotillav1.ReceiveMessagesRequest{Queue: queue}),
		"AwaitMessagesRequest":     of(receives, &flotillav1.AwaitMessagesRequest{Queue: awaited}),
		"AckMessagesRequest":       of(receives, &flotillav1.AckMessagesRequest{Queue: queue, Receipts: []string{"1-0-0"}}),
		"NackMessagesRequest":      of(receives, &flotillav1.NackMessagesRequest{Queue: queue, Receipts: []string{"1-0-0"}}),
		"ExtendMessagesRequest":    of(receives, &flotillav1.ExtendMessagesRequest{Queue: queue, Receipts: []string{"1-0-0"}}),
		"GetQueueRequest":          of(receives, &flotillav1.GetQueueRequest{Queue: queue}),
		"PeekMessagesRequest":      of(receives, &flotillav1.PeekMessagesRequest{Queue: queue}),
		"ListQueuesRequest":        of(receives, &flotillav1.ListQueuesRequest{Prefix: walkPrefix}),
		"SetQueueRequest":          of(sends|receives, &flotillav1.SetQueueRequest{Queue: queue}),
		"PurgeQueueRequest":        of(sends|receives, &flotillav1.PurgeQueueRequest{Queue: queue}),
		"ResumeGroupRequest":       of(sends|receives, &flotillav1.ResumeGroupRequest{Queue: queue}),
		"PauseQueueRequest":        of(sends|receives, &flotillav1.PauseQueueRequest{Queue: queue, Group: new("paused")}),
		"UnpauseQueueRequest":      of(sends|receives, &flotillav1.UnpauseQueueRequest{Queue: queue}),
		"SetGroupLimitsRequest":    of(sends|receives, &flotillav1.SetGroupLimitsRequest{Queue: queue}),
		"ListGroupsRequest":        of(receives, &flotillav1.ListGroupsRequest{Queue: queue}),
		"RedriveMessagesRequest":   of(sends|receives, &flotillav1.RedriveMessagesRequest{Queue: queue, To: walkPrefix + "to"}),
		"GetMessageRequest":        of(receives, &flotillav1.GetMessageRequest{Queue: queue, Id: 1}),
		"GetJobRequest":            of(receives, &flotillav1.GetJobRequest{Queue: queue, Id: 1}),
		"ListJobsRequest":          of(receives, &flotillav1.ListJobsRequest{Queue: queue, State: flotillav1.JobState_JOB_STATE_DONE}),
		"CancelMessageRequest":     of(receives, &flotillav1.CancelMessageRequest{Queue: queue, Id: 1}),
		"RescheduleMessageRequest": of(receives, &flotillav1.RescheduleMessageRequest{Queue: queue, Id: 1}),
		"RedriveMessageRequest":    of(sends|receives, &flotillav1.RedriveMessageRequest{Queue: queue, Id: 1, To: walkPrefix + "to"}),
		"PutScheduleRequest": of(sends, &flotillav1.PutScheduleRequest{Schedule: &flotillav1.Schedule{
			Name: schedule, When: &flotillav1.Schedule_Every{Every: durationpb.New(time.Hour)}, Queue: queue,
		}}),
		"GetScheduleRequest":    of(sends, &flotillav1.GetScheduleRequest{Name: schedule}),
		"ListSchedulesRequest":  of(sends, &flotillav1.ListSchedulesRequest{Prefix: walkPrefix}),
		"ListRunsRequest":       of(sends, &flotillav1.ListRunsRequest{Name: schedule}),
		"PauseScheduleRequest":  of(sends, &flotillav1.PauseScheduleRequest{Name: schedule}),
		"RunScheduleRequest":    of(sends, &flotillav1.RunScheduleRequest{Name: schedule}),
		"DeleteScheduleRequest": of(sends, &flotillav1.DeleteScheduleRequest{Name: schedule}),
		"RegisterInstanceRequest": of(tenancy.ActionServiceRegister, &flotillav1.RegisterInstanceRequest{
			Instance: &flotillav1.Instance{Service: service, Id: "1", Address: "127.0.0.1"}, Lease: 1,
		}),
		"SetHealthRequest":          of(tenancy.ActionServiceRegister, &flotillav1.SetHealthRequest{Service: service, Id: "1"}),
		"DeregisterInstanceRequest": of(tenancy.ActionServiceRegister, &flotillav1.DeregisterInstanceRequest{Service: service, Id: "1"}),
		"AwaitInstanceRequest":      of(tenancy.ActionServiceRegister, &flotillav1.AwaitInstanceRequest{Service: service, Id: "none", Token: 1}),
		"SetServiceRequest":         of(tenancy.ActionServiceRegister, &flotillav1.SetServiceRequest{Service: service}),
		"ResolveServiceRequest":     of(tenancy.ActionServiceResolve, &flotillav1.ResolveServiceRequest{Service: service}),
		"ListServicesRequest":       of(tenancy.ActionServiceResolve, &flotillav1.ListServicesRequest{Prefix: walkPrefix}),
		"PublishConfigRequest":      of(publishes, &flotillav1.PublishConfigRequest{Name: config, Body: []byte("1")}),
		"RollbackConfigRequest":     of(publishes, &flotillav1.RollbackConfigRequest{Name: config, Version: 1}),
		"SetRolloutRequest":         of(publishes, &flotillav1.SetRolloutRequest{Name: config, Rollout: &flotillav1.Rollout{Version: 1}}),
		"EndRolloutRequest":         of(publishes, &flotillav1.EndRolloutRequest{Name: config, Version: 1}),
		"DeleteConfigRequest":       of(publishes, &flotillav1.DeleteConfigRequest{Name: walkPrefix + "none"}),
		"GetConfigRequest":          of(tenancy.ActionConfigRead, &flotillav1.GetConfigRequest{Name: config}),
		"FetchConfigsRequest":       of(tenancy.ActionConfigRead, &flotillav1.FetchConfigsRequest{Names: []string{config, config}}),
		"ListConfigsRequest":        of(tenancy.ActionConfigRead, &flotillav1.ListConfigsRequest{Prefix: walkPrefix}),
		"ListConfigVersionsRequest": of(tenancy.ActionConfigRead, &flotillav1.ListConfigVersionsRequest{Name: config}),
		"DiffConfigRequest":         of(tenancy.ActionConfigRead, &flotillav1.DiffConfigRequest{Name: config}),
		"SetWorkGroupRequest":       of(works, &flotillav1.SetWorkGroupRequest{Name: group, Settings: &flotillav1.WorkGroupSettings{Partitions: 1}}),
		"JoinWorkGroupRequest":      of(works, &flotillav1.JoinWorkGroupRequest{Name: group, Worker: "1", Lease: 1}),
		"AwaitAssignmentRequest":    of(works, &flotillav1.AwaitAssignmentRequest{Name: group, Token: 1}),
		"ReleasePartitionsRequest":  of(works, &flotillav1.ReleasePartitionsRequest{Name: group, Token: 1, PartitionTokens: []uint64{1}}),
		"ReportProgressRequest":     of(works, &flotillav1.ReportProgressRequest{Name: group, Token: 1}),
		"LeaveWorkGroupRequest":     of(works, &flotillav1.LeaveWorkGroupRequest{Name: group, Token: 1}),
		"GetWorkGroupRequest":       of(works, &flotillav1.GetWorkGroupRequest{Name: group}),
		"ListWorkGroupsRequest":     of(works, &flotillav1.ListWorkGroupsRequest{Prefix: walkPrefix}),
		"DeleteWorkGroupRequest":    of(works, &flotillav1.DeleteWorkGroupRequest{Name: walkPrefix + "none"}),
		"CheckRateLimitRequest":     of(tenancy.ActionRateLimitCheck, &flotillav1.CheckRateLimitRequest{Limit: walkLimit()}),
		"GetRateLimitRequest":       of(read, &flotillav1.GetRateLimitRequest{Limit: walkLimit()}),
		"RefundRateLimitRequest":    of(write, &flotillav1.RefundRateLimitRequest{Limit: walkLimit()}),
		"ResetRateLimitRequest":     of(write, &flotillav1.ResetRateLimitRequest{Name: walkLimit().GetName()}),
		"ForceReleaseLockRequest": {
			request: always(&flotillav1.ForceReleaseLockRequest{Name: walkPrefix + "l"}), needs: tenancy.ActionAdmin, tenant: true,
		},
	}
}

func walkLimit() *flotillav1.RateLimit { return &flotillav1.RateLimit{Name: walkPrefix + "r", Rate: 1} }

// walkedCall returns a sample request and the required permissions for a state machine operation.
func walkedCall(op *procedure.Op) walked {
	request := op.Request().ProtoReflect()
	inspects := slices.Contains(inspecting(), strings.TrimSuffix(string(request.Descriptor().Name()), "Request"))
	if apart, ok := callsApart()[request.Descriptor().Name()]; ok {
		apart.inspects = inspects
		return apart
	}
	for name, value := range map[protoreflect.Name]any{"name": walkPrefix + "l", "prefix": walkPrefix, "lease": int64(1), "token": uint64(1)} {
		if field := request.Descriptor().Fields().ByName(name); field != nil {
			request.Set(field, protoreflect.ValueOf(value))
		}
	}
	return walked{request: always(request.Interface()), needs: lock, inspects: inspects}
}

// The inspecting function lists the operations that the `inspect` permission allows.
func inspecting() []string {
	return []string{
		"GetLock", "ListLocks", "Leader", "GetQueue", "ListQueues", "PeekMessages", "ListGroups", "GetMessage", "GetJob", "ListJobs",
		"GetSchedule", "ListSchedules", "ListRuns", "GetWorkGroup", "ListWorkGroups",
	}
}

// operationOf returns the operation that implements an RPC, or nil if there is none.
func operationOf(method protoreflect.MethodDescriptor) *procedure.Op {
	for _, op := range machine.Ops() {
		if op.Request().ProtoReflect().Descriptor().FullName() == method.Input().FullName() {
			return op
		}
	}
	return nil
}

// TestOperationsInBatchesPipelinesAndAwaitStreamsRequireTheirPermissions checks the permissions of every state machine operation when it
// is sent inside a batch, a pipeline or a stream of the Await RPC. If a new operation fails here, add its permissions to the callsApart
// function.
func TestOperationsInBatchesPipelinesAndAwaitStreamsRequireTheirPermissions(t *testing.T) {
	t.Parallel()
	w := newWalker(t)
	protocol := overConnect{"Connect over HTTP 2", shared.node.APIURL(), "proto", nil, http2("")}
	require.NotEmpty(t, machine.Ops())
	sending, _ := methodNamed("QueueService.SendMessages") // without messages, the receive calls would block
	sent := protocol.call(t.Context(), sending, w.tenant.key, &flotillav1.SendMessagesRequest{Queue: walkPrefix + "awaited", Messages: []*flotillav1.NewMessage{{}}})
	require.NoError(t, sent.err)
	for _, op := range machine.Ops() {
		row := walkedCall(op)
		walk := func(where string, of func(proto.Message) proto.Message) {
			method, ok := methodNamed(where)
			require.True(t, ok)
			t.Run(string(op.Request().ProtoReflect().Descriptor().Name())+" in "+where, func(t *testing.T) {
				inside := row
				inside.request = func() proto.Message { return of(row.request()) }
				w.permissions(t, protocol, method, inside)
			})
		}
		if op.Waits() {
			walk("WaitService.Await", func(m proto.Message) proto.Message { return awaitOne(m) })
		}
		if op.Audit != nil { // audited operations cannot be batched
			continue
		}
		for _, where := range []string{"a batch", "a pipeline"} {
			container := containers()[where]
			walk("KVService."+container.method, func(m proto.Message) proto.Message {
				packed, err := anypb.New(m)
				require.NoError(t, err)
				return container.of(&flotillav1.Operation{Operation: &flotillav1.Operation_Call{Call: packed}})
			})
		}
	}
}
