package etcd_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/stats"

	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// webCaller is an HTTP client with an optional credential.
type webCaller struct {
	t       *testing.T
	url     string
	token   string
	headers map[string]string
}

// answer is an HTTP response.
type answer struct {
	status int
	header http.Header
	body   io.ReadCloser
}

func (c webCaller) ask(method, path, body string) answer {
	c.t.Helper()
	r, err := http.NewRequestWithContext(c.t.Context(), method, c.url+path, strings.NewReader(body))
	require.NoError(c.t, err)
	if c.token != "" {
		r.Header.Set("Authorization", c.token)
	}
	for key, value := range c.headers {
		r.Header.Set(key, value)
		if key == "Host" {
			r.Host = value
		}
	}
	response, err := fakeclock.HTTPClient().Do(r)
	require.NoError(c.t, err)
	c.t.Cleanup(func() { _ = response.Body.Close() })
	return answer{response.StatusCode, response.Header, response.Body}
}

func (c webCaller) get(path string) (status int, body string) {
	c.t.Helper()
	response := c.ask(http.MethodGet, path, "")
	text, err := io.ReadAll(response.body)
	require.NoError(c.t, err)
	return response.status, string(text)
}

// post sends a JSON request and decodes the response.
func (c webCaller) post(path, body string) (status int, answer map[string]any) {
	c.t.Helper()
	response := c.ask(http.MethodPost, path, body)
	require.NoError(c.t, json.NewDecoder(response.body).Decode(&answer))
	return response.status, answer
}

func text(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }

func (s *served) web(token string) webCaller {
	return webCaller{t: s.t, url: "http://" + s.address, token: token}
}

// TestJSON calls the etcd services through the JSON gateway at /v3.
func TestJSON(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{})
	key := s.newTenant("tenant")
	nobody := s.web("")
	status, answer := nobody.post("/v3/auth/authenticate", fmt.Sprintf(`{"name": "tenant/default", "password": %q}`, key))
	require.Equal(t, http.StatusOK, status)
	token, ok := answer["token"].(string)
	require.True(t, ok)
	c := s.web(token)
	header := func(answer map[string]any) map[string]any {
		told, ok := answer["header"].(map[string]any)
		require.True(t, ok, answer)
		return told
	}

	status, answer = c.post("/v3/kv/put", fmt.Sprintf(`{"key": %q, "value": %q}`, text("a"), text("1")))
	require.Equal(t, http.StatusOK, status, answer)
	require.Equal(t, "2", header(answer)["revision"])
	_, answer = c.post("/v3beta/kv/range", fmt.Sprintf(`{"key": %q, "unknown": 1}`, text("a")))
	require.Equal(t, []any{map[string]any{
		"key": text("a"), "value": text("1"), "create_revision": "2", "mod_revision": "2", "version": "1",
	}}, answer["kvs"])
	_, answer = c.post("/v3/lease/grant", `{"TTL": 60}`)
	lease := answer["ID"]
	_, answer = c.post("/v3/lease/keepalive", fmt.Sprintf(`{"ID": %q}`, lease))
	require.Equal(t, "60", answer["result"].(map[string]any)["TTL"]) //nolint:errcheck,forcetypeassert // a test
	_, answer = c.post("/v3/lock/lock", fmt.Sprintf(`{"name": %q, "lease": %q}`, text("lock"), lease))
	require.NotEmpty(t, answer["key"])
	_, answer = c.post("/v3/lock/unlock", fmt.Sprintf(`{"key": %q}`, answer["key"]))
	require.NotEmpty(t, header(answer))
	_, answer = c.post("/v3/election/campaign", fmt.Sprintf(`{"name": %q, "value": %q, "lease": %q}`, text("election"), text("me"), lease))
	require.NotEmpty(t, answer["leader"])
	_, answer = c.post("/v3/election/leader", fmt.Sprintf(`{"name": %q}`, text("election")))
	require.Equal(t, text("me"), answer["kv"].(map[string]any)["value"]) //nolint:errcheck,forcetypeassert // a test
	_, answer = c.post("/v3/election/observe", fmt.Sprintf(`{"name": %q}`, text("election")))
	require.NotEmpty(t, answer["result"])
	_, answer = c.post("/v3/maintenance/status", `{}`)
	require.Equal(t, "3.7.5", answer["version"])
	_, answer = c.post("/v3/cluster/member/list", `{}`)
	require.NotEmpty(t, header(answer))
}

// TestJSONErrorsMatchGRPC checks that JSON error responses contain etcd's gRPC code and message.
func TestJSONErrorsMatchGRPC(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{})
	key := s.newTenant("tenant")
	put := func(bytes int) string {
		return fmt.Sprintf(`{"key": "YQ==", "value": %q}`, text(strings.Repeat("a", bytes)))
	}
	for name, test := range map[string]struct {
		token, path, body string
		status            int
		code              float64
		message           string
	}{
		"no credential":         {"", "/v3/kv/range", `{"key": "YQ=="}`, 400, 3, "etcdserver: user name is empty"},
		"an invalid credential": {key + "x", "/v3/kv/range", `{"key": "YQ=="}`, 401, 16, "etcdserver: invalid auth token"},
		"no key":                {key, "/v3/kv/range", `{}`, 400, 3, "etcdserver: key is not provided"},
		"no lease":              {key, "/v3/kv/put", `{"key": "YQ==", "lease": 5}`, 404, 5, "etcdserver: requested lease not found"},
		"an oversized body": {
			key, "/v3/kv/put", `{"key": "YQ==", "value": "` + strings.Repeat("YWFh", 2<<20) + `"}`, 400, 3, "etcdserver: request is too large",
		},
		"a write that is a little too large": {key, "/v3/kv/put", put(1_573_000), 400, 3, "etcdserver: request is too large"},
		"a write that gRPC would not take":   {key, "/v3/kv/put", put(2_200_000), 400, 3, "etcdserver: request is too large"},
		"a write that is far too large":      {key, "/v3/kv/put", put(5_000_000), 400, 3, "etcdserver: request is too large"},
		"the member list without a login":    {"", "/v3/cluster/member/list", `{}`, 400, 3, "etcdserver: user name is empty"},
		"no such procedure":                  {key, "/v3/kv/none", `{}`, 404, 5, "Not Found"},
		"user management":                    {key, "/v3/auth/user/add", `{"name": "a"}`, 501, 12, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := s.web(test.token)
			c.t = t
			status, answer := c.post(test.path, test.body)
			require.Equal(t, test.status, status, answer)
			require.InDelta(t, test.code, answer["code"], 0)
			require.Equal(t, answer["message"], answer["error"])
			if test.message != "" {
				require.Equal(t, test.message, answer["message"])
			}
		})
	}
}

func TestKeysOnlyRangeIncludesLeaseIDs(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{})
	c := s.web(s.newTenant("tenant"))
	c.post("/v3/lease/grant", `{"ID": 7, "TTL": 3600}`)
	c.post("/v3/kv/put", `{"key": "YQ==", "value": "YQ==", "lease": 7}`)
	for _, more := range []string{``, `, "range_end": "Yg=="`, `, "range_end": "Yg==", "sort_target": "MOD"`} {
		read := `{"key": "YQ==", "keys_only": true` + more + `}`
		for body, path := range map[string]string{
			read: "/v3/kv/range",
			`{"success": [{"request_range": ` + read + `}]}`:                                   "/v3/kv/txn",
			`{"success": [{"request_range": ` + read + `}, {"request_put": {"key": "eg=="}}]}`: "/v3/kv/txn",
		} {
			_, response := c.post(path, body)
			require.Contains(t, fmt.Sprint(response), "lease:7", body)
			require.NotContains(t, fmt.Sprint(response), "value:", body)
		}
	}
}

// TestJSONCallsAreMetered checks that HTTP calls obey the tenant's limits and report their cost.
func TestJSONCallsAreMetered(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		s := serve(t, etcd.Config{})
		c := s.web(s.newTenant("tenant"))
		_, err := s.catalog.SetTenantLimits(t.Context(), "tenant", tenants.LimitsUpdate{Own: &flotillav1.Limits{
			RequestsPerSecond: 1, RequestsBurst: 2,
		}})
		require.NoError(t, err)
		put := `{"key": "YQ==", "value": "` + strings.Repeat("YWFh", 1000) + `"}`
		response := c.ask(http.MethodPost, "/v3/kv/put", put)
		require.Equal(t, http.StatusOK, response.status)
		require.Equal(t, "3", response.header.Get("Flotilla-Write-Units"))
		for response.status == http.StatusOK {
			_, _ = io.Copy(io.Discard, response.body)
			response = c.ask(http.MethodPost, "/v3/kv/put", put)
		}
		require.Equal(t, http.StatusTooManyRequests, response.status)
		require.Equal(t, "1", response.header.Get("Retry-After"))
		text, err := io.ReadAll(response.body)
		require.NoError(t, err)
		require.JSONEq(t, `{"code": 8, "message": "etcdserver: too many requests", "error": "etcdserver: too many requests"}`, string(text))
	})
}

// TestJSONWatch reads the events of a watch as they happen.
func TestJSONWatch(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{})
	c := s.web(s.newTenant("tenant"))
	response := c.ask(http.MethodPost, "/v3/watch", `{"create_request": {"key": "YQ=="}}`)
	lines := bufio.NewScanner(response.body)
	next := func() (answer struct {
		Result struct {
			Created bool
			Events  []struct{ Kv struct{ Value string } }
		}
	},
	) {
		require.True(t, lines.Scan(), lines.Err())
		require.NoError(t, json.Unmarshal(lines.Bytes(), &answer))
		return answer
	}
	require.True(t, next().Result.Created)
	for _, value := range []string{"1", "2"} {
		c.post("/v3/kv/put", fmt.Sprintf(`{"key": "YQ==", "value": %q}`, text(value)))
		require.Equal(t, text(value), next().Result.Events[0].Kv.Value)
	}
	require.InDelta(t, 1, s.openStreams("/etcdserverpb.Watch/Watch"), 0)
	require.NoError(t, response.body.Close())
	require.Eventually(t, func() bool { return s.openStreams("/etcdserverpb.Watch/Watch") == 0 }, waitMax, pollEvery)

	lines = bufio.NewScanner(c.ask(http.MethodPost, "/v3/watch", `{"create_request": {"key": "YQ=="}}`).body)
	require.True(t, next().Result.Created)
	s.stop()
	require.True(t, lines.Scan(), "the stream ends with an error message")
	require.JSONEq(t, `{"error": {
		"code": 14, "grpc_code": 14, "http_code": 503, "http_status": "Service Unavailable", "message": "etcdserver: server stopped"
	}}`, lines.Text())
	require.False(t, lines.Scan())
}

// TestHealth calls the health endpoints without a credential, as load balancers, probes and installers do.
func TestHealth(t *testing.T) {
	t.Parallel()
	var noLeader atomic.Bool
	s := serve(t, etcd.Config{Ready: func() error {
		if noLeader.Load() {
			return errors.New("no leader")
		}
		return nil
	}})
	c := s.web("")
	for _, test := range []struct {
		path    string
		trouble bool
		status  int
		body    string
	}{
		{"/health", false, 200, `{"health":"true","reason":""}`},
		{"/health", true, 503, `{"health":"false","reason":"RAFT NO LEADER"}`},
		{"/livez", false, 200, "ok\n"},
		{"/readyz", false, 200, "ok\n"},
		{"/readyz?verbose&exclude=non_learner&exclude=data_corruption", false, 200, "[+]serializable_read ok\n[+]linearizable_read ok\nok\n"},
		{"/readyz?exclude=serializable_read&exclude=data_corruption&exclude=non_learner", true, 503, "[-]linearizable_read failed: no leader\n\n"},
		{"/readyz/linearizable_read", true, 503, "[-]linearizable_read failed: no leader\n\n"},
		{"/version", false, 200, `{"etcdserver":"3.7.5","etcdcluster":"3.7.0","storage":"3.7.0"}`},
	} {
		noLeader.Store(test.trouble)
		status, body := c.get(test.path)
		require.Equal(t, test.status, status, test.path)
		require.Equal(t, test.body, body, test.path)
	}
	require.Equal(t, http.StatusMethodNotAllowed, c.ask(http.MethodPost, "/health", "").status)
}

// TestMetricsAreScopedToTheNamespace checks that a tenant sees its own namespace's metrics, and not the node's.
func TestMetricsAreScopedToTheNamespace(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{})
	busy, idle := s.web(s.newTenant("busy")), s.web("Bearer "+s.newTenant("idle"))
	for i := range 5 {
		busy.post("/v3/kv/put", fmt.Sprintf(`{"key": %q}`, text(fmt.Sprint(i))))
	}
	status, body := busy.get("/metrics")
	require.Equal(t, http.StatusOK, status)
	require.Contains(t, body, "# TYPE etcd_debugging_mvcc_keys_total gauge\netcd_debugging_mvcc_keys_total 5\n")
	require.Contains(t, body, "\netcd_server_has_leader 1\n")
	_, body = idle.get("/metrics")
	require.Contains(t, body, "\netcd_debugging_mvcc_keys_total 0\n")
	require.Contains(t, body, "\netcd_debugging_mvcc_current_revision 1\n")
	for line := range strings.Lines(body) {
		require.Regexp(t, `^(# (HELP|TYPE) )?etcd_`, line)
	}
	response := s.web("").ask(http.MethodGet, "/metrics", "")
	require.Equal(t, http.StatusUnauthorized, response.status)
	require.Equal(t, "Bearer", response.header.Get("WWW-Authenticate"))
}

// Process metrics are visible only to the built-in tenant of a node in dev mode.
func TestOnlyTheDevTenantSeesProcessMetrics(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{Anonymous: &etcd.Anonymous{Tenant: "dev", Namespace: "default"}})
	dev, other := s.newTenant("dev"), s.newTenant("other")
	for key, told := range map[string]bool{"": true, dev: true, other: false} {
		status, body := s.web(key).get("/metrics")
		require.Equal(t, http.StatusOK, status)
		require.Contains(t, body, "etcd_server_has_leader")
		require.Equal(t, told, strings.Contains(body, "process_resident_memory_bytes"), body)
		require.Equal(t, told, strings.Contains(body, "process_"), body)
	}
}

// Local applications may call the API without a credential, but web pages in a local browser may not.
func TestBrowserPagesGetNoAnonymousAccess(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{Anonymous: &etcd.Anonymous{Tenant: "tenant", Namespace: "default"}})
	key := s.newTenant("tenant")
	for name, test := range map[string]struct {
		headers map[string]string
		token   string
		status  int
	}{
		"a program":                           {status: 200},
		"a program, by name":                  {headers: map[string]string{"Host": "localhost:2379"}, status: 200},
		"another page":                        {headers: map[string]string{"Origin": "https://page.example"}, status: 400},
		"a cross-site page without an Origin": {headers: map[string]string{"Sec-Fetch-Site": "cross-site"}, status: 400},
		"DNS rebinding":                       {headers: map[string]string{"Host": "page.example:2379"}, status: 400},
		"a URL typed into the browser":        {headers: map[string]string{"Sec-Fetch-Site": "none"}, status: 200},
		"a page with a credential":            {headers: map[string]string{"Origin": "https://page.example"}, token: key, status: 200},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := webCaller{t: t, url: "http://" + s.address, token: test.token, headers: test.headers}
			status, answer := c.post("/v3/kv/range", `{"key": "YQ=="}`)
			require.Equal(t, test.status, status, answer)
		})
	}
}

// answerSizes is a stats.Handler that records the compressed and uncompressed sizes of the last response.
type answerSizes struct {
	stats.Handler
	sent, read int
}

func (*answerSizes) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }

func (*answerSizes) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }

func (*answerSizes) HandleConn(context.Context, stats.ConnStats) {}

func (a *answerSizes) HandleRPC(_ context.Context, s stats.RPCStats) {
	if in, ok := s.(*stats.InPayload); ok {
		a.sent, a.read = in.CompressedLength, in.Length
	}
}

// Compressed requests are accepted. Responses are uncompressed, so the bytes that are sent match the bytes that are counted.
func TestCompressedRequests(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{})
	var sizes answerSizes
	conn := dial(t, s.address, grpc.WithStatsHandler(&sizes), grpc.WithDefaultCallOptions(grpc.UseCompressor(gzip.Name)))
	ctx, kv := as(t.Context(), s.newTenant("tenant")), pb.NewKVClient(conn)
	value := bytes.Repeat([]byte("again "), 100_000)
	_, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("a"), Value: value})
	require.NoError(t, err)
	got, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("a")})
	require.NoError(t, err)
	require.Equal(t, value, got.GetKvs()[0].GetValue())
	require.Greater(t, sizes.read, len(value))
	require.Equal(t, sizes.read, sizes.sent)
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	require.NoError(t, err)
	require.NoError(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
		CreateRequest: &pb.WatchCreateRequest{Key: []byte("a"), StartRevision: 1},
	}}))
	_, err = stream.Recv()
	require.NoError(t, err)
	change, err := stream.Recv()
	require.NoError(t, err)
	require.Equal(t, value, change.GetEvents()[0].GetKv().GetValue())
}

// Connections that send no data must not delay a shutdown.
func TestSilentConnectionsDoNotDelayShutdown(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{})
	for _, said := range []string{"", "PR"} {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", s.address)
		require.NoError(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		_, err = io.WriteString(conn, said)
		require.NoError(t, err)
	}
	status, _ := s.web("").get("/health")
	require.Equal(t, http.StatusOK, status, "the earlier connections have been accepted")
	begin := time.Now()
	s.stop()
	require.Less(t, time.Since(begin), 10*time.Second, "shutdown does not wait for the connections to time out")
}

// A JSON response counts toward the tenant's limit on unread responses, until the server stops waiting for the client to read it.
func TestUnreadJSONResponses(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{StallMax: 8 * time.Second, Unread: unread.New(256 << 20)}) // StallMax allows for a slow test client
	c := s.web(s.newTenant("tenant"))
	fill(as(t.Context(), c.token), t, dial(t, s.address), 12, 1<<20)
	const all = `{"key": "aw==", "range_end": "bA=="}`
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", s.address)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	require.NoError(t, conn.(*net.TCPConn).SetReadBuffer(4096)) //nolint:errcheck,forcetypeassert // it was dialled as such
	_, err = fmt.Fprintf(conn, "POST /v3/kv/range HTTP/1.1\r\nHost: etcd\r\nAuthorization: %s\r\nContent-Length: %d\r\n\r\n%s", c.token, len(all), all)
	require.NoError(t, err)
	begun := make([]byte, 15)
	_, err = io.ReadFull(conn, begun)
	require.NoError(t, err)
	require.Equal(t, "HTTP/1.1 200 OK", string(begun))
	status, answer := c.post("/v3/kv/range", all)
	require.Equal(t, http.StatusTooManyRequests, status)
	require.Equal(t, "etcdserver: too many requests", answer["message"])
	// Each attempt reads 12 MiB, which is slow with the race detector. The loop therefore has a maximum number of attempts instead of a
	// timeout.
	retry := time.NewTicker(time.Second)
	defer retry.Stop()
	for attempt := 1; ; attempt++ {
		<-retry.C
		response := c.ask(http.MethodPost, "/v3/kv/range", all)
		if read, err := io.Copy(io.Discard, response.body); response.status == http.StatusOK && err == nil && read > 12<<20 {
			break
		}
		require.Less(t, attempt, 30, "the unread response still counts")
	}
}

// JSON responses have a lower size limit than gRPC responses, because JSON encoding takes several times as much memory.
func TestLargeJSON(t *testing.T) {
	t.Parallel()
	s := serve(t, etcd.Config{})
	c := s.web(s.newTenant("tenant"))
	conn := dial(t, s.address)
	fill(as(t.Context(), c.token), t, conn, 33, 1<<20)
	status, answer := c.post("/v3/kv/range", `{"key": "aw==", "range_end": "bA=="}`)
	require.Equal(t, http.StatusTooManyRequests, status)
	require.Contains(t, answer["message"], "larger than 128 MiB, or 32 MiB as JSON")
	got, err := pb.NewKVClient(conn).Range(as(t.Context(), c.token), &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")})
	require.NoError(t, err)
	require.Len(t, got.GetKvs(), 33)
}
