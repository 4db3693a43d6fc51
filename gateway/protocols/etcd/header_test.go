package etcd_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
)

// The etcd API reports a constant Raft term. It may never change, because clients remember the highest term that they have seen.
func TestRaftTermIsConstant(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{})
	status, err := pb.NewMaintenanceClient(dial(t, s.address)).Status(as(t.Context(), s.newTenant("acme")), new(pb.StatusRequest))
	require.NoError(t, err)
	require.EqualValues(t, 1<<52, status.GetHeader().GetRaftTerm())
	require.EqualValues(t, 1<<52, status.GetRaftTerm())
}
