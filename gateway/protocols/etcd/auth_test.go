package etcd_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
)

// A password that starts with "ey", as every JWT does, must not be mistaken for a token.
func TestPasswordThatStartsLikeAJWTIsNotMistakenForAToken(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{})
	s.newTenant("acme")
	parts := strings.Split(s.newKey("acme", "ey"), "_")
	users := pb.NewAuthClient(dial(t, s.address))
	_, err := users.Authenticate(t.Context(), &pb.AuthenticateRequest{Name: parts[1], Password: parts[2]})
	require.NoError(t, err)
	_, err = users.Authenticate(t.Context(), &pb.AuthenticateRequest{Name: parts[1], Password: "ey" + strings.Repeat("a", 50)})
	require.Equal(t, rpctypes.ErrAuthFailed, rpctypes.Error(err))
}
