package flotilla_test

import (
	"context"
	"errors"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// pagingQueueServer needs two pages for each result. A real server does so only for tens of thousands of dead letters.
type pagingQueueServer struct {
	flotillav1connect.UnimplementedQueueServiceHandler
}

func (pagingQueueServer) RedriveMessages(_ context.Context, req *flotillav1.RedriveMessagesRequest) (*flotillav1.RedriveMessagesResponse, error) {
	if req.GetPageToken() == "" {
		return &flotillav1.RedriveMessagesResponse{More: true, NextPageToken: "next"}, nil
	}
	return &flotillav1.RedriveMessagesResponse{Moved: 2}, nil
}

func (pagingQueueServer) ListGroups(_ context.Context, req *flotillav1.ListGroupsRequest) (*flotillav1.ListGroupsResponse, error) {
	if req.After == nil {
		return &flotillav1.ListGroupsResponse{Groups: []*flotillav1.QueueGroup{{}}, More: true}, nil
	}
	return &flotillav1.ListGroupsResponse{Groups: []*flotillav1.QueueGroup{{Name: "a"}}}, nil
}

func TestPagingContinuesAfterAnEmptyPageAndAfterTheEmptyGroup(t *testing.T) {
	t.Parallel()
	_, handler := flotillav1connect.NewQueueServiceHandler(pagingQueueServer{})
	server := httptest.NewServer(handler)
	defer server.Close()
	client, err := flotilla.New(flotilla.Config{URL: server.URL, APIKey: "flk_test", HTTPClient: server.Client(), Timeout: time.Minute})
	require.NoError(t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	q := client.Namespace("default").Queue("dead")

	moved, redriven := q.RedriveFrom(ctx, "jobs", "")
	names, listed := describeAll(q.OverriddenGroups(ctx), func(g *flotilla.QueueGroup) string { return "group " + g.Name })
	require.NoError(t, errors.Join(redriven, listed))
	require.Equal(t, 2, moved)
	require.Equal(t, []string{"group ", "group a"}, names)
}
