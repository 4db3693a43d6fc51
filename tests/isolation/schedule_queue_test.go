package isolation

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// Running, resuming or reading a schedule requires send permission on its target queue, although those requests do not name the queue.
// Pausing and deleting the schedule do not require that permission.
func TestSchedulesRequireAccessToTheirQueue(t *testing.T) {
	t.Parallel()
	a := newTenant(t)
	protocol := overConnect{"Connect over HTTP 2", shared.node.APIURL(), "proto", nil, http2("")}
	do := func(credential, method string, request proto.Message) answer {
		found, ok := methodNamed(method)
		require.True(t, ok)
		return protocol.call(t.Context(), found, credential, request)
	}
	own := tenancy.Permission{Actions: tenancy.ActionQueueSend, Prefix: []byte("mine/")}
	some := a.allow(t, own)
	both := a.allow(t, own, tenancy.Permission{Actions: tenancy.ActionQueueSend, Namespace: "default", Prefix: []byte("theirs/")})
	elsewhere := a.allow(t, own, tenancy.Permission{Actions: tenancy.ActionQueueSend, Namespace: "other"})
	put := do(a.key, "ScheduleService.PutSchedule", &flotillav1.PutScheduleRequest{Schedule: &flotillav1.Schedule{
		Name: "mine/s", When: &flotillav1.Schedule_Every{Every: durationpb.New(time.Hour)}, Queue: "theirs/q", Body: []byte("secret"),
		Overlap: flotillav1.Overlap_OVERLAP_ALLOW,
	}})
	require.NoError(t, put.err)
	for method, request := range map[string]proto.Message{
		"ScheduleService.RunSchedule":   &flotillav1.RunScheduleRequest{Name: "mine/s"},
		"ScheduleService.PauseSchedule": &flotillav1.PauseScheduleRequest{Name: "mine/s", Resume: true},
		"ScheduleService.GetSchedule":   &flotillav1.GetScheduleRequest{Name: "mine/s"},
		"ScheduleService.ListRuns":      &flotillav1.ListRunsRequest{Name: "mine/s"},
	} {
		packed, err := anypb.New(request)
		require.NoError(t, err)
		inside := []*flotillav1.Operation{{Operation: &flotillav1.Operation_Call{Call: packed}}}
		for where, whole := range map[string]proto.Message{
			method: request, "KVService.Batch": &flotillav1.BatchRequest{Operations: inside}, "KVService.Pipeline": &flotillav1.PipelineRequest{Operations: inside},
		} {
			for _, credential := range []string{some, elsewhere, exchange(t, some, &flotillav1.ExchangeTokenRequest{})} {
				require.Equal(t, denied, do(credential, where, whole).verdict(), "%s by %s", method, where)
			}
			require.Equal(t, served, do(both, where, whole).verdict(), "%s by %s", method, where)
		}
	}
	listed := func(credential string) string {
		list := do(credential, "ScheduleService.ListSchedules", &flotillav1.ListSchedulesRequest{Prefix: "mine/"})
		require.NoError(t, list.err)
		return describe(list.message)
	}
	require.Contains(t, listed(both), `queue:"theirs/q" body:`)
	require.Equal(t, `schedules:[{schedule:{name:"mine/s" } }] `, listed(some))

	// Replaying an authorized caller's request ID must not bypass the permission check.
	run := &flotillav1.RunScheduleRequest{Name: "mine/s", RequestId: "again"}
	require.Equal(t, served, do(both, "ScheduleService.RunSchedule", run).verdict())
	require.Error(t, do(some, "ScheduleService.RunSchedule", run).err)

	require.Equal(t, served, do(some, "ScheduleService.PauseSchedule", &flotillav1.PauseScheduleRequest{Name: "mine/s"}).verdict())
	require.Equal(t, `schedules:[{schedule:{name:"mine/s" paused:true } }] `, listed(some))
	require.Equal(t, served, do(some, "ScheduleService.DeleteSchedule", &flotillav1.DeleteScheduleRequest{Name: "mine/s"}).verdict())
}
