package flotilla

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A client that has fallen back to HTTP/1.1 tries HTTP/2 again later, even under constant load.
func TestClientRetriesHTTP2AfterFallingBackToHTTP1(t *testing.T) {
	t.Parallel()
	s := httptest.NewUnstartedServer(http.NotFoundHandler())
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetHTTP1(true)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	t.Cleanup(s.Close)
	c := newHTTPClient(nil, false)
	t.Cleanup(c.CloseIdleConnections)
	spoken := func() int {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.URL, strings.NewReader("x"))
		require.NoError(t, err)
		response, err := c.Do(req)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		return response.ProtoMajor
	}
	require.Equal(t, 2, spoken())
	known, _ := c.servers.Load(s.URL)
	old, _ := known.(*server)
	until := time.Now().Add(time.Hour).UnixNano()
	old.http1Until.Store(until)
	require.Equal(t, 1, spoken())
	require.Equal(t, until, old.http1Until.Load(), "an HTTP/1.1 response must not extend the fallback period")
	old.http1Until.Store(1)
	require.Eventually(t, func() bool { return spoken() == 2 }, time.Minute, time.Millisecond)
}
