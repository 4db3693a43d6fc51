package protocols_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// topCluster is a real cluster for testing `flotilla top` with a client of each protocol.
type topCluster struct {
	*process.Cluster
	t     *testing.T
	admin adminv1connect.AdminServiceClient
	sqs   []string
}

func startTopCluster(t *testing.T, nodes int) *topCluster {
	t.Helper()
	if !fakeclock.Active() {
		t.Skip("exact rates require the fake clock: make test runs it")
	}
	c := &topCluster{t: t}
	for i := range nodes {
		free := process.Listen(t)
		c.sqs = append(c.sqs, free.Addr().String())
		require.NoError(t, free.Close())
		if i == 0 {
			c.Cluster = process.NewCluster(t, 1, "--listen-sqs", c.sqs[i])
		} else {
			c.Add(t, "--listen-sqs", c.sqs[i])
		}
	}
	c.WaitReplicated(t, 0, nodes, time.Minute)
	token, err := os.ReadFile(filepath.Join(c.Nodes[0].DataDir, "operator.token"))
	require.NoError(t, err)
	c.admin = adminv1connect.NewAdminServiceClient(http.DefaultClient, c.OpsURL(0), connect.WithInterceptors(process.Bearer(strings.TrimSpace(string(token)))))
	return c
}

func (c *topCluster) createTenants(tenants ...*adminv1.NewTenant) (keys []string) {
	for batch := range slices.Chunk(tenants, 500) {
		created, err := c.admin.CreateTenants(c.t.Context(), &adminv1.CreateTenantsRequest{Tenants: batch})
		require.NoError(c.t, err)
		for _, result := range created.GetResults() {
			require.Nil(c.t, result.GetError())
			keys = append(keys, result.GetSecret())
		}
	}
	return keys
}

// newKey creates another API key for a tenant. It returns one fixture per node, whose clients use that key.
func (c *topCluster) newKey(adminKey, description string) (fixtures []*fixture) {
	conn := &http.Client{Transport: &http.Transport{DialContext: process.Dial, DisableKeepAlives: true}}
	key, err := flotillav1connect.NewTenantServiceClient(conn, c.APIURLs(0)[0], connect.WithInterceptors(process.Bearer(adminKey))).
		CreateAPIKey(c.t.Context(), &flotillav1.CreateAPIKeyRequest{Description: description, Aws: true})
	require.NoError(c.t, err)
	for i := range c.Nodes {
		fixtures = append(fixtures, &fixture{
			t: c.t, inCluster: true, key: key.GetSecret(), keyID: key.GetApiKey().GetId(), awsSecret: key.GetAws().GetSecretAccessKey(),
			api: strings.TrimPrefix(c.APIURLs(i)[0], "http://"), etcd: strings.TrimPrefix(c.EtcdEndpoints()[i], "http://"), sqs: c.sqs[i],
		})
	}
	return fixtures
}

func (c *topCluster) parse(result process.Result) *adminv1.GetTopResponse {
	require.Zero(c.t, result.Code, result.Stderr)
	report := new(adminv1.GetTopResponse)
	require.NoError(c.t, protojson.Unmarshal([]byte(result.Stdout), report))
	return report
}

func (c *topCluster) ownTop(key string) *flotillav1.GetTopResponse {
	return c.parse(c.Home.Run(c.t, "top", "-o", "json", "--api-url", c.APIURLs(0)[0], "--api-key", key)).GetTraffic()
}

// The writers function returns a client constructor for each protocol, and one for the Batch RPC. The map keys are lowercase, because
// tests use them as tenant names.
func writers() map[string]func(*fixture) client {
	all := map[string]func(*fixture) client{"batch": func(f *fixture) client {
		kv := flotillav1connect.NewKVServiceClient(f.httpClient(true), "http://"+f.api)
		return client{write: func(key, value string) string {
			put := &flotillav1.Operation_Put{Put: &flotillav1.PutRequest{Key: []byte(key), Value: []byte(value)}}
			response, err := kv.Batch(f.t.Context(), &flotillav1.BatchRequest{Operations: []*flotillav1.Operation{{Operation: put}}})
			if err == nil && response.GetResults()[0].GetError() != nil {
				return reasonName(response.GetResults()[0].GetError().GetInfo())
			}
			return reasonOf(nil, err)
		}}
	}}
	for _, p := range protocols {
		all[strings.ToLower(p.name)] = p.connect
	}
	return all
}

// activate creates tenants, and sends a request for each to one of the nodes.
func (c *topCluster) activate(count int) {
	tenants := make([]*adminv1.NewTenant, count)
	for i := range tenants {
		tenants[i] = &adminv1.NewTenant{Name: fmt.Sprint("quiet-", i)}
	}
	var callers sync.WaitGroup
	for keys := range slices.Chunk(c.createTenants(tenants...), count/50+1) {
		callers.Go(func() {
			conn := &http.Client{Transport: &http.Transport{DialContext: process.Dial}}
			defer conn.CloseIdleConnections()
			for i, key := range keys {
				if text, succeeded := fetch(conn, http.MethodPut, c.APIURLs(i % len(c.Nodes))[0]+"/v1/kv/k", "v", func(r *http.Request) error {
					r.Header.Set("Authorization", "Bearer "+key)
					return nil
				}); !succeeded {
					c.t.Error(string(text))
					return
				}
			}
		})
	}
	callers.Wait()
}

// TestTopFindsTheNoisyTenant runs one busy tenant per protocol among many quiet tenants. `flotilla top` must list the busy tenants first.
// Creating the quiet tenants takes most of the test's time, so only `make test-system` creates 10,000 of them.
func TestTopFindsTheNoisyTenant(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const hotRate, coldRate, valueBytes = 30, 12, 1000
		quiet := 1000
		if os.Getenv("FLOTILLA_MANY_TENANTS") != "" {
			quiet = 10_000
		}
		c := startTopCluster(t, 3)
		c.activate(quiet)

		var callers sync.WaitGroup
		var distinct atomic.Int64
		begin, end := make(chan struct{}), make(chan struct{})
		stop := sync.OnceFunc(func() {
			close(end)
			callers.Wait()
		})
		defer stop()
		plant := func(connect func(*fixture) client, fixtures []*fixture, rate time.Duration, key func() string) {
			for _, f := range fixtures {
				write := connect(f).write
				callers.Go(func() {
					var tick <-chan time.Time
					for begin := begin; ; {
						select {
						case <-begin:
							begin, tick = nil, time.Tick(3*time.Second/rate)
						case <-end:
							return
						case <-tick:
							callers.Go(func() { write(key(), strings.Repeat("v", valueBytes)) })
						}
					}
				})
			}
		}
		keys := map[string]string{}
		for name, connect := range writers() {
			keys[name] = c.createTenants(&adminv1.NewTenant{Name: name})[0]
			plant(connect, c.newKey(keys[name], "noisy"), hotRate, func() string { return "hot" })
			plant(restClient, c.newKey(keys[name], "calm"), coldRate, func() string { return fmt.Sprint(distinct.Add(1)) })
		}
		start := time.Now()
		close(begin)
		<-time.After(8 * time.Second)

		all := c.parse(c.Operate(t, 1, "top", "-o", "json"))
		require.Greater(t, 60*all.GetTraffic().GetTotal().GetRequestsPerSecond(), float64(quiet+7*len(keys)*(hotRate+coldRate)), "all tenants are active")
		for _, row := range slices.Concat(all.GetTenants()[:len(keys)], all.GetTraffic().GetNamespaces()[:len(keys)]) {
			require.Contains(t, keys, row.GetTenant())
			require.InEpsilon(t, hotRate+coldRate, row.GetCurrentRequestsPerSecond(), 0.1, row.GetTenant())
		}
		for name, key := range keys {
			own := c.ownTop(key)
			hottest := append(own.GetQueues(), own.GetKeys()...)[0]
			require.Contains(t, []string{"hot", queue}, hottest.GetName()+string(hottest.GetKey()), name)
			require.Equal(t, "noisy", own.GetApiKeys()[0].GetDescription(), name)
			require.Equal(t, clientAddress, own.GetAddresses()[0].GetName(), name)
			require.Contains(t, []string{"Put", "SendMessages"}, own.GetOperations()[0].GetName(), name)
			average := hotRate * time.Since(start).Minutes()
			for _, row := range []*flotillav1.TopRow{hottest, own.GetApiKeys()[0]} {
				require.InEpsilon(t, hotRate, row.GetCurrentRequestsPerSecond(), 0.1, name)
				require.InEpsilon(t, average, row.GetRequestsPerSecond(), 0.1, name)
				require.InEpsilon(t, average*valueBytes, row.GetBytesPerSecond(), 0.1, name)
				require.Greater(t, row.GetWorkPerSecond(), 2*average, name)
			}
			t.Logf("%s: %v", name, hottest)
		}
		require.Less(t, time.Since(start), 10*time.Second)
		stop()

		c.Nodes[1].Kill(t)
		c.Nodes[2].Kill(t)
		start = time.Now()
		partial := c.Operate(t, 0, "top")
		require.Contains(t, partial.Stderr, "partial result from 1 of 3 nodes; n2 did not respond; n3 did not respond")
		require.Contains(t, partial.Stdout, "sqs/default")
		require.Equal(t, 5, partial.Code)
		require.Less(t, time.Since(start), 3*time.Second)
	})
}

func TestTopCommandShowsFailedWrites(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startTopCluster(t, 1)
		key := c.createTenants(&adminv1.NewTenant{Name: "acme"})[0]
		c.parse(c.Operate(t, 0, "top", "-o", "json", "--tenant", "acme"))
		const failures = 10
		for range failures {
			require.NotZero(t, c.Home.Run(t, "kv", "put", "k", "v", "--fence", "m:1", "--api-url", c.APIURLs(0)[0], "--api-key", key).Code)
		}
		traffic := c.parse(c.Operate(t, 0, "top", "-o", "json", "--tenant", "acme")).GetTraffic()
		for _, row := range []*flotillav1.TopRow{traffic.GetTotal(), traffic.GetOperations()[0]} {
			require.InDelta(t, failures, 60*row.GetFailedPerSecond()["FENCING_TOKEN_STALE"], 0.01, "%v", traffic)
			require.Empty(t, row.GetRejectedPerSecond())
		}
		require.Regexp(t, `FAILED/S\nTOTAL .* FENCING_TOKEN_STALE`, c.Operate(t, 0, "top").Stdout)
	})
}

func TestTopCommandCountsEachRejectedRequestOnce(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startTopCluster(t, 1)
		check := func(tenant, limit string, rejected int) {
			require.Positive(t, rejected, tenant)
			traffic := c.parse(c.Operate(t, 0, "top", "-o", "json", "--sort", "rejected", "--tenant", tenant)).GetTraffic()
			require.InDelta(t, rejected, 60*traffic.GetTotal().GetRejectedPerSecond()[limit], 0.01, "%s: %v", tenant, traffic)
			require.InDelta(t, rejected, 60*traffic.GetApiKeys()[0].GetRejectedPerSecond()[limit], 0.01, tenant)
		}
		create := func(tenant string, limits *flotillav1.Limits) *fixture {
			key := c.createTenants(&adminv1.NewTenant{Name: tenant, Limits: limits})[0]
			c.parse(c.Operate(t, 0, "top", "-o", "json", "--tenant", tenant))
			return c.newKey(key, "")[0]
		}
		for name, connect := range writers() {
			for limit, limits := range map[string]*flotillav1.Limits{
				"requests_per_second": {RequestsPerSecond: 5, RequestsBurst: 5}, "stored_bytes_max": {StoredBytesMax: 10_000}, "connections_max": {ConnectionsMax: 4},
			} {
				tenant, rejected := name+"-"+limit[:6], 0
				f := create(tenant, limits)
				write := connect(f).write
				if limit == "connections_max" {
					for i := 0; restClient(f).write("k", "v") == ok; i++ { // each new client holds a connection open, until the limit is reached
						require.Less(t, i, 4)
					}
					rejected++
					if write = connect(f).write; name == "sqs" {
						rejected++ // a new SQS client tries to create its queue, which is rejected too
					}
				}
				for i := range 50 {
					if write(fmt.Sprint(i), strings.Repeat("v", 1000)) != ok {
						rejected++
					}
				}
				check(tenant, limit, rejected)
				if limit == "requests_per_second" {
					require.Contains(t, c.ownTop(f.key).GetTotal().GetRejectedPerSecond(), limit, "a throttled tenant can use top")
				}
			}
		}

		f := create("watcher", &flotillav1.Limits{WatchStreamsMax: 1})
		watch := func() *flotillav1.WatchResponse {
			stream, err := flotillav1connect.NewWatchServiceClient(f.httpClient(true), "http://"+f.api).Watch(t.Context())
			require.NoError(t, err)
			create := &flotillav1.WatchCreate{Target: &flotillav1.WatchCreate_Key{Key: []byte("k")}}
			require.NoError(t, stream.Send(&flotillav1.WatchRequest{Request: &flotillav1.WatchRequest_Create{Create: create}}))
			response, err := stream.Receive()
			require.NoError(t, err)
			return response
		}
		require.Nil(t, watch().GetError())
		require.NotNil(t, watch().GetError())
		check("watcher", "watch_streams_max", 1)
		require.Equal(t, ok, restClient(f).write("k", "v"))
		require.Eventually(t, func() bool { return strings.Contains(c.ownTop(f.key).String(), "WatchEvents") }, time.Minute, time.Second)
	})
}
