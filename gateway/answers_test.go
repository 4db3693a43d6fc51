package gateway_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// begin sends a request and returns its status, leaving the body unread.
func (s *served) begin(client *http.Client, method, path, body string) (status int, leave func()) {
	s.t.Helper()
	request, err := http.NewRequestWithContext(s.t.Context(), method, s.url+path, strings.NewReader(body))
	require.NoError(s.t, err)
	request.Header.Set("Authorization", "Bearer "+s.key)
	request.Header.Set("Content-Type", "application/json")
	response, err := client.Do(request) //nolint:bodyclose // leave does
	require.NoError(s.t, err)
	return response.StatusCode, func() { _ = response.Body.Close() }
}

// The unread responses of all of a tenant's calls count toward one memory limit. At that limit, further calls are rejected until the
// client reads some responses.
func TestUnreadResponsesCountTowardOneMemoryLimitPerTenant(t *testing.T) {
	t.Parallel()
	answers := unread.New(256 << 20) // each tenant may use a quarter
	s := serve(t, gateway.Config{Unread: answers})
	value := strings.Repeat("\xff", 1_000_000) // base64-encoded in JSON
	for i := range 8 {
		status, _ := s.send(http.MethodPut, fmt.Sprintf("/v1/kv/large/%d", i), value)
		require.Equal(t, http.StatusOK, status)
	}
	reads := strings.Repeat(`{"get":{"key":"bGFyZ2UvMA=="}},`, 11) + `{"get":{"key":"bGFyZ2UvMA=="}}`
	calls := map[string][3]string{
		"batch": {http.MethodPost, "/flotilla.v1.KVService/Batch", `{"operations": [` + reads + `]}`},
		"range": {http.MethodPost, "/flotilla.v1.KVService/Range", `{"keys": {"prefix": "bGFyZ2Uv"}}`},
		"plain": {http.MethodGet, "/v1/kv?prefix=large/", ""},
	}
	for name, call := range calls {
		require.Eventually(t, func() bool { return answers.Bytes() == 0 }, waitMax, time.Millisecond, name)
		protocols := new(http.Protocols)
		protocols.SetUnencryptedHTTP2(true)
		client := &http.Client{Transport: &http.Transport{Protocols: protocols, DisableCompression: true}}
		var leave []func()
		for range 10 { // ten responses exceed the tenant's 64 MiB
			status, close := s.begin(client, call[0], call[1], call[2])
			if name != "batch" && len(leave) > 5 { // a batch returns 200, with an error for each rejected read
				require.Equal(t, http.StatusTooManyRequests, status, name)
			}
			leave = append(leave, close)
		}
		require.LessOrEqual(t, answers.Bytes(), 64<<20, name)
		require.Greater(t, answers.Bytes(), 32<<20, name)
		status, answer := s.send(http.MethodPut, "/v1/kv/small", "")
		require.Equal(t, http.StatusOK, status, answer)
		status, answer = s.send(http.MethodPost, "/flotilla.v1.TenantService/ListAPIKeys", "{}")
		require.Equal(t, http.StatusOK, status, "API keys can still be listed while the buffer is full: %s", answer)
		for _, close := range leave {
			close()
		}
		client.CloseIdleConnections()
	}
	require.Eventually(t, func() bool { return answers.Bytes() == 0 }, waitMax, time.Millisecond)
	status, answer := s.send(http.MethodGet, "/v1/kv/large/0", "")
	require.Equal(t, http.StatusOK, status)
	require.Len(t, answer, len(value))
}

// The wait requests that are pending on an Await stream count toward the tenant's memory limit for unread responses.
func TestPendingWaitRequestsCountTowardTheTenantsMemoryLimit(t *testing.T) {
	t.Parallel()
	answers := unread.New(1 << 20)
	s := serve(t, gateway.Config{Unread: answers}).holders()
	s.join("a")
	stream := s.await()
	request, err := anypb.New(&flotillav1.AwaitLockRequest{Name: "a", Token: s.join("a")})
	require.NoError(t, err)
	const waits = 1000 // 2 MB in total
	message := &flotillav1.AwaitRequest{}
	for i := range waits {
		message.Waits = append(message.Waits, &flotillav1.Wait{Id: uint64(i + 1), Request: request})
	}
	require.NoError(t, stream.Send(message))
	answer, err := stream.Receive()
	require.NoError(t, err)
	require.Equal(t, flotillav1.Reason_REASON_QUOTA_EXCEEDED, answer.GetResults()[0].GetError().GetInfo().GetReason())
	require.LessOrEqual(t, answers.Bytes(), 256<<10)
	require.NoError(t, stream.CloseRequest())
	require.Eventually(t, func() bool { return answers.Bytes() == 0 }, waitMax, time.Millisecond)
}
