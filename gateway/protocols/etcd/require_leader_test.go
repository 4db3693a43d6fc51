package etcd_test

import (
	"bufio"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
)

func TestJSONClientCanRequireALeader(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		s := serve(t, etcd.Config{})
		key := s.newTenant("acme")
		s.leaderless.Store(true)
		watch := func(hasLeader string) string {
			request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+s.address+"/v3/watch",
				strings.NewReader(`{"create_request": {"key": "aw=="}}`))
			require.NoError(t, err)
			request.Header.Set("Authorization", key)
			request.Header.Set("Grpc-Metadata-Hasleader", hasLeader)
			response, err := fakeclock.HTTPClient().Do(request)
			require.NoError(t, err)
			defer response.Body.Close()
			line, err := bufio.NewReader(response.Body).ReadString('\n')
			require.NoError(t, err)
			return line
		}
		require.Contains(t, watch("false"), "created")
		require.Contains(t, watch("true"), "etcdserver: no leader")
	})
}
