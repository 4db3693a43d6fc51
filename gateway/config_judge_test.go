package gateway_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// A caller may be allowed to publish a config document, but not to read it. Such a caller could roll the document back, and so have an
// old version validated against a schema that the caller chose. Neither the error text nor the presence of an error may reveal the
// document's content.
func TestSchemaValidationDoesNotLeakDocuments(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	call := func(method, body string) (int, string) {
		return s.send(http.MethodPost, "/flotilla.v1.ConfigService/"+method, body)
	}
	status, answer := call("PublishConfig", `{"name": "db", "body": "eyJwYXNzd29yZCI6ICJodW50ZXIyIn0="}`) // {"password": "hunter2"}
	require.Equal(t, http.StatusOK, status, answer)

	owner := s.key
	s.key = s.newKey(&flotillav1.Permission{Actions: []flotillav1.Action{flotillav1.Action_ACTION_CONFIG_PUBLISH}})
	status, answer = call("RollbackConfig", `{"name": "db", "version": "1"}`)
	require.Equal(t, http.StatusOK, status, "without a schema, a rollback needs no read permission: %s", answer)
	for _, pattern := range []string{"^a", "^h"} {
		status, answer = call("PublishConfig", fmt.Sprintf(`{"name": "db", "body": "e30=", "schema": "{\"properties\": {\"password\": {\"pattern\": \"%s\"}}}"}`, pattern))
		require.Equal(t, http.StatusOK, status, answer)
		status, answer = call("RollbackConfig", `{"name": "db", "version": "1"}`)
		require.Equal(t, http.StatusForbidden, status, "%s: %s", pattern, answer)
		require.NotContains(t, answer, "hunter2")
		status, answer = s.send(http.MethodPost, "/flotilla.v1.KVService/Batch",
			`{"operations": [{"call": {"@type": "type.googleapis.com/flotilla.v1.RollbackConfigRequest", "name": "db", "version": "1"}}]}`)
		require.Equal(t, http.StatusOK, status, answer)
		require.Contains(t, answer, "REASON_PERMISSION_DENIED", pattern)
	}
	reader := s.key
	s.key = owner
	status, answer = call("PublishConfig", `{"name": "schema", "body": "e30=", "schema": "{\"properties\": {\"password\": {\"const\": \"hunter3\"}}}"}`)
	require.Equal(t, http.StatusOK, status, answer)
	wrong := `{"name": "schema", "body": "eyJwYXNzd29yZCI6ICJhIn0="}` // {"password": "a"}
	_, answer = call("PublishConfig", wrong)
	require.Contains(t, answer, "hunter3")
	s.key = reader
	status, answer = call("PublishConfig", wrong)
	require.Equal(t, http.StatusBadRequest, status)
	require.NotContains(t, answer, "hunter3", "the error does not reveal the schema either")
	s.key = owner
	status, answer = call("RollbackConfig", `{"name": "db", "version": "1"}`)
	require.Equal(t, http.StatusOK, status, answer)
}
