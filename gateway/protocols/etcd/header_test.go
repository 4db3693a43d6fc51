package etcd_test

import (
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
)

// The etcd API reports a constant Raft term at feature level 11 and above, and 0 below that level. Neither the constant nor the level may
// ever change, because clients remember the highest term that they have seen.
func TestRaftTermIsZeroOrConstant(t *testing.T) {
	t.Parallel()
	var level atomic.Uint32
	s := serve(t, etcd.Config{Level: level.Load})
	ctx, maintenance := as(t.Context(), s.newTenant("acme")), pb.NewMaintenanceClient(dial(t, s.address))
	for known, want := range map[uint32]uint64{0: 0, 10: 0, 11: 1 << 52, 12: 1 << 52} {
		level.Store(known)
		status, err := maintenance.Status(ctx, new(pb.StatusRequest))
		require.NoError(t, err)
		require.Equal(t, want, status.GetHeader().GetRaftTerm(), "level %d", known)
		require.Equal(t, want, status.GetRaftTerm(), "level %d", known)
	}
}
