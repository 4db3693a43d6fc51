package protocols_test

import (
	"crypto/rand"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// BenchmarkAllowList compares Get requests over loopback in two setups: without IP allow-lists, and with maximum-size lists on both the
// tenant and the API key. It alternates between the setups and reports medians, because the difference is smaller than the drift between
// runs.
func BenchmarkAllowList(b *testing.B) {
	reg, log := prometheus.NewRegistry(), slog.New(slog.DiscardHandler)
	h := shardstest.Start(b, reg, 2)
	cat := catalogtest.New(b, catalogtest.NewHost(h), 2)
	authenticator := intercept.NewAuthenticator(intercept.AuthConfig{Records: cat, Guard: intercept.NewLoginLimiter(time.Now, reg), Now: time.Now})
	server := gateway.New(gateway.Config{}, route.NewExecutor(route.NewRouter(route.RouterConfig{Local: h}), cat, nil), cat, authenticator, intercept.NewMetrics(reg), log)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(b, err)
	var running sync.WaitGroup
	running.Go(func() { _ = cat.Run(b.Context()) }) // the catalog caches records only while Run is active
	running.Go(func() { _ = server.Serve(listener) })
	b.Cleanup(func() { _ = server.Stop(b.Context()); running.Wait() })

	ranges := []string{clientAddress}
	for i := range allowlist.RangesMax - 1 {
		ranges = append(ranges, fmt.Sprintf("10.%d.0.0/24", i))
	}
	fullList, err := allowlist.Parse(ranges)
	require.NoError(b, err)
	var unary, pipelined [2]func() error
	for i, list := range []*allowlist.List{nil, fullList} {
		key, text, err := auth.GenerateAPIKey(rand.Reader)
		require.NoError(b, err)
		hash := key.Hash()
		require.NoError(b, cat.CreateTenants(b.Context(), []tenants.NewTenant{{
			ID: tenancy.TenantID(fmt.Sprint("tenant-", i)), Namespace: "default", AllowList: list,
			Key: &tenants.APIKey{ID: key.ID(), SecretHash: hash[:], AllowList: list},
		}})[0].Err)
		client := flotillav1connect.NewKVServiceClient(&http.Client{Transport: roundTripper(func(r *http.Request) (*http.Response, error) {
			r.Header.Set("Authorization", "Bearer "+text)
			return http.DefaultTransport.RoundTrip(r)
		})}, "http://"+listener.Addr().String())
		_, err = client.Put(b.Context(), &flotillav1.PutRequest{Key: []byte("key"), Value: []byte("value")})
		require.NoError(b, err)
		unary[i] = func() error {
			_, err := client.Get(b.Context(), &flotillav1.GetRequest{Key: []byte("key")})
			return err
		}
		sdk, err := flotilla.New(flotilla.Config{URL: "http://" + listener.Addr().String(), APIKey: text})
		require.NoError(b, err)
		b.Cleanup(func() { _ = sdk.Close() })
		kv := sdk.Namespace("default").KV
		pipelined[i] = func() error {
			_, err := kv.Get(b.Context(), "key", nil)
			return err
		}
	}
	b.Run("unary", func(b *testing.B) { compareGets(b, unary) })
	// The server checks the allow-lists once per message of a pipeline stream, so sending one Get request per message has the highest
	// overhead.
	b.Run("pipelined", func(b *testing.B) { compareGets(b, pipelined) })
}

// compareGets benchmarks two functions that each make a Get request, and reports how much slower the second is than the first.
func compareGets(b *testing.B, gets [2]func() error) {
	b.Helper()
	var times [2][]float64
	for b.Loop() {
		for _, i := range [...]int{0, 1, 1, 0} {
			start := time.Now()
			err := gets[i]()
			times[i] = append(times[i], float64(time.Since(start)))
			require.NoError(b, err)
		}
	}
	median := func(list []float64) float64 { slices.Sort(list); return list[len(list)/2] }
	without, with := median(times[0]), median(times[1])
	b.ReportMetric(without, "ns/get")
	b.ReportMetric(with, "ns/restricted-get")
	b.ReportMetric(100*(with-without)/without, "%-overhead")
}
