package gateway_test

import (
	"io"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// A browser's EventSource stops reconnecting after any status other than 200. The server therefore reports a temporary error as an event
// in a 200 response.
func TestEventSourceReconnectsAfterTemporaryErrors(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	s.limit(&flotillav1.Limits{WatchStreamsMax: 1})
	watch := func(path, accept string) (status int, header http.Header, answer string) {
		t.Helper()
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.url+path, nil)
		require.NoError(t, err)
		request.Header.Set("Authorization", "Bearer "+s.key)
		request.Header.Set("Accept", accept)
		response, err := http.DefaultClient.Do(request)
		require.NoError(t, err)
		t.Cleanup(func() { _ = response.Body.Close() })
		if response.StatusCode == http.StatusOK && response.Header.Get("Flotilla-Revision") != "" {
			return response.StatusCode, response.Header, ""
		}
		text, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		return response.StatusCode, response.Header, string(text)
	}
	status, _, answer := watch("/v1/kv?watch=true", "text/event-stream")
	require.Empty(t, answer)
	require.Equal(t, http.StatusOK, status)

	status, header, answer := watch("/v1/kv?watch=true", "text/event-stream")
	require.Equal(t, http.StatusOK, status)
	require.Equal(t, "text/event-stream", header.Get("Content-Type"))
	require.Regexp(t, `^retry: \d{4,}\nevent: error\ndata: \{.*REASON_QUOTA_EXCEEDED.*\}\n\n$`, answer)

	status, _, _ = watch("/v1/kv?watch=true", "*/*")
	require.Equal(t, http.StatusTooManyRequests, status, "other clients get the error status")
	status, _, _ = watch("/v1/ns/none/kv?watch=true", "text/event-stream")
	require.Equal(t, http.StatusNotFound, status, "a permanent error keeps its status")
}
