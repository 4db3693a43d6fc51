package e2e

import (
	"bufio"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tests/process"
)

// plainList is the response to a plain HTTP list request.
type plainList struct {
	Revision string
	Keys     []struct {
		Key, Value  string
		KeyBase64   string `json:"key_base64"`
		ModRevision string `json:"mod_revision"`
		Version     string
	}
	More   bool
	Next   string
	Cursor string
}

func TestPlainHTTP(t *testing.T) {
	t.Parallel()
	node := process.Shared(t)
	c := curlOf(node)

	t.Run("conditions", func(t *testing.T) { plainConditions(t, c) })
	t.Run("list", func(t *testing.T) {
		for _, key := range []string{"list/a", "list/b", "list/c"} {
			c.put(t, "/v1/kv/"+key, key).ok(t)
		}
		var first, rest plainList
		c.get(t, "/v1/kv?prefix=list/&limit=2").ok(t).decode(t, &first)
		require.Len(t, first.Keys, 2)
		require.Equal(t, "list/a", first.Keys[0].Value)
		require.True(t, first.More)
		c.put(t, "/v1/kv/list/d", "later").ok(t)
		c.get(t, "/v1/kv?prefix=list/&start="+url.QueryEscape(first.Next)+"&revision="+first.Revision).ok(t).decode(t, &rest)
		require.Len(t, rest.Keys, 1, "the next page is read at the first page's revision")
		require.False(t, rest.More)
		var on plainList
		require.Regexp(t, `^[\w-]+$`, first.Cursor, "a cursor must be safe to use in shells and URLs")
		c.get(t, "/v1/kv?cursor="+first.Cursor).ok(t).decode(t, &on)
		require.Equal(t, rest, on, "the cursor alone is enough to get the next page")
		c.get(t, "/v1/kv?prefix=list/&limit=2&cursor="+first.Cursor).ok(t)
		var keys, without plainList
		c.get(t, "/v1/kv?prefix=list/&limit=2&keys_only=true").ok(t).decode(t, &keys)
		c.get(t, "/v1/kv?cursor="+keys.Cursor).ok(t).decode(t, &without)
		require.Empty(t, without.Keys[0].Value, "the cursor preserves keys_only")
		c.get(t, "/v1/kv?prefix=list/&limit=&revision=&keys_only").ok(t) // empty parameters, as a URL template produces them
		for _, query := range []string{"prefix=other/&cursor=" + first.Cursor, "revision=1&cursor=" + first.Cursor, "cursor=", "cursor=bGlzdA", "cursor=" + first.Cursor[1:]} {
			c.get(t, "/v1/kv?"+query).refused(t, http.StatusBadRequest, flotillav1.Reason_REASON_INVALID_FIELD)
		}

		list := c.get(t, "/v1/kv?prefix=list/").ok(t)
		head := c.do(t, http.MethodHead, "/v1/kv?prefix=list/", "").ok(t)
		require.Empty(t, head.body)
		for _, name := range []string{"ETag", "Content-Type", "Content-Length", "Flotilla-Revision"} {
			require.NotEmpty(t, head.header.Get(name), name)
			require.Equal(t, list.header.Get(name), head.header.Get(name), name)
		}
		require.Equal(t, http.StatusNotModified, c.get(t, "/v1/kv?prefix=list/", "If-None-Match", head.header.Get("ETag")).status)
		c.get(t, "/v1/kv?prefix=list/", "If-Match", `"1"`).refused(t, http.StatusPreconditionFailed, flotillav1.Reason_REASON_REVISION_MISMATCH)
	})
	t.Run("keys", func(t *testing.T) {
		for path, key := range map[string]string{
			"a/b/c":         "a/b/c",
			"a//b":          "a//b",
			"../up":         "../up",
			"./here/..":     "./here/..",
			"/":             "/",
			"50%25":         "50%",
			"a%2Fb%20c":     "a/b c",
			"%ff%00%fe":     "\xff\x00\xfe",
			"%E2%82%AC":     "€",
			"q%3Fa%3D1%23f": "q?a=1#f",
			"plus+sign":     "plus+sign",
		} {
			c.put(t, "/v1/kv/"+path, "of "+path).ok(t)
			require.Equal(t, "of "+path, c.get(t, "/v1/kv/"+path).ok(t).body, "%q", key)
			body := `{"key":"` + base64.StdEncoding.EncodeToString([]byte(key)) + `"}`
			var got struct{ KV struct{ Value []byte } }
			c.post(t, "flotilla.v1.KVService/Get", body).ok(t).decode(t, &got)
			require.Equal(t, "of "+path, string(got.KV.Value), "the path %s is not the key %q", path, key)
			c.delete(t, "/v1/kv/"+path).ok(t)
			c.get(t, "/v1/kv/"+path).refused(t, http.StatusNotFound, flotillav1.Reason_REASON_KEY_NOT_FOUND)
		}
		c.put(t, "/v1/kv/bytes/%ff", "\xfe").ok(t)
		var list plainList
		c.get(t, "/v1/kv?prefix=bytes/").ok(t).decode(t, &list)
		require.Equal(t, base64.StdEncoding.EncodeToString([]byte("bytes/\xff")), list.Keys[0].KeyBase64)
		require.Equal(t, "\xfe", c.get(t, "/v1/kv/bytes/%ff").ok(t).body)
	})
	t.Run("namespaces", func(t *testing.T) {
		require.Zero(t, node.Home.Run(t, "namespace", "create", "other").Code)
		c.put(t, "/v1/ns/other/kv/k", "other").ok(t)
		c.get(t, "/v1/kv/k").refused(t, http.StatusNotFound, flotillav1.Reason_REASON_KEY_NOT_FOUND)
		require.Equal(t, "other", c.get(t, "/v1/ns/other/kv/k").ok(t).body)
		var list plainList
		c.get(t, "/v1/ns/other/kv").ok(t).decode(t, &list)
		require.Len(t, list.Keys, 1)
		require.Equal(t, "2", list.Keys[0].ModRevision, "a namespace has revisions of its own")
		c.get(t, "/v1/ns/none/kv/k").refused(t, http.StatusNotFound, flotillav1.Reason_REASON_NAMESPACE_NOT_FOUND)
	})
	t.Run("repeated request", func(t *testing.T) {
		first := c.put(t, "/v1/kv/once", "1", "Idempotency-Key", "id-1").ok(t)
		again := c.put(t, "/v1/kv/once", "1", "Idempotency-Key", "id-1").ok(t)
		require.Equal(t, first.body, again.body)
		require.Equal(t, "1", c.get(t, "/v1/kv/once").ok(t).header.Get("Flotilla-Version"))
	})
	t.Run("deleted by prefix", func(t *testing.T) {
		for _, key := range []string{"gone/a", "gone/b", "gone/c", "stays"} {
			c.put(t, "/v1/kv/"+key, key).ok(t)
		}
		require.Contains(t, c.delete(t, "/v1/kv?prefix=gone/&start=gone/b&end=gone/c", "Idempotency-Key", "gone").ok(t).body, `"deleted":"1"`)
		require.Contains(t, c.delete(t, "/v1/kv?prefix=gone/&start=gone/b&end=gone/c", "Idempotency-Key", "gone").ok(t).body, `"deleted":"1"`, "once")
		require.Contains(t, c.delete(t, "/v1/kv?prefix=gone/").ok(t).body, `"deleted":"2"`)
		for _, query := range []string{"", "?prefix=", "?all=false", "?all=true&prefix=s"} { // what a script sends if its variable is empty
			c.delete(t, "/v1/kv"+query).refused(t, http.StatusBadRequest, flotillav1.Reason_REASON_INVALID_FIELD)
		}
		c.delete(t, "/v1/kv?prefix=stays", "If-Match", `"1"`).refused(t, http.StatusBadRequest, flotillav1.Reason_REASON_INVALID_FIELD)
		require.Equal(t, "stays", c.get(t, "/v1/kv/stays").ok(t).body)
		require.Zero(t, node.Home.Run(t, "namespace", "create", "emptied").Code)
		c.put(t, "/v1/ns/emptied/kv/a", "a").ok(t)
		require.Contains(t, c.delete(t, "/v1/ns/emptied/kv?all=true").ok(t).body, `"deleted":"1"`)
	})
	t.Run("TTL", func(t *testing.T) {
		first := c.put(t, "/v1/kv/session?ttl=1h", "eve", "Idempotency-Key", "session").ok(t)
		require.Equal(t, first.body, c.put(t, "/v1/kv/session?ttl=1h", "eve", "Idempotency-Key", "session").ok(t).body, "a retry does not write again")
		var got struct{ KV struct{ Lease string } }
		c.post(t, "flotilla.v1.KVService/Get", `{"key":"`+base64.StdEncoding.EncodeToString([]byte("session"))+`"}`).ok(t).decode(t, &got)
		var lease struct{ GrantedTTL string }
		c.post(t, "flotilla.v1.LeaseService/GetLease", `{"id":"`+got.KV.Lease+`"}`).ok(t).decode(t, &lease)
		require.Equal(t, "3600s", lease.GrantedTTL)
		var leases struct{ IDs []string }
		for range 3 {
			c.put(t, "/v1/kv/session?ttl=1h", "eve").ok(t)
		}
		c.post(t, "flotilla.v1.LeaseService/ListLeases", "{}").ok(t).decode(t, &leases)
		require.Zero(t, node.Home.Run(t, "kv", "put", "session", "eve", "--ttl", "1h").Code)
		c.post(t, "flotilla.v1.LeaseService/ListLeases", "{}").ok(t).decode(t, &leases)
		require.Len(t, leases.IDs, 1, "a key that is written again and again has one lease, whoever writes it")
		once := []string{"If-None-Match", "*", "Idempotency-Key", "taken"}
		c.put(t, "/v1/kv/session?ttl=30", "adam", once...).refused(t, http.StatusPreconditionFailed, flotillav1.Reason_REASON_KEY_EXISTS)
		c.delete(t, "/v1/kv/session").ok(t)
		c.put(t, "/v1/kv/session?ttl=30", "adam", once...).ok(t)
		require.Equal(t, "adam", c.get(t, "/v1/kv/session").ok(t).body, "a rejected request can be retried with the same idempotency key")
		for _, ttl := range []string{"", "0", "-1", "soon"} {
			c.put(t, "/v1/kv/session?ttl="+ttl, "eve").refused(t, http.StatusBadRequest, flotillav1.Reason_REASON_INVALID_FIELD)
		}
		c.put(t, "/v1/kv/short?ttl=1", "gone soon").ok(t)
		require.Eventually(t, func() bool { return c.get(t, "/v1/kv/short").status == http.StatusNotFound }, time.Minute, 50*time.Millisecond)
	})
	t.Run("bodies", func(t *testing.T) { plainBodies(t, c) })
	t.Run("bad requests", func(t *testing.T) { plainBadRequests(t, c) })
}

func plainConditions(t *testing.T, c curl) {
	t.Helper()
	mismatch := flotillav1.Reason_REASON_REVISION_MISMATCH
	first := c.put(t, "/v1/kv/c", "1", "If-None-Match", "*").ok(t).header.Get("ETag")
	c.put(t, "/v1/kv/c", "2", "If-None-Match", "*").
		refused(t, http.StatusPreconditionFailed, flotillav1.Reason_REASON_KEY_EXISTS)
	second := c.put(t, "/v1/kv/c", "2", "If-Match", first).ok(t).header.Get("ETag")
	require.NotEqual(t, first, second)
	c.put(t, "/v1/kv/c", "3", "If-Match", first).refused(t, http.StatusPreconditionFailed, mismatch)
	c.delete(t, "/v1/kv/c", "If-Match", first).refused(t, http.StatusPreconditionFailed, mismatch)

	read := c.get(t, "/v1/kv/c").ok(t)
	require.Equal(t, "2", read.body)
	require.Equal(t, second, read.header.Get("ETag"))
	require.Equal(t, "2", read.header.Get("Flotilla-Version"))
	require.Equal(t, "1", c.get(t, "/v1/kv/c?revision="+strings.Trim(first, `"`)).ok(t).body)

	unchanged := c.get(t, "/v1/kv/c", "If-None-Match", second)
	require.Equal(t, http.StatusNotModified, unchanged.status)
	require.Empty(t, unchanged.body)
	require.Equal(t, "2", c.get(t, "/v1/kv/c", "If-None-Match", first).ok(t).body)
	head := c.do(t, http.MethodHead, "/v1/kv/c", "").ok(t)
	require.Equal(t, second, head.header.Get("ETag"))
	require.Empty(t, head.body)

	third := c.put(t, "/v1/kv/c", "3", "If-Match", first+", "+second, "Idempotency-Key", "id-list").ok(t)
	require.Equal(t, third.body, c.put(t, "/v1/kv/c", "3", "If-Match", first+", "+second, "Idempotency-Key", "id-list").ok(t).body)
	require.Equal(t, third.header.Get("ETag"), c.get(t, "/v1/kv/c").ok(t).header.Get("ETag"))
	c.put(t, "/v1/kv/c", "4", "If-Match", first+", "+second).refused(t, http.StatusPreconditionFailed, mismatch)
	c.put(t, "/v1/kv/c", "4", "If-None-Match", third.header.Get("ETag")).refused(t, http.StatusPreconditionFailed, mismatch)
	c.delete(t, "/v1/kv/c", "If-Match", first+", "+second).refused(t, http.StatusPreconditionFailed, mismatch)
	weak := c.put(t, "/v1/kv/c", "4", "If-Match", "W/"+third.header.Get("ETag"))
	weak.refused(t, http.StatusPreconditionFailed, flotillav1.Reason_REASON_INVALID_FIELD)
	require.Contains(t, weak.body, "remove the W/ prefix")
	c.put(t, "/v1/kv/c", "4", "If-None-Match", first).ok(t)
	c.delete(t, "/v1/kv/none", "If-Match", `"1", "2"`).refused(t, http.StatusPreconditionFailed, mismatch)

	c.put(t, "/v1/kv/c", "3", "If-Match", "*").ok(t)
	c.delete(t, "/v1/kv/c").ok(t)
	c.get(t, "/v1/kv/c").refused(t, http.StatusNotFound, flotillav1.Reason_REASON_KEY_NOT_FOUND)
	c.put(t, "/v1/kv/c", "4", "If-Match", "*").
		refused(t, http.StatusPreconditionFailed, flotillav1.Reason_REASON_KEY_NOT_FOUND)
}

// plainBodies sends values with each kind of HTTP request body. An incomplete body must never be stored.
func plainBodies(t *testing.T, c curl) {
	t.Helper()
	invalid := flotillav1.Reason_REASON_INVALID_FIELD
	const whole = "the whole value"
	etag := c.put(t, "/v1/kv/b", whole).ok(t).header.Get("ETag")
	kept := func() {
		t.Helper()
		now := c.get(t, "/v1/kv/b", "Range", "bytes=0-2").ok(t)
		require.Equal(t, whole, now.body, "the Range header is ignored")
		require.Equal(t, etag, now.header.Get("ETag"))
	}
	c.put(t, "/v1/kv/b", "part", "Content-Range", "bytes 0-3/15").refused(t, http.StatusBadRequest, invalid)
	for _, coding := range []string{"gzip", "identity, br"} {
		encoded := c.put(t, "/v1/kv/b", "\x1f\x8b", "Content-Encoding", coding)
		encoded.refused(t, http.StatusUnsupportedMediaType, invalid)
		require.Equal(t, "identity", encoded.header.Get("Accept-Encoding"))
	}
	c.get(t, "/v1/kv/b", "If-Match", `"1"`).refused(t, http.StatusPreconditionFailed, flotillav1.Reason_REASON_REVISION_MISMATCH)
	require.Equal(t, http.StatusNotModified, c.get(t, "/v1/kv/b", "If-None-Match", "W/"+etag).status)
	kept()
	address := strings.TrimPrefix(c.base, "http://")
	send := func(head, body string, end func(*net.TCPConn) error) (status int) {
		t.Helper()
		conn, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", address)
		require.NoError(t, err)
		defer conn.Close()
		_, err = fmt.Fprintf(conn, "PUT /v1/kv/b HTTP/1.1\r\nHost: %s\r\nAuthorization: Bearer %s\r\n%s\r\n\r\n%s", address, c.key, head, body)
		require.NoError(t, err)
		if end != nil {
			require.NoError(t, end(conn.(*net.TCPConn))) //nolint:forcetypeassert,errcheck // it is
		}
		response, err := http.ReadResponse(bufio.NewReader(conn), nil)
		require.NoError(t, err)
		defer response.Body.Close()
		return response.StatusCode
	}
	require.Equal(t, http.StatusBadRequest, send("Content-Length: 15", "the who", (*net.TCPConn).CloseWrite), "it is cut short")
	require.Equal(t, http.StatusBadRequest, send("Transfer-Encoding: chunked", "7\r\nthe who\r\n", (*net.TCPConn).CloseWrite), "the last chunk is missing")
	require.Equal(t, http.StatusExpectationFailed, send("Content-Length: 1\r\nExpect: a miracle", "v", nil))
	require.Equal(t, http.StatusRequestEntityTooLarge, send("Content-Length: 100000000\r\nExpect: 100-continue", "", nil), "rejected before the body is sent")
	kept()
	require.Equal(t, http.StatusOK, send("Transfer-Encoding: chunked", "7\r\nthe who\r\n8\r\nle value\r\n0\r\n\r\n", nil))
	require.Equal(t, whole, c.get(t, "/v1/kv/b").ok(t).body)
}

func plainBadRequests(t *testing.T, c curl) {
	t.Helper()
	invalid, tooLarge := flotillav1.Reason_REASON_INVALID_FIELD, flotillav1.Reason_REASON_TOO_LARGE
	unknown := flotillav1.Reason_REASON_UNIMPLEMENTED
	c.put(t, "/v1/kv/kept", "kept").ok(t)

	c.put(t, "/v1/kv/"+strings.Repeat("k", 4<<10), "longest").ok(t)
	c.put(t, "/v1/kv/"+strings.Repeat("k", 4<<10+1), "v").refused(t, http.StatusRequestEntityTooLarge, tooLarge)
	c.put(t, "/v1/kv/kept", strings.Repeat("v", 3<<19+1)).refused(t, http.StatusRequestEntityTooLarge, tooLarge)
	c.put(t, "/v1/kv/large", strings.Repeat("v", 3<<19)).ok(t)
	require.Len(t, c.get(t, "/v1/kv/large").ok(t).body, 3<<19)

	c.get(t, "/v1/kv/kept?revision=x").refused(t, http.StatusBadRequest, invalid)
	c.get(t, "/v1/kv/kept?revision=1000000").refused(t, http.StatusBadRequest, flotillav1.Reason_REASON_REVISION_IN_FUTURE)
	c.get(t, "/v1/kv?limit=-1").refused(t, http.StatusBadRequest, invalid)
	c.get(t, "/v1/kv?keys_only=perhaps").refused(t, http.StatusBadRequest, invalid)
	for _, query := range []string{"prefix=load/100%/", "prefix=a;b", "prefix=a&prefix=b", "limit=x", "watch=yes"} {
		c.get(t, "/v1/kv?"+query).refused(t, http.StatusBadRequest, invalid)
		c.get(t, "/v1/kv?watch=true&"+query).refused(t, http.StatusBadRequest, invalid)
		c.delete(t, "/v1/kv/kept?"+query).refused(t, http.StatusBadRequest, invalid)
	}
	get := "/flotilla.v1.KVService/Range?connect=v1&encoding=proto&message="
	require.Equal(t, http.StatusOK, c.get(t, get).status, "all keys, as asked for")
	c.get(t, get+"&message=a;b").refusedRPC(t, "invalid_argument", invalid)
	c.put(t, "/v1/kv/kept", "v", "If-Match", "yesterday").refused(t, http.StatusBadRequest, invalid)
	c.put(t, "/v1/kv/kept", "v", "If-None-Match", "*", "If-Match", "*").
		refused(t, http.StatusPreconditionFailed, flotillav1.Reason_REASON_REVISION_MISMATCH)

	wrong := c.do(t, http.MethodPatch, "/v1/kv/kept", "v")
	wrong.refused(t, http.StatusMethodNotAllowed, unknown)
	require.Equal(t, "GET, HEAD, PUT, DELETE", wrong.header.Get("Allow"))
	c.do(t, http.MethodPost, "/v1/kv/kept", "v").refused(t, http.StatusMethodNotAllowed, unknown)
	c.do(t, http.MethodPost, "/v1/kv", "v").refused(t, http.StatusMethodNotAllowed, unknown)
	for _, path := range []string{"/v1/ns/default/what", "/v1/kvs", "/v1", "/v2/kv/a", "/kv/a", "/"} {
		c.get(t, path).refused(t, http.StatusNotFound, unknown)
		require.Contains(t, c.get(t, path).body, "/v1/ns/{namespace}/kv/{key}", path)
	}

	require.Equal(t, "kept", c.get(t, "/v1/kv/kept").ok(t).body, "nothing was lost")
}
