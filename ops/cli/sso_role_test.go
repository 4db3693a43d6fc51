package cli

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// storedProvider is a fake that stores a single sign-on provider.
type storedProvider struct {
	flotillav1connect.UnimplementedSSOServiceHandler
	provider *flotillav1.SSOProvider
}

func (s *storedProvider) GetSSOProvider(context.Context, *flotillav1.GetSSOProviderRequest) (*flotillav1.GetSSOProviderResponse, error) {
	return &flotillav1.GetSSOProviderResponse{Provider: proto.CloneOf(s.provider)}, nil
}

func (s *storedProvider) SetSSOProvider(_ context.Context, req *flotillav1.SetSSOProviderRequest) (*flotillav1.SetSSOProviderResponse, error) {
	s.provider = req.GetProvider()
	return &flotillav1.SetSSOProviderResponse{}, nil
}

func TestSSORoleSetChangesOnlyTheGivenFlags(t *testing.T) {
	t.Parallel()
	stored := &storedProvider{provider: &flotillav1.SSOProvider{Issuer: "https://id.example.com"}}
	_, handler := flotillav1connect.NewSSOServiceHandler(stored)
	variables := map[string]string{"FLOTILLA_API_URL": serveFake(t, handler), "FLOTILLA_API_KEY": "key"}
	run := func(code int, line string) string {
		var out strings.Builder
		env := &Env{Out: &out, Err: &out, LookupEnv: func(name string) (string, bool) { return variables[name], variables[name] != "" }}
		require.Equal(t, code, Main(t.Context(), env, strings.Fields("sso role "+line)), &out)
		return out.String()
	}
	require.Contains(t, run(2, "set team --claim groups=a"), "--allow is required")
	require.Contains(t, run(2, "set team --allow read"), "--claim is required")
	require.Empty(t, stored.provider.GetRoles())

	run(0, "set team --claim groups=a --allow read")
	run(0, "set team --claim groups=b")
	require.Regexp(t, `team +groups=b +read`, run(0, "list"))
	run(0, "set team --allow everything")
	require.Regexp(t, `team +groups=b +everything`, run(0, "list"))
}
