package cli

import (
	"context"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// olderConfigs is a fake cluster below feature level 10. It is rolling out version 2 of a configuration document to 10% of the clients.
type olderConfigs struct {
	flotillav1connect.UnimplementedConfigServiceHandler
	// held, if true, simulates an upgraded node in a cluster whose upgrade is not finalized yet. If it is false, the node behaves like
	// version 0.2.0.
	held       bool
	unreadable bool

	published *flotillav1.PublishConfigRequest
}

func (c *olderConfigs) GetConfig(context.Context, *flotillav1.GetConfigRequest) (*flotillav1.GetConfigResponse, error) {
	if c.unreadable {
		return nil, rejection(connect.CodePermissionDenied, flotillav1.Reason_REASON_PERMISSION_DENIED)
	}
	return &flotillav1.GetConfigResponse{
		Document:      &flotillav1.ConfigDocument{Version: 1, Body: []byte("a: 1"), ContentType: "application/yaml"},
		NewestVersion: 2, CurrentVersion: 1, Rollout: &flotillav1.Rollout{Version: 2, Percent: new(10.0)},
	}, nil
}

func (c *olderConfigs) PublishConfig(_ context.Context, req *flotillav1.PublishConfigRequest) (*flotillav1.PublishConfigResponse, error) {
	switch {
	case c.held && req.GetPromote() && req.GetRollout() != nil:
		return nil, rejection(connect.CodeInvalidArgument, flotillav1.Reason_REASON_INVALID_FIELD)
	case c.held && !req.GetPromote() && req.GetRollout() == nil:
		return nil, rejection(connect.CodeUnimplemented, flotillav1.Reason_REASON_UNIMPLEMENTED)
	case req.ExpectedVersion != nil && req.GetExpectedVersion() != 2:
		return nil, rejection(connect.CodeFailedPrecondition, flotillav1.Reason_REASON_VERSION_MISMATCH)
	}
	c.published = req
	return &flotillav1.PublishConfigResponse{Version: 3}, nil
}

func (c *olderConfigs) RollbackConfig(context.Context, *flotillav1.RollbackConfigRequest) (*flotillav1.RollbackConfigResponse, error) {
	if c.held {
		return nil, rejection(connect.CodeUnimplemented, flotillav1.Reason_REASON_UNIMPLEMENTED)
	}
	c.published = &flotillav1.PublishConfigRequest{}
	return &flotillav1.RollbackConfigResponse{Version: 3}, nil
}

func TestOnAnOlderClusterAReplacedRolloutKeepsItsPercentage(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"publish app - --type application/yaml", "rollback app 1"} {
		for _, configs := range []*olderConfigs{{}, {held: true}, {unreadable: true}, {held: true, unreadable: true}} {
			_, handler := flotillav1connect.NewConfigServiceHandler(configs)
			variables := map[string]string{"FLOTILLA_API_URL": serveFake(t, handler), "FLOTILLA_API_KEY": "key"}
			var out strings.Builder
			env := &Env{In: strings.NewReader("a: 1"), Out: &out, Err: &out, LookupEnv: func(name string) (string, bool) { return variables[name], variables[name] != "" }}
			code := Main(t.Context(), env, strings.Fields("config "+command+" --replaces-rollout 2"))
			if configs.unreadable {
				require.NotZero(t, code, command)
				require.Nil(t, configs.published, command)
				require.Contains(t, out.String(), "does not keep its audience")
				continue
			}
			require.Zero(t, code, &out)
			require.InDelta(t, 10, configs.published.GetRollout().GetPercent(), 0, command)
			require.Equal(t, "a: 1", string(configs.published.GetBody()), command)
			require.Equal(t, "application/yaml", configs.published.GetContentType(), command)
		}
	}
}
