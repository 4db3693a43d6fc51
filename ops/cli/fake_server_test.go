package cli

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// serveFake serves one service over HTTP/1.1 and cleartext HTTP/2, and returns its URL.
func serveFake(t *testing.T, handler http.Handler) string {
	t.Helper()
	mux := http.NewServeMux()
	mux.Handle("/", handler)
	mux.Handle(flotillav1connect.NewRateLimitServiceHandler(flotillav1connect.UnimplementedRateLimitServiceHandler{})) // for the version check
	server := httptest.NewUnstartedServer(mux)
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	return server.URL
}

func rejection(code connect.Code, reason flotillav1.Reason) error {
	err := connect.NewError(code, errors.New(reason.String()))
	detail, _ := connect.NewErrorDetail(&flotillav1.ErrorInfo{Reason: reason}) // cannot fail for this message
	err.AddDetail(detail)
	return err
}

// runAdmin runs an operator command against a fake cluster.
func runAdmin(t *testing.T, cluster adminv1connect.AdminServiceHandler, line string) (code int, stdout, stderr string) {
	t.Helper()
	_, handler := adminv1connect.NewAdminServiceHandler(cluster)
	return runAdminAt(t, serveFake(t, handler), line)
}

func runAdminAt(t *testing.T, url, line string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errs strings.Builder
	env := &Env{In: strings.NewReader(""), Out: &out, Err: &errs, LookupEnv: func(name string) (string, bool) {
		return "token", name == api.OperatorTokenVariable
	}}
	return Main(t.Context(), env, append(strings.Fields(line), "--ops-url", url)), out.String(), errs.String()
}

// adminOutput returns what an operator command prints for a response.
func adminOutput(t *testing.T, line string, response proto.Message) string {
	t.Helper()
	code, stdout, stderr := runAdminAt(t, serveFake(t, answers{proto.MessageName(response): response}), line)
	require.Zero(t, code, stderr)
	return stdout
}
