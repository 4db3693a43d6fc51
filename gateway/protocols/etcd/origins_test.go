package etcd_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
)

// Streams authenticate on one goroutine and respond on another. The race detector checks that the two goroutines access the
// headers safely.
func TestStreamsRespectTheTenantsAllowedCORSOrigins(t *testing.T) {
	t.Parallel()
	origins, err := intercept.ParseOrigins([]string{"tenants"})
	require.NoError(t, err)
	s := serve(t, etcd.Config{Origins: origins})
	key := s.newTenant("tenant")
	const named = "https://app.example.com"
	require.NoError(t, s.catalog.SetOrigins(t.Context(), "tenant", []string{named}, nil))
	for range 10 {
		for path, body := range map[string]string{
			"/v3/watch":           `{"create_request": {"key": "YQ=="}}`,
			"/v3/lease/keepalive": `{"ID": "7"}`,
			"/v3/kv/range":        `{"key": "YQ=="}`,
		} {
			for origin, allowed := range map[string]string{named: named, "https://other.example": ""} {
				c := s.web(key)
				c.headers = map[string]string{"Origin": origin}
				response := c.ask(http.MethodPost, path, body)
				require.Equal(t, http.StatusOK, response.status, path)
				require.Equal(t, allowed, response.header.Get("Access-Control-Allow-Origin"), "%s for %s", path, origin)
				require.NoError(t, response.body.Close())
			}
		}
	}
}
