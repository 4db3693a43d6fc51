package cli

import (
	"context"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// racedQueue is a queue whose settings change right after they are first read.
type racedQueue struct {
	flotillav1connect.UnimplementedQueueServiceHandler
	settings *flotillav1.QueueSettings
	version  uint64
}

func (q *racedQueue) GetQueue(context.Context, *flotillav1.GetQueueRequest) (*flotillav1.GetQueueResponse, error) {
	response := &flotillav1.GetQueueResponse{Queue: &flotillav1.Queue{Settings: proto.CloneOf(q.settings)}, Version: q.version}
	if q.version == 0 {
		q.settings, q.version = &flotillav1.QueueSettings{InFlightMax: 9}, 1
	}
	return response, nil
}

func (q *racedQueue) SetQueue(_ context.Context, req *flotillav1.SetQueueRequest) (*flotillav1.SetQueueResponse, error) {
	if req.IfVersion != nil && req.GetIfVersion() != q.version {
		return nil, rejection(connect.CodeFailedPrecondition, flotillav1.Reason_REASON_VERSION_MISMATCH)
	}
	q.settings = req.GetSettings()
	return &flotillav1.SetQueueResponse{}, nil
}

// ListGroups shows the SDK that the server supports all settings.
func (*racedQueue) ListGroups(context.Context, *flotillav1.ListGroupsRequest) (*flotillav1.ListGroupsResponse, error) {
	return &flotillav1.ListGroupsResponse{}, nil
}

// setDeliveriesMax runs `queue set --deliveries-max 5` against a queue.
func (q *racedQueue) setDeliveriesMax(t *testing.T) {
	t.Helper()
	_, handler := flotillav1connect.NewQueueServiceHandler(q)
	variables := map[string]string{"FLOTILLA_API_URL": serveFake(t, handler), "FLOTILLA_API_KEY": "key"}
	var out strings.Builder
	env := &Env{Out: &out, Err: &out, LookupEnv: func(name string) (string, bool) { return variables[name], variables[name] != "" }}
	require.Zero(t, Main(t.Context(), env, strings.Fields("queue set mails --deliveries-max 5")), &out)
	require.EqualValues(t, 5, q.settings.GetDeliveriesMax())
}

func TestQueueSetCommandKeepsAConcurrentChange(t *testing.T) {
	t.Parallel()
	queue := &racedQueue{}
	queue.setDeliveriesMax(t)
	require.EqualValues(t, 9, queue.settings.GetInFlightMax())
}

func TestEveryQueueSettingCanBeSetAndShown(t *testing.T) {
	t.Parallel()
	fields := new(flotillav1.QueueSettings).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		name, queue := string(fields.Get(i).Name()), &racedQueue{version: 1}
		_, handler := flotillav1connect.NewQueueServiceHandler(queue)
		server := " --api-key k --api-url " + serveFake(t, handler)
		mustRunLine(t, "queue set mails --"+strings.ReplaceAll(name, "_", "-")+"=1"+server) // 1 is valid for every type
		require.True(t, queue.settings.ProtoReflect().Has(fields.Get(i)), name)
		require.Regexp(t, `"settings":\{"`+name+`":[^,]+\}\}`, mustRunLine(t, "queue stats mails -o json"+server))
	}
}
