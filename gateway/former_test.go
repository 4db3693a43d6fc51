package gateway_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/shards/shardstest"
)

// ask is like the send method, but it sets one request header, and it also returns the response headers.
func (s *served) ask(method, path, body, name, value string) (status int, header http.Header) {
	s.t.Helper()
	request, err := http.NewRequestWithContext(s.t.Context(), method, s.url+path, strings.NewReader(body))
	require.NoError(s.t, err)
	request.Header.Set("Authorization", "Bearer "+s.key)
	if name != "" {
		request.Header.Set(name, value)
	}
	response, err := http.DefaultClient.Do(request)
	require.NoError(s.t, err)
	require.NoError(s.t, response.Body.Close())
	return response.StatusCode, response.Header
}

// Browsers and proxies must not cache responses, because all tenants use the same URLs.
func TestResponsesAreNotCacheable(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	_, header := s.ask(http.MethodPut, "/v1/kv/a", "secret", "", "")
	tag := header.Get("Etag")
	require.NotEmpty(t, tag)
	for path, status := range map[string]int{
		"/v1/kv/a":        http.StatusOK,
		"/v1/kv/none":     http.StatusNotFound,
		"/v1/kv?prefix=a": http.StatusOK,
		"/flotilla.v1.KVService/Get?connect=v1&encoding=json&message=%7B%22key%22%3A%22YQ%3D%3D%22%7D": http.StatusOK,
	} {
		got, header := s.ask(http.MethodGet, path, "", "", "")
		require.Equal(t, status, got, path)
		require.Equal(t, "no-store", header.Get("Cache-Control"), path)
	}
	status, header := s.ask(http.MethodGet, "/v1/kv/a", "", "If-None-Match", tag)
	require.Equal(t, http.StatusNotModified, status, "conditional requests still work")
	require.Equal(t, "no-store", header.Get("Cache-Control"))
	_, header = s.ask(http.MethodGet, "/.well-known/jwks.json", "", "", "")
	require.Contains(t, header.Get("Cache-Control"), "public")
}

// A recreated namespace rejects the ETags and fencing tokens of its predecessor.
func TestRecreatedNamespace(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	shardstest.RaiseLevel(t, s.host, 2)
	call := func(method, body string) map[string]any {
		t.Helper()
		status, answer := s.send(http.MethodPost, "/flotilla.v1."+method, body)
		require.Equal(t, http.StatusOK, status, answer)
		var got map[string]any
		require.NoError(t, json.Unmarshal([]byte(answer), &got))
		return got
	}
	hold := func() (token string) {
		t.Helper()
		lease := call("LeaseService/GrantLease", `{"namespace": "jobs", "ttl": "60s"}`)["id"]
		got, ok := call("LockService/AcquireLock", fmt.Sprintf(`{"namespace": "jobs", "name": "a", "lease": "%s"}`, lease))["token"].(string)
		require.True(t, ok)
		return got
	}
	put := func(path, value string) (tag string) {
		t.Helper()
		status, header := s.ask(http.MethodPut, path, value, "", "")
		require.Equal(t, http.StatusOK, status)
		return header.Get("Etag")
	}
	with := func(method, name, tag string) (status int) {
		t.Helper()
		status, _ = s.ask(method, "/v1/ns/jobs/kv/a", "late", name, tag)
		return status
	}
	call("TenantService/CreateNamespaces", `{"names": ["jobs"]}`)
	tag := put("/v1/ns/jobs/kv/a", "former")
	former := hold()
	call("TenantService/DeleteNamespaces", `{"names": ["jobs"]}`)
	call("TenantService/CreateNamespaces", `{"names": ["jobs"]}`)
	require.Equal(t, http.StatusNotFound, with(http.MethodGet, "", ""))

	require.NotEqual(t, tag, put("/v1/ns/jobs/kv/a", "new"))
	require.Equal(t, http.StatusPreconditionFailed, with(http.MethodPut, "If-Match", tag))
	require.Equal(t, http.StatusOK, with(http.MethodGet, "If-None-Match", tag))
	require.NotEqual(t, former, hold())
	status, answer := s.send(http.MethodPut, "/v1/ns/jobs/kv/a?fence=a:"+former, "late")
	require.Equal(t, http.StatusPreconditionFailed, status, answer)
	require.Contains(t, answer, "REASON_FENCING_TOKEN_STALE")
}
