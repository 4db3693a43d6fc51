package gateway_test

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway"
)

// A truncated message is caused by the client or a proxy, so it is not a server error.
func TestTruncatedMessagesAreClientErrors(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	for _, path := range []string{"KVService/Pipeline", "WatchService/Watch", "LeaseService/KeepAliveStream", "WaitService/Await", "KVService/RangeStream"} {
		for part, body := range map[string][]byte{"head": {0, 0, 0}, "message": {0, 0, 0, 0, 100, 1, 2}} {
			request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.url+"/flotilla.v1."+path, bytes.NewReader(body))
			require.NoError(t, err)
			request.Header.Set("Authorization", "Bearer "+s.key)
			request.Header.Set("Content-Type", "application/connect+proto")
			response, err := http2().Do(request)
			require.NoError(t, err)
			answer, err := io.ReadAll(response.Body)
			require.NoError(t, err)
			require.NoError(t, response.Body.Close())
			require.Contains(t, string(answer), "was cut off", "%s: %s", path, part)
			require.Contains(t, string(answer), `"invalid_argument"`, "%s: %s", path, part)
		}
	}
	for _, call := range []string{"POST /flotilla.v1.KVService/Put", "PUT /v1/kv/a"} {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", strings.TrimPrefix(s.url, "http://"))
		require.NoError(t, err)
		_, err = fmt.Fprintf(conn, "%s HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer %s\r\nContent-Type: application/json\r\nContent-Length: 100\r\n\r\n{", call, s.key)
		require.NoError(t, err)
		closing, ok := conn.(*net.TCPConn)
		require.True(t, ok)
		require.NoError(t, closing.CloseWrite())
		answer, err := io.ReadAll(conn)
		require.NoError(t, err)
		require.NoError(t, conn.Close())
		require.NotContains(t, string(answer), "REASON_INTERNAL", call)
	}
}
