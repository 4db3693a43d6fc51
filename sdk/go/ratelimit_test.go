package flotilla_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// startInProcess is like start, but runs the server in memory, so that tests can use a fake clock.
func startInProcess(t *testing.T, respond func(*flotillav1.Operation) *flotillav1.OperationResult) (*server, *flotilla.Client) {
	t.Helper()
	s := &server{answer: respond}
	_, handler := flotillav1connect.NewKVServiceHandler(s)
	client, err := flotilla.New(flotilla.Config{URL: "http://a", APIKey: "flk_test", HTTPClient: nodes{"a": {handler: handler}}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	return s, client
}

func TestRateLimiterCachesDenials(t *testing.T) {
	t.Parallel()
	type options = flotilla.BucketOptions
	const short = 100 * time.Millisecond
	for name, c := range map[string]struct {
		retryAfter, wait time.Duration
		// These fields describe how the second check differs from the first, which has a cost of 2.
		namespace, bucket string
		rate              uint32

		opts options
		// remembered is the cached RetryAfter that the second check returns, or 0 if that check must reach the server.
		remembered time.Duration
	}{
		"same cost":            {retryAfter: time.Minute, wait: short, opts: options{Cost: 2}, remembered: time.Minute - short},
		"higher cost":          {retryAfter: time.Minute, opts: options{Cost: 4}, remembered: 3 * time.Minute},
		"lower cost":           {retryAfter: time.Minute},
		"cost above the burst": {retryAfter: time.Minute, opts: options{Cost: 61}},
		"after a second":       {retryAfter: time.Minute, wait: time.Second, opts: options{Cost: 2}},
		"after the retry time": {retryAfter: short, wait: short, opts: options{Cost: 2}},
		"other namespace":      {retryAfter: time.Minute, namespace: "2", opts: options{Cost: 2}},
		"other bucket":         {retryAfter: time.Minute, bucket: "2", opts: options{Cost: 2}},
		"other rate":           {retryAfter: time.Minute, rate: 1, opts: options{Cost: 2}},
		"request ID":           {retryAfter: time.Minute, opts: options{Cost: 2, RequestID: "allowed earlier"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				denial, err := anypb.New(&flotillav1.CheckRateLimitResponse{Result: &flotillav1.RateLimitResult{
					RetryAfter: durationpb.New(c.retryAfter), ResetAfter: durationpb.New(time.Hour),
				}})
				require.NoError(t, err)
				s, client := startInProcess(t, func(*flotillav1.Operation) *flotillav1.OperationResult {
					return &flotillav1.OperationResult{Result: &flotillav1.OperationResult_Call{Call: denial}}
				})
				limit := flotilla.RateLimit{Rate: 60, Period: time.Hour}
				_, err = client.Namespace("n").RateLimiter(limit, nil).Check(t.Context(), "b", &options{Cost: 2})
				require.NoError(t, err)

				<-time.After(c.wait)
				limit.Rate += c.rate
				result, err := client.Namespace("n"+c.namespace).RateLimiter(limit, nil).Check(t.Context(), "b"+c.bucket, &c.opts)
				require.NoError(t, err)
				if c.remembered == 0 {
					require.Len(t, s.operations(), 2)
					return
				}
				require.Len(t, s.operations(), 1)
				require.Equal(t, &flotilla.RateLimitResult{RetryAfter: c.remembered, ResetAfter: time.Hour - c.wait}, result)
			})
		})
	}
}

func TestRateLimiterFailsOpen(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		reason   flotillav1.Reason
		metadata map[string]string
		open     bool
	}{
		"no leader":    {flotillav1.Reason_REASON_NOT_LEADER, nil, true},
		"bucket quota": {flotillav1.Reason_REASON_QUOTA_EXCEEDED, map[string]string{"limit": "rate_limit_buckets_max"}, false},
		"invalid":      {flotillav1.Reason_REASON_INVALID_FIELD, nil, false},
		"older server": {flotillav1.Reason_REASON_INVALID_FIELD, map[string]string{"field": "call"}, false},
		"permission":   {flotillav1.Reason_REASON_PERMISSION_DENIED, nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				_, client := startInProcess(t, func(*flotillav1.Operation) *flotillav1.OperationResult {
					return refusal(connect.CodeUnavailable, c.reason, c.metadata)
				})
				ns, limit := client.Namespace("default"), flotilla.RateLimit{Rate: 1}
				_, err := ns.RateLimiter(limit, nil).Check(t.Context(), "b", nil)
				require.Error(t, err)
				_, err = ns.RateLimiter(limit, &flotilla.RateLimiterOptions{FailOpen: true}).Check(t.Context(), "b", &flotilla.BucketOptions{Cost: 5})
				require.Error(t, err, "a cost above the burst never fails open")

				started := time.Now()
				result, err := ns.RateLimiter(limit, &flotilla.RateLimiterOptions{FailOpen: true}).Check(t.Context(), "b", nil)
				require.LessOrEqual(t, time.Since(started), time.Second)
				if !c.open {
					require.Error(t, err)
					return
				}
				require.NoError(t, err)
				require.True(t, result.Allowed)
				require.Error(t, result.FailedOpen)
			})
		})
	}
}

func TestRateLimiterThatFailsOpenDeniesWhenThrottled(t *testing.T) {
	t.Parallel()
	for _, retryTimesOut := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var attempts atomic.Int32
			_, client := startInProcess(t, func(*flotillav1.Operation) *flotillav1.OperationResult {
				if attempts.Add(1) > 1 && retryTimesOut {
					<-t.Context().Done()
					return nil
				}
				result := refusal(connect.CodeResourceExhausted, flotillav1.Reason_REASON_QUOTA_EXCEEDED, map[string]string{"limit": "requests_per_second"})
				result.GetError().GetInfo().RetryAfter = durationpb.New(100 * time.Millisecond)
				return result
			})
			limiter := client.Namespace("default").RateLimiter(flotilla.RateLimit{Rate: 1}, &flotilla.RateLimiterOptions{FailOpen: true})
			result, err := limiter.Check(t.Context(), "b", nil)
			require.NoError(t, err)
			require.False(t, result.Allowed)
			require.ErrorIs(t, result.Throttled, flotilla.ErrQuotaExceeded)
			require.Positive(t, result.RetryAfter)
		})
	}
}

func TestRateLimiterDoesNotFailOpenForABucketThatIsKnownToBeEmpty(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var attempts atomic.Int32
		minute := durationpb.New(time.Minute)
		denial, err := anypb.New(&flotillav1.CheckRateLimitResponse{Result: &flotillav1.RateLimitResult{RetryAfter: minute, ResetAfter: minute}})
		require.NoError(t, err)
		_, client := startInProcess(t, func(*flotillav1.Operation) *flotillav1.OperationResult {
			if attempts.Add(1) == 1 {
				return &flotillav1.OperationResult{Result: &flotillav1.OperationResult_Call{Call: denial}}
			}
			return refusal(connect.CodeUnavailable, flotillav1.Reason_REASON_NOT_LEADER, nil)
		})
		limiter := client.Namespace("default").RateLimiter(flotilla.RateLimit{Rate: 1}, &flotilla.RateLimiterOptions{FailOpen: true})
		for _, allowed := range []bool{false, false, true} {
			result, err := limiter.Check(t.Context(), "b", nil)
			require.NoError(t, err)
			require.Equal(t, allowed, result.Allowed)
			<-time.After(40 * time.Second)
		}
	})
}

func TestRateLimiterFailsOpenIfTheServerDoesNotRespond(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, client := startInProcess(t, func(*flotillav1.Operation) *flotillav1.OperationResult {
			<-t.Context().Done()
			return nil
		})
		opts := &flotilla.RateLimiterOptions{FailOpen: true, FailOpenAfter: 100 * time.Millisecond}
		limiter, started := client.Namespace("default").RateLimiter(flotilla.RateLimit{Rate: 1}, opts), time.Now()
		result, err := limiter.Check(t.Context(), "b", nil)
		require.NoError(t, err)
		require.ErrorIs(t, result.FailedOpen, context.DeadlineExceeded)
		require.Equal(t, opts.FailOpenAfter, time.Since(started))

		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		_, err = limiter.Check(canceled, "b", nil)
		require.ErrorIs(t, err, context.Canceled)
	})
}

func TestTransactionWithARateLimitConditionGetsARequestID(t *testing.T) {
	t.Parallel()
	s, kv := start(t, func(*flotillav1.Operation) *flotillav1.OperationResult {
		return &flotillav1.OperationResult{Result: &flotillav1.OperationResult_Txn{Txn: &flotillav1.TxnResponse{}}}
	})
	_, err := kv.Txn(t.Context(), flotilla.Txn{If: []flotilla.Condition{flotilla.IfRateLimit("b", flotilla.RateLimit{Rate: 1}, 1)}})
	require.NoError(t, err)
	require.NotEmpty(t, s.operations()[0].GetTxn().GetRequestId())
}
