package flotilla_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// newerQueueServer has a queue with a setting that the SDK does not know.
type newerQueueServer struct {
	flotillav1connect.UnimplementedQueueServiceHandler
	unknown []byte
	stored  chan *flotillav1.QueueSettings
}

func (s *newerQueueServer) GetQueue(context.Context, *flotillav1.GetQueueRequest) (*flotillav1.GetQueueResponse, error) {
	settings := &flotillav1.QueueSettings{}
	settings.ProtoReflect().SetUnknown(s.unknown)
	return &flotillav1.GetQueueResponse{Queue: &flotillav1.Queue{Settings: settings}}, nil
}

func (s *newerQueueServer) SetQueue(_ context.Context, req *flotillav1.SetQueueRequest) (*flotillav1.SetQueueResponse, error) {
	s.stored <- req.GetSettings()
	return &flotillav1.SetQueueResponse{}, nil
}

func TestQueueUpdateKeepsUnknownSettings(t *testing.T) {
	t.Parallel()
	newer := &newerQueueServer{
		unknown: protowire.AppendVarint(protowire.AppendTag(nil, 1000, protowire.VarintType), 7),
		stored:  make(chan *flotillav1.QueueSettings, 1),
	}
	mux := http.NewServeMux()
	mux.Handle(flotillav1connect.NewQueueServiceHandler(newer))
	mux.Handle(flotillav1connect.NewKVServiceHandler(flotillav1connect.UnimplementedKVServiceHandler{})) // for the version check
	server := httptest.NewServer(mux)
	defer server.Close()
	client, err := flotilla.New(flotilla.Config{URL: server.URL, APIKey: "flk_test", HTTPClient: server.Client()})
	require.NoError(t, err)
	defer client.Close()

	require.NoError(t, client.Namespace("default").Queue("jobs").Update(t.Context(), func(s *flotilla.QueueSettings) { s.InFlightMax = 5 }))
	stored := <-newer.stored
	require.EqualValues(t, 5, stored.GetInFlightMax())
	require.Equal(t, newer.unknown, []byte(stored.ProtoReflect().GetUnknown()))
}
