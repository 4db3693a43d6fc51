package gateway_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
)

// series returns the metric with the given label values, or nil if there is none. The values must be ordered by label name.
func (s *served) series(name string, labels ...string) *dto.Metric {
	s.t.Helper()
	families, err := s.metrics.Gather()
	require.NoError(s.t, err)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			var values []string
			for _, l := range m.GetLabel() {
				values = append(values, l.GetValue())
			}
			if f.GetName() == name && fmt.Sprint(values) == fmt.Sprint(labels) {
				return m
			}
		}
	}
	return nil
}

// holdShard keeps the shard from applying anything until the returned function is called.
func (s *served) holdShard() (release func()) {
	s.t.Helper()
	command, err := shards.Encode(&internalv1.Command{Operation: &internalv1.Command_ExpireLeases{ExpireLeases: &internalv1.ExpireLeases{}}})
	require.NoError(s.t, err)
	held, end := make(chan struct{}), make(chan struct{})
	require.NoError(s.t, s.host.Submit(2, &shards.Call{Tenant: "holds", Command: command, Done: func(machine.Result) {
		close(held)
		<-end
	}}))
	<-held
	return sync.OnceFunc(func() { close(end) })
}

// awaitSlow calls its begin argument, and waits until the shard has proposed the given number of new commands. It then sleeps for the
// threshold of the slow request log, so that these commands count as slow.
func (s *served) awaitSlow(more int, begin func()) {
	s.t.Helper()
	proposed := func() float64 {
		return s.series("flotilla_shard_proposed_commands_total", "2").GetCounter().GetValue()
	}
	before := proposed()
	begin()
	require.Eventually(s.t, func() bool { return proposed() >= before+float64(more) }, waitMax, time.Millisecond)
	began := time.Now()
	require.Eventually(s.t, func() bool { return time.Since(began) > slowFrom }, waitMax, time.Millisecond)
}

// A slow put is logged once, whether it is sent alone or in a batch. The log line attributes the delay to the right phase.
func TestSlowRequestLogShowsWhichPhaseWasSlow(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	put := func(key string) *flotillav1.PutRequest {
		return &flotillav1.PutRequest{Key: []byte("secret-" + key), Value: []byte("secret")}
	}
	release := s.holdShard()
	defer release()
	var calls sync.WaitGroup
	s.awaitSlow(2, func() {
		calls.Go(func() {
			_, err := s.kv().Put(t.Context(), put("alone"))
			if err != nil {
				t.Error(err)
			}
		})
		calls.Go(func() {
			_, err := s.kv().Batch(t.Context(), &flotillav1.BatchRequest{Operations: []*flotillav1.Operation{
				{Operation: &flotillav1.Operation_Put{Put: put("in a batch")}},
				{Operation: &flotillav1.Operation_Get{Get: &flotillav1.GetRequest{}}}, // rejected immediately, because it has no key
			}})
			if err != nil {
				t.Error(err)
			}
		})
	})
	release()
	calls.Wait()

	told := s.slow.Find(t, "operation", "Put")
	require.Len(t, told, 2)
	for _, line := range told {
		require.Equal(t, "tenant", line["tenant"])
		require.Equal(t, "default", line["namespace"])
		require.Equal(t, "ok", line["code"])
		require.EqualValues(t, 2, line["shard_id"])
		require.NotEmpty(t, line["request_id"])
		require.GreaterOrEqual(t, line["logged"], float64(slowFrom))
		require.GreaterOrEqual(t, line["duration"], line["logged"])
	}
	require.NotContains(t, s.slow.Text(), "secret")

	h := s.series("flotilla_gateway_operation_duration_seconds", "ok", "Put").GetHistogram()
	require.EqualValues(t, 1, h.GetSampleCount(), "only the batched put counts as an operation")
	require.GreaterOrEqual(t, h.GetSampleSum(), slowFrom.Seconds())
	require.EqualValues(t, 1, s.series("flotilla_gateway_operation_duration_seconds", "invalid_argument", "Get").GetHistogram().GetSampleCount())
}

// Each kind of plain HTTP request has its own procedure label in the latency metric. Otherwise long-polling queue requests and watches
// would distort the latency of fast requests.
func TestPlainHTTPRequestsHaveDistinctMetricLabels(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	for _, call := range []struct{ method, path, code, procedure string }{
		{http.MethodPut, "/v1/kv/k", "ok", "PUT /v1/kv"},
		{http.MethodPost, "/v1/kv/n?add=1", "ok", "POST /v1/kv"},
		{http.MethodPatch, "/v1/kv/k", "unimplemented", "other /v1/kv"},
		{http.MethodPost, "/v1/queues/q/messages", "ok", "POST /v1/queues/messages"},
		{http.MethodPost, "/v1/ns/default/queues/q/receive", "ok", "POST /v1/queues/receive"},
		{http.MethodGet, "/v1/queues/q/secret", "unimplemented", "other /v1/queues"},
		{http.MethodGet, "/v1/kv/k?watch=true", "canceled", "watch /v1/kv"},
	} {
		request, err := http.NewRequestWithContext(ctx, call.method, s.url+call.path, strings.NewReader("v"))
		require.NoError(t, err)
		request.Header.Set("Authorization", "Bearer "+s.key)
		response, err := http.DefaultClient.Do(request)
		require.NoError(t, err)
		if call.code == "canceled" {
			leave()
		}
		require.NoError(t, response.Body.Close())
		require.Eventually(t, func() bool {
			return s.series("flotilla_gateway_request_duration_seconds", call.code, call.procedure) != nil
		}, waitMax, time.Millisecond, "%s %s", call.method, call.path)
	}
}
