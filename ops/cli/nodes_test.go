package cli

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
)

// A request fails over from an unreachable node, and later requests use the node that responded.
func TestUnreachableNodesAreSkipped(t *testing.T) {
	t.Parallel()
	free, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, free.Close())
	answers := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) }))
	defer answers.Close()
	base, transport, err := api.WithFailover("http://"+free.Addr().String()+"/, "+answers.URL, http.DefaultTransport)
	require.NoError(t, err)
	client := http.Client{Transport: transport}
	for _, said := range []string{"once", "again"} {
		response, err := client.Post(base+"/echo", "text/plain", strings.NewReader(said))
		require.NoError(t, err)
		heard, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		require.Equal(t, said, string(heard))
	}
	answers.Close()
	_, err = client.Post(base+"/echo", "text/plain", strings.NewReader("nobody")) //nolint:bodyclose // there is none
	require.ErrorContains(t, err, "connection refused")

	for _, urls := range []string{"http://n1:7703,n2:7703", "n2:7703"} {
		_, _, err = api.WithFailover(urls, nil)
		require.ErrorContains(t, err, `invalid URL "n2:7703"`)
	}
	base, _, err = api.WithFailover("http://n1:7703/", nil)
	require.NoError(t, err)
	require.Equal(t, "http://n1:7703", base)
}

// hanging simulates three nodes: n1 never responds, n2 stalls during its response, and n3 is healthy.
type hanging struct{}

func (hanging) RoundTrip(req *http.Request) (*http.Response, error) {
	switch req.URL.Host {
	case "n1":
		<-req.Context().Done()
		return nil, req.Context().Err()
	case "n2":
		return &http.Response{Body: io.NopCloser(stalled(req.Context().Done()))}, nil
	default:
		return &http.Response{Body: io.NopCloser(strings.NewReader("well"))}, nil
	}
}

type stalled <-chan struct{}

func (s stalled) Read([]byte) (int, error) {
	<-s
	return 0, context.DeadlineExceeded
}

// After a timeout, the next request uses another node.
func TestHungNodesAreSkipped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		base, transport, err := api.WithFailover("http://n1,http://n2,http://n3", hanging{})
		require.NoError(t, err)
		ask := func() (string, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			req, err := http.NewRequestWithContext(ctx, http.MethodGet, base, http.NoBody)
			require.NoError(t, err)
			response, err := transport.RoundTrip(req)
			if err != nil {
				return "", err
			}
			defer response.Body.Close()
			said, err := io.ReadAll(response.Body)
			return string(said), err
		}
		for range 2 {
			_, err := ask()
			require.ErrorIs(t, err, context.DeadlineExceeded)
		}
		for range 2 {
			said, err := ask()
			require.NoError(t, err)
			require.Equal(t, "well", said)
		}
	})
}
