package etcd_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
)

func TestLoginErrorSuggestsAUserNameOnlyIfTheAPIKeyIsValidForTheTenant(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{})
	users := pb.NewAuthClient(dial(t, s.address))
	login := func(name, password string) error {
		_, err := users.Authenticate(t.Context(), &pb.AuthenticateRequest{Name: name, Password: password})
		return err
	}
	key, other := s.newTenant("acme"), s.newTenant("lookslikeakeyidx")
	require.ErrorContains(t, login("acme", key), "acme/default")
	require.ErrorContains(t, login("lookslikeakeyidx", other), "lookslikeakeyidx/default")
	require.NoError(t, login("acme/default", key))
	wrongSecret := key[:30] + other[30:]
	for _, password := range []string{other, wrongSecret, "password"} {
		require.ErrorIs(t, login("acme", password), rpctypes.ErrGRPCAuthFailed)
	}
}

func TestLimitOnOperationsIsReportedInATrailerWhenExceeded(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{})
	var trailer metadata.MD
	_, err := pb.NewKVClient(dial(t, s.address)).Txn(as(t.Context(), s.newTenant("acme")),
		&pb.TxnRequest{Compare: slices.Repeat([]*pb.Compare{{Key: []byte("k")}}, 10_000)}, grpc.Trailer(&trailer))
	require.ErrorIs(t, err, rpctypes.ErrGRPCTooManyOps)
	require.Equal(t, []string{"txn_operations_max"}, trailer.Get("flotilla-limit"))
}
