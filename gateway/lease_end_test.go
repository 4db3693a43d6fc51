package gateway_test

import (
	"encoding/json"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway"
)

// TestLeaseEndReleasesEverythingAtomically checks that a lease's key, lock, leadership, service registration and work group membership are
// all gone when RevokeLease returns. A message sent with afterLease must then be available.
func TestLeaseEndReleasesEverythingAtomically(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	call := func(method, body string) (answer map[string]any) {
		t.Helper()
		status, text := s.send(http.MethodPost, "/flotilla.v1."+method, body)
		require.Equal(t, http.StatusOK, status, "%s: %s", method, text)
		require.NoError(t, json.Unmarshal([]byte(text), &answer))
		return answer
	}
	state := func() []any {
		t.Helper()
		return []any{
			call("KVService/Get", `{"key": "aw=="}`)["kv"] != nil,
			call("LockService/GetLock", `{"name": "machine"}`)["lock"] != nil,
			call("ElectionService/Leader", `{"name": "shift"}`)["leader"] != nil,
			call("RegistryService/ResolveService", `{"service": "api"}`)["instances"] != nil,
			call("WorkGroupService/GetWorkGroup", `{"name": "parts"}`)["workers"] != nil,
			call("QueueService/ReceiveMessages", `{"queue": "inspect"}`)["messages"] != nil,
		}
	}
	call("LeaseService/GrantLease", `{"id": "7", "ttl": "3600s"}`)
	call("KVService/Put", `{"key": "aw==", "lease": "7"}`)
	call("LockService/AcquireLock", `{"name": "machine", "lease": "7"}`)
	call("ElectionService/Campaign", `{"name": "shift", "lease": "7"}`)
	call("RegistryService/RegisterInstance", `{"instance": {"service": "api", "id": "1", "address": "127.0.0.1"}, "lease": "7"}`)
	call("WorkGroupService/JoinWorkGroup", `{"name": "parts", "worker": "w", "partitions": 2, "lease": "7"}`)
	call("QueueService/SendMessages", `{"queue": "inspect", "messages": [{"body": "MQ==", "afterLease": "7"}]}`)
	require.Equal(t, []any{true, true, true, true, true, false}, state())
	call("LeaseService/RevokeLease", `{"id": "7"}`)
	require.Equal(t, []any{false, false, false, false, false, true}, state())
}
