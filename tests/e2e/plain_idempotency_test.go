package e2e

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestIdempotencyKeyAppliesToJSONCalls(t *testing.T) {
	t.Parallel()
	c := curlOf(process.Shared(t))
	call := func(method, body, key string) answer {
		return c.do(t, http.MethodPost, "/flotilla.v1."+method, body, "Content-Type", "application/json", "Idempotency-Key", key)
	}
	for method, body := range map[string]string{
		"KVService/Put":             `{"key":"YQ=="}`,
		"KVService/Txn":             `{"success":[{"put":{"key":"Yg=="}}]}`,
		"QueueService/SendMessages": `{"queue":"payments","messages":[{"body":"eA=="}]}`,
	} {
		first := call(method, body, method).ok(t).body
		require.JSONEq(t, first, call(method, body, method).ok(t).body, method)
	}
	call("KVService/Put", `{"key":"Yw=="}`, "KVService/Put").refusedRPC(t, "failed_precondition", flotillav1.Reason_REASON_REQUEST_ID_REUSED)
	call("KVService/Put", `{"key":"Yw==","requestId":"own"}`, "KVService/Put").ok(t)
	call("KVService/Get", `{"key":"Yw=="}`, "KVService/Put").ok(t)
	call("KVService/Put", `{"key":"Yw=="}`, "\xff").refusedRPC(t, "invalid_argument", flotillav1.Reason_REASON_INVALID_FIELD)

	const key = `{"description":"retried","permissions":[{"actions":["ACTION_READ"]}]}`
	require.Contains(t, call("TenantService/CreateAPIKey", key, "key").body, "a second API key")
	require.NotContains(t, c.post(t, "flotilla.v1.TenantService/ListAPIKeys", "{}").ok(t).body, "retried")
}
