package cli

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// serveFake serves one service over HTTP/1.1 and cleartext HTTP/2, and returns its URL.
func serveFake(t *testing.T, handler http.Handler) string {
	t.Helper()
	server := httptest.NewUnstartedServer(handler)
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	return server.URL
}

func rejection(code connect.Code, reason flotillav1.Reason) error {
	err := connect.NewError(code, errors.New(reason.String()))
	detail, _ := connect.NewErrorDetail(&flotillav1.ErrorInfo{Reason: reason}) // the message can be encoded
	err.AddDetail(detail)
	return err
}
