package gateway_test

import (
	"context"
	"net/http"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// infoOf returns the ErrorInfo detail of a limit error.
func infoOf(t *testing.T, err error) *flotillav1.ErrorInfo {
	t.Helper()
	require.Equal(t, connect.CodeResourceExhausted, connect.CodeOf(err), "%v", err)
	return infoIn(t, err)
}

// TestRequestsOverTheRateLimit checks that every protocol rejects excess requests, and that the error includes a retry delay.
func TestRequestsOverTheRateLimit(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		s := serve(t, gateway.Config{})
		s.limit(&flotillav1.Limits{RequestsPerSecond: 1, RequestsBurst: 3})
		kv := s.kv()
		for range 3 {
			_, err := kv.Put(t.Context(), &flotillav1.PutRequest{Key: []byte("key"), Value: []byte("value")})
			require.NoError(t, err)
		}
		_, err := kv.Put(t.Context(), &flotillav1.PutRequest{Key: []byte("key")})
		info := infoOf(t, err)
		require.Equal(t, flotillav1.Reason_REASON_QUOTA_EXCEEDED, info.GetReason())
		require.Equal(t, "requests_per_second", info.GetMetadata()["limit"])
		require.Positive(t, info.GetRetryAfter().AsDuration())
		require.LessOrEqual(t, info.GetRetryAfter().AsDuration(), time.Second)
		var refused *connect.Error
		require.ErrorAs(t, err, &refused)
		require.Equal(t, "1", refused.Meta().Get("Retry-After"))

		batch, err := kv.Batch(t.Context(), &flotillav1.BatchRequest{Operations: []*flotillav1.Operation{{
			Operation: &flotillav1.Operation_Get{Get: &flotillav1.GetRequest{Key: []byte("key")}},
		}}})
		require.NoError(t, err)
		require.Equal(t, flotillav1.Reason_REASON_QUOTA_EXCEEDED, batch.GetResults()[0].GetError().GetInfo().GetReason())

		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.url+"/v1/kv/key", http.NoBody)
		require.NoError(t, err)
		request.Header.Set("Authorization", "Bearer "+s.key)
		response, err := fakeclock.HTTPClient().Do(request)
		require.NoError(t, err)
		defer response.Body.Close()
		require.Equal(t, http.StatusTooManyRequests, response.StatusCode)
		require.Equal(t, "1", response.Header.Get("Retry-After"))

		w := s.watch(s.key)
		w.create(onKey("key"))
		require.Equal(t, "0: canceled QUOTA_EXCEEDED @0", w.next())
	})
}

// TestUnaryCallsReportTheirCost checks the cost headers of every protocol.
func TestUnaryCallsReportTheirCost(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	large := make([]byte, 5<<10)
	put := func(key string, value []byte) *flotillav1.Operation {
		return &flotillav1.Operation{Operation: &flotillav1.Operation_Put{Put: &flotillav1.PutRequest{Key: []byte(key), Value: value}}}
	}
	get := func(key string) *flotillav1.Operation {
		return &flotillav1.Operation{Operation: &flotillav1.Operation_Get{Get: &flotillav1.GetRequest{Key: []byte(key)}}}
	}
	for _, protocol := range [][]connect.ClientOption{nil, {connect.WithGRPC()}, {connect.WithProtoJSON()}} {
		kv := flotillav1connect.NewKVServiceClient(http2(), s.url, append(protocol, connect.WithInterceptors(bearer(s.key), costs(t, "1", "10")))...)
		_, err := kv.Batch(t.Context(), &flotillav1.BatchRequest{Operations: []*flotillav1.Operation{
			put("large", large), put("small", nil), get("none"), put("five", make([]byte, 2<<10)),
		}})
		require.NoError(t, err)
		kv = flotillav1connect.NewKVServiceClient(http2(), s.url, append(protocol, connect.WithInterceptors(bearer(s.key), costs(t, "2", "0")))...)
		_, err = kv.Get(t.Context(), &flotillav1.GetRequest{Key: []byte("large")})
		require.NoError(t, err)
	}
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.url+"/v1/kv/large", http.NoBody)
	require.NoError(t, err)
	request.Header.Set("Authorization", "Bearer "+s.key)
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	defer response.Body.Close()
	require.Equal(t, "2", response.Header.Get("Flotilla-Read-Units"))
	require.Equal(t, "0", response.Header.Get("Flotilla-Write-Units"))
}

// costs returns an interceptor that requires responses to report the given cost.
func costs(t *testing.T, read, write string) connect.Interceptor {
	t.Helper()
	return connect.UnaryInterceptorFunc(func(next connect.UnaryFunc) connect.UnaryFunc {
		return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
			response, err := next(ctx, req)
			if err == nil {
				require.Equal(t, read, response.Header().Get("Flotilla-Read-Units"))
				require.Equal(t, write, response.Header().Get("Flotilla-Write-Units"))
			}
			return response, err
		}
	})
}

// TestErrorsIncludeTheRequestIDAndCost checks the request ID and cost headers of errors. A failed write costs one unit, and an
// unauthenticated call is free.
func TestErrorsIncludeTheRequestIDAndCost(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	for _, protocol := range [][]connect.ClientOption{nil, {connect.WithGRPC()}, {connect.WithGRPCWeb()}, {connect.WithProtoJSON()}} {
		leases := flotillav1connect.NewLeaseServiceClient(http2(), s.url, append(protocol, connect.WithInterceptors(bearer(s.key)))...)
		_, err := leases.RevokeLease(t.Context(), &flotillav1.RevokeLeaseRequest{Id: 7})
		var refused *connect.Error
		require.ErrorAs(t, err, &refused)
		require.Equal(t, connect.CodeNotFound, refused.Code())
		require.Len(t, refused.Meta().Values("Flotilla-Request-Id"), 1)
		require.Equal(t, []string{"0"}, refused.Meta().Values("Flotilla-Read-Units"))
		require.Equal(t, []string{"1"}, refused.Meta().Values("Flotilla-Write-Units"))

		stranger := flotillav1connect.NewLeaseServiceClient(http2(), s.url, protocol...)
		_, err = stranger.RevokeLease(t.Context(), &flotillav1.RevokeLeaseRequest{Id: 7})
		require.ErrorAs(t, err, &refused)
		require.Equal(t, connect.CodeUnauthenticated, refused.Code())
		require.Len(t, refused.Meta().Values("Flotilla-Request-Id"), 1)
		require.Equal(t, []string{"0"}, refused.Meta().Values("Flotilla-Write-Units"))
	}
}

// TestLockWaitersAndElectionObserversShareAStreamLimit checks that lock waiters and election observers count toward the same limit on
// streams.
func TestLockWaitersAndElectionObserversShareAStreamLimit(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	s.limit(&flotillav1.Limits{WatchStreamsMax: 2})
	elections := flotillav1connect.NewElectionServiceClient(http2(), s.url, connect.WithInterceptors(bearer(s.key)))
	observe := func(ctx context.Context) error {
		stream, err := elections.Observe(ctx, &flotillav1.ObserveRequest{Name: "a"})
		require.NoError(t, err)
		if !stream.Receive() {
			return stream.Err()
		}
		return nil
	}
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	require.NoError(t, observe(ctx))
	s.await().sign()
	info := infoOf(t, observe(t.Context()))
	require.Equal(t, flotillav1.Reason_REASON_QUOTA_EXCEEDED, info.GetReason())
	require.Equal(t, "watch_streams_max", info.GetMetadata()["limit"])
	_, err := s.await().Receive()
	require.Equal(t, "watch_streams_max", infoOf(t, err).GetMetadata()["limit"])
	leave()
	require.Eventually(t, func() bool { return observe(t.Context()) == nil }, waitMax, 10*time.Millisecond, "closing a stream frees its slot")
}
