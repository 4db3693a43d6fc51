package etcd_test

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
)

// TestHealthOfGRPC checks that the Check, List and Watch methods of the gRPC health service reflect the node's readiness.
func TestHealthOfGRPC(t *testing.T) {
	t.Parallel()
	var leaderless atomic.Bool
	s := serve(t, etcd.Config{Ready: func() error {
		if leaderless.Load() {
			return errors.New("no leader")
		}
		return nil
	}})
	c := grpc_health_v1.NewHealthClient(dial(t, s.address))
	watch, err := c.Watch(t.Context(), &grpc_health_v1.HealthCheckRequest{})
	require.NoError(t, err)
	for _, test := range []struct {
		leaderless bool
		want       grpc_health_v1.HealthCheckResponse_ServingStatus
	}{
		{false, grpc_health_v1.HealthCheckResponse_SERVING},
		{true, grpc_health_v1.HealthCheckResponse_NOT_SERVING},
		{false, grpc_health_v1.HealthCheckResponse_SERVING},
	} {
		leaderless.Store(test.leaderless)
		told, err := watch.Recv() // the watch must update without a Check call
		require.NoError(t, err)
		require.Equal(t, test.want, told.GetStatus())
		checked, err := c.Check(t.Context(), &grpc_health_v1.HealthCheckRequest{})
		require.NoError(t, err)
		require.Equal(t, test.want, checked.GetStatus())
		list, err := c.List(t.Context(), &grpc_health_v1.HealthListRequest{})
		require.NoError(t, err)
		require.Equal(t, test.want, list.GetStatuses()[""].GetStatus())
	}
	_, err = c.Check(t.Context(), &grpc_health_v1.HealthCheckRequest{Service: "nonsense"})
	require.Equal(t, codes.NotFound, status.Code(err))
	leaderless.Store(true)
	checked, err := c.Check(t.Context(), &grpc_health_v1.HealthCheckRequest{})
	require.NoError(t, err)
	require.Equal(t, grpc_health_v1.HealthCheckResponse_NOT_SERVING, checked.GetStatus(), "each Check evaluates the readiness again")
}
