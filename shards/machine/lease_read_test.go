package machine_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

func TestLeasesCanBeListedAndRead(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	for _, id := range []int64{300, 5, 1 << 62, 70} {
		s.entry(1000, grant(1, id, 20*time.Second))
	}
	s.entry(1000, grant(2, 6, time.Hour), putOn(1, 5, "b"), putOn(1, 5, "a"))
	view := s.rows.NewView()
	defer func() { require.NoError(t, view.Close()) }()
	state := &mvcc.State{Revision: 3}

	for after, want := range map[int64]*flotillav1.ListLeasesResponse{
		0:       {Revision: 3, Ids: []int64{5, 70, 300}, More: true},
		5:       {Revision: 3, Ids: []int64{70, 300, 1 << 62}},
		300:     {Revision: 3, Ids: []int64{1 << 62}},
		1 << 62: {Revision: 3},
	} {
		listed, err := machine.ListLeases(view, 1, state, &flotillav1.ListLeasesRequest{AfterId: after, Limit: 3})
		require.NoError(t, err)
		require.True(t, proto.Equal(want, listed), listed)
	}

	lease, err := machine.GetLease(view, 1, 6000, state, &flotillav1.GetLeaseRequest{Id: 5, Keys: true})
	require.NoError(t, err)
	require.True(t, proto.Equal(&flotillav1.GetLeaseResponse{
		Revision: 3, Id: 5, GrantedTtl: durationpb.New(20 * time.Second), RemainingTtl: durationpb.New(15 * time.Second),
		Keys: [][]byte{[]byte("a"), []byte("b")},
	}, lease), lease)
	_, err = machine.LeaseKeys(view, 1, 5, 1)
	require.ErrorAs(t, err, new(*mvcc.TooLargeError))
	_, err = machine.GetLease(view, 1, 6000, state, &flotillav1.GetLeaseRequest{Id: 6})
	require.ErrorIs(t, err, mvcc.ErrLeaseNotFound, "the lease belongs to another namespace")

	ttls, err := machine.LeaseTTLs(view, 1, state, func() error { return nil })
	require.NoError(t, err)
	require.True(t, proto.Equal(&internalv1.LeaseTTLsResponse{
		Revision: 3, Ids: []int64{5, 70, 300, 1 << 62}, TtlSeconds: []int64{20, 20, 20, 20},
	}, ttls), ttls)
	_, err = machine.LeaseTTLs(view, 1, state, func() error { return context.Canceled })
	require.ErrorIs(t, err, context.Canceled)
}
