package e2e

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestBrowserRequestsFromAnAllowedOriginGetCORSHeaders checks the CORS headers of preflight and regular responses.
func TestBrowserRequestsFromAnAllowedOriginGetCORSHeaders(t *testing.T) {
	t.Parallel()
	const site = "https://app.example.com"
	node := process.Dev(t, "--allow-origins", site)
	c := curlOf(node)

	for path, method := range map[string]string{"/v1/kv/a": http.MethodPut, "/v1/kv": http.MethodGet, "/" + kvService + "Get": http.MethodPost} {
		ask := []string{"Access-Control-Request-Method", method, "Access-Control-Request-Headers", "authorization,connect-protocol-version", "Origin"}
		preflight := (curl{base: c.base}).do(t, http.MethodOptions, path, "", append(ask, site)...)
		require.Equal(t, http.StatusNoContent, preflight.status, "%s: %s", path, preflight.body)
		require.Equal(t, site, preflight.header.Get("Access-Control-Allow-Origin"), path)
		require.Contains(t, preflight.header.Get("Access-Control-Allow-Headers"), "authorization", path)
		other := (curl{base: c.base}).do(t, http.MethodOptions, path, "", append(ask, "https://other.example")...)
		require.Empty(t, other.header.Get("Access-Control-Allow-Origin"), path)
	}
	for _, served := range []answer{
		c.put(t, "/v1/kv/a", "1", "Origin", site).ok(t),
		c.do(t, http.MethodPost, "/"+kvService+"Get", `{"key":"YQ=="}`, "Content-Type", "application/json", "Origin", site).ok(t),
		c.get(t, "/v1/kv/none", "Origin", site),
		(curl{base: c.base}).get(t, "/v1/kv/a", "Origin", site),
	} {
		require.Equal(t, site, served.header.Get("Access-Control-Allow-Origin"), "a page sees errors too")
		require.Equal(t, "*", served.header.Get("Access-Control-Expose-Headers"))
	}
	c.get(t, "/v1/kv/none", "Origin", site).refused(t, http.StatusNotFound, flotillav1.Reason_REASON_KEY_NOT_FOUND)
	broken := c.do(t, http.MethodPost, "/"+kvService+"Get", `{"keys`, "Content-Type", "application/json", "Origin", site)
	require.Equal(t, http.StatusBadRequest, broken.status)
	require.Equal(t, site, broken.header.Get("Access-Control-Allow-Origin"))

	t.Run("etcd", func(t *testing.T) {
		etcd := curl{base: node.Info.EtcdURL, key: c.key}
		preflight := (curl{base: etcd.base}).do(t, http.MethodOptions, "/v3/kv/range", "", "Access-Control-Request-Method", "POST", "Access-Control-Request-Headers", "authorization", "Origin", site)
		require.Equal(t, http.StatusNoContent, preflight.status, preflight.body)
		require.Equal(t, site, preflight.header.Get("Access-Control-Allow-Origin"))
		asked := etcd.do(t, http.MethodPost, "/v3/kv/range", `{"key":"YQ=="}`, "Origin", site).ok(t)
		require.Equal(t, site, asked.header.Get("Access-Control-Allow-Origin"))
		require.Empty(t, etcd.do(t, http.MethodPost, "/v3/kv/range", `{"key":"YQ=="}`, "Origin", "https://other.example").header.Get("Access-Control-Allow-Origin"))
		nobody := (curl{base: etcd.base}).do(t, http.MethodPost, "/v3/kv/range", `{"key":"YQ=="}`, "Origin", site)
		require.Equal(t, http.StatusBadRequest, nobody.status, "a browser request requires a credential")
	})
	t.Run("event stream", func(t *testing.T) { browserEvents(t, c) })
	t.Run("token of a command", func(t *testing.T) {
		made := node.Home.Run(t, "key", "token", "--event-stream", "--ttl", "1m", "--allow", "watch:default:page/")
		require.Zero(t, made.Code, made.Stderr)
		token := strings.TrimSpace(made.Stdout)
		page, accept := curl{base: c.base}, []string{"Accept", "text/event-stream"}
		page.watch(t, "/v1/kv?prefix=page/&access_token="+token, accept...)
		page.get(t, "/v1/kv?access_token="+token, accept...).refused(t, http.StatusForbidden, flotillav1.Reason_REASON_PERMISSION_DENIED)
		require.Equal(t, 2, node.Home.Run(t, "key", "token", "--ttl", "1h").Code)
		require.Equal(t, 2, node.Home.Run(t, "key", "token", "--allow", "raed").Code)
	})
}

// TestPerTenantCORSOrigins checks that each tenant can set its own CORS origins, if the platform allows it.
func TestPerTenantCORSOrigins(t *testing.T) {
	t.Parallel()
	const site, other = "https://app.example.com", "https://other.example"
	node := process.Dev(t) // by default, tenants may set their own origins
	c := curlOf(node)
	seen := func(origin, path string) bool {
		t.Helper()
		return c.do(t, http.MethodPost, path, `{}`, "Content-Type", "application/json", "Origin", origin).header.Get("Access-Control-Allow-Origin") == origin
	}
	const rpc, plain = "/" + kvService + "Range", "/v1/queues/q/receive"
	etcd := func(origin string) string {
		asked := curl{base: node.Info.EtcdURL, key: c.key}.do(t, http.MethodPost, "/v3/kv/range", `{"key":"YQ=="}`, "Origin", origin).ok(t)
		return asked.header.Get("Access-Control-Allow-Origin")
	}
	require.False(t, seen(site, rpc))
	c.post(t, "flotilla.v1.TenantService/SetOrigins", `{"origins": ["https://App.example.com/"]}`).ok(t)
	require.Regexp(t, `"origins":\s*\["https://app\.example\.com"\]`, c.post(t, "flotilla.v1.TenantService/ListOrigins", `{}`).ok(t).body)
	for _, path := range []string{rpc, plain} {
		require.True(t, seen(site, path), path)
		require.False(t, seen(other, path), path)
		preflight := (curl{base: c.base}).do(t, http.MethodOptions, path, "", "Access-Control-Request-Method", http.MethodPost, "Origin", site)
		require.Equal(t, http.StatusNoContent, preflight.status, "a preflight request does not identify the tenant")
	}
	require.Equal(t, site, etcd(site))
	require.Empty(t, etcd(other))
	nobody := curl{base: node.Info.EtcdURL}.do(t, http.MethodPost, "/v3/kv/range", `{"key":"YQ=="}`, "Origin", other)
	require.Equal(t, http.StatusBadRequest, nobody.status, "a browser request requires a credential, even on a dev node")
	c.post(t, "flotilla.v1.TenantService/SetOrigins", `{"origins": ["app.example.com"]}`).refusedRPC(t, "invalid_argument", flotillav1.Reason_REASON_INVALID_FIELD)

	set := node.Home.Run(t, "origin", "set", other+"/", "http://localhost:5173")
	require.Equal(t, other+"\nhttp://localhost:5173\n", set.Stdout, set.Stderr)
	require.Contains(t, node.Home.Run(t, "origin", "list", "-o", "json").Stdout, `"origins":["`+other+`","http://localhost:5173"]`)
	require.False(t, seen(site, rpc))
	require.True(t, seen(other, rpc))
	require.Equal(t, 2, node.Home.Run(t, "origin", "set", "app.example.com").Code)
	require.Zero(t, node.Home.Run(t, "origin", "set").Code)
	require.False(t, seen(other, rpc))
}

// browserEvents opens watches like a browser's EventSource, which sends no Authorization header.
func browserEvents(t *testing.T, c curl) {
	t.Helper()
	exchange := func(credential, request string) string {
		var made struct{ Token string }
		curl{base: c.base, key: credential}.post(t, "flotilla.v1.AuthService/ExchangeToken", request).ok(t).decode(t, &made)
		return made.Token
	}
	const narrow = `"permissions": [{"actions": ["ACTION_WATCH"], "namespace": "default", "prefix": "cGFnZS8="}]` // the prefix is "page/" in base64
	token := exchange(c.key, `{"event_stream": true, "ttl": "60s", `+narrow+`}`)
	page, accept := curl{base: c.base}, []string{"Accept", "text/event-stream"}
	stream := page.watch(t, "/v1/kv?prefix=page/&access_token="+token, accept...)
	c.put(t, "/v1/kv/page/a", "1").ok(t)
	require.Contains(t, stream.next(), `"key":"page/a","value":"1"`)

	denied, unauthenticated := flotillav1.Reason_REASON_PERMISSION_DENIED, flotillav1.Reason_REASON_UNAUTHENTICATED
	page.get(t, "/v1/kv?access_token="+token, accept...).refused(t, http.StatusForbidden, denied)
	page.get(t, "/v1/kv/page/a?access_token="+token).refused(t, http.StatusUnauthorized, unauthenticated)
	curl{base: c.base, key: token}.get(t, "/v1/kv/page/a").refused(t, http.StatusUnauthorized, unauthenticated)
	curl{base: c.base, key: token}.get(t, "/v1/kv/page/a", accept...).refused(t, http.StatusUnauthorized, unauthenticated)
	whole := exchange(c.key, `{}`)
	for _, other := range []string{whole, c.key} {
		page.get(t, "/v1/kv?access_token="+other, accept...).refused(t, http.StatusUnauthorized, unauthenticated)
	}

	// A web page can exchange its token for an event stream token, which has no more permissions than the original.
	of := exchange(exchange(c.key, `{`+narrow+`}`), `{"event_stream": true}`)
	page.watch(t, "/v1/kv/page/a?access_token="+of, accept...)
	page.get(t, "/v1/kv/other?access_token="+of, accept...).refused(t, http.StatusForbidden, denied)
}
