package flotilla

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// failOpenAfterDefault is the default for RateLimiterOptions.FailOpenAfter.
const failOpenAfterDefault = time.Second

// RateLimit describes a token bucket.
type RateLimit struct {
	// Rate is the number of tokens that a bucket gains per Period, at an even pace. It must be at least 1.
	Rate uint32
	// Period ranges from 1 millisecond to 366 days. It defaults to 1 second.
	Period time.Duration
	// Burst is the number of tokens in a full bucket. It defaults to Rate.
	Burst uint32
}

func (l RateLimit) withDefaults() RateLimit {
	return RateLimit{Rate: l.Rate, Period: cmp.Or(l.Period, time.Second), Burst: cmp.Or(l.Burst, l.Rate)}
}

// isValid repeats the server's checks for a limit that has its defaults, so that an outage does not let an invalid call pass.
func (l RateLimit) isValid(name string, cost uint32) bool {
	const nameBytesMax, periodMax = 512, 366 * 24 * time.Hour
	return name != "" && len(name) <= nameBytesMax && l.Rate > 0 && cost <= l.Burst && l.Period >= time.Millisecond && l.Period <= periodMax
}

func (l RateLimit) proto(name string, cost uint32) *flotillav1.RateLimit {
	l = l.withDefaults()
	return &flotillav1.RateLimit{Name: name, Rate: l.Rate, Period: durationpb.New(l.Period), Burst: l.Burst, Cost: cost}
}

// A RateLimiter applies one limit to any number of named buckets, which all clients of the namespace share. A bucket
// starts full, and does not have to be created. From feature level 13, a name has a separate bucket for each period.
// A RateLimiter is safe for concurrent use.
type RateLimiter struct {
	kv    *KV
	limit RateLimit
	opts  RateLimiterOptions
}

// RateLimiterOptions configures a RateLimiter.
type RateLimiterOptions struct {
	// FailOpen makes Check allow a request if the cluster is unavailable or does not respond in time, unless the client
	// knows that the bucket is empty. If the API key or the tenant is throttled, Check denies the request. Other
	// errors are still returned, and a check with a Fence never fails open.
	FailOpen bool
	// FailOpenAfter is the longest time that Check waits before it fails open. It defaults to 1 second.
	FailOpenAfter time.Duration
}

// RateLimiter returns a rate limiter without contacting the server.
func (n *Namespace) RateLimiter(limit RateLimit, opts *RateLimiterOptions) *RateLimiter {
	l := &RateLimiter{kv: n.KV, limit: limit.withDefaults(), opts: *orZero(opts)}
	if l.opts.FailOpenAfter <= 0 {
		l.opts.FailOpenAfter = failOpenAfterDefault
	}
	return l
}

// BucketOptions configures a call of a RateLimiter.
type BucketOptions struct {
	// Cost is the number of tokens to take or refund. It defaults to 1. A cost above the burst fails with ErrInvalid.
	Cost uint32
	// Fence, if set, rejects the request unless the lock is still held.
	Fence *Fence
	// RequestID is an idempotency key. See PutOptions.RequestID. It is not stored after a denial.
	RequestID string
}

// RateLimitResult is the state of a bucket after a call.
type RateLimitResult struct {
	// Allowed is true if the bucket had enough tokens for the cost. After Get or Refund, it is true if the bucket has
	// enough now.
	Allowed bool
	// Remaining is the number of whole tokens that are left.
	Remaining uint32
	// RetryAfter is the time until the bucket has enough tokens for the cost. It is 0 if Allowed is true.
	RetryAfter time.Duration
	// ResetAfter is the time until the bucket is full.
	ResetAfter time.Duration
	// FailedOpen is the error that made Check fail open, or nil. If it is set, the bucket's state is unknown.
	FailedOpen error
	// Throttled is the quota error that kept a check with FailOpen from reaching the bucket, or nil. If it is set, the
	// request is denied.
	Throttled error
}

// Check takes tokens from a bucket if it has enough. A denial is not an error, and takes nothing.
//
// The client remembers a denial for up to one second, and repeats it for the same limit and an equal or higher cost.
// A check with a Fence or a RequestID always goes to the server.
func (l *RateLimiter) Check(ctx context.Context, name string, opts *BucketOptions) (*RateLimitResult, error) {
	opts = orZero(opts)
	denials := l.kv.client.denials
	check := bucketCheck{bucket: l.bucket(name), limit: l.limit, cost: max(opts.Cost, 1)}
	if denied := denials.begin(&check); denied != nil && opts.Fence == nil && opts.RequestID == "" {
		return denied, nil
	}

	failOpen := l.opts.FailOpen && opts.Fence == nil
	if failOpen {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, l.opts.FailOpenAfter)
		defer cancel()
	}
	req := &flotillav1.CheckRateLimitRequest{
		Namespace: l.kv.namespace, RequestId: l.kv.client.ids.or(opts.RequestID), Limit: l.limit.proto(name, opts.Cost), Fence: opts.Fence.proto(),
	}
	response := &flotillav1.CheckRateLimitResponse{}
	if err := l.kv.operate(ctx, req, response); err != nil {
		if failOpen && l.limit.isValid(name, opts.Cost) {
			return l.decideLocally(check, err)
		}
		return nil, err
	}

	result := rateLimitResult(response.GetResult())
	if !result.Allowed {
		denials.remember(check, *result)
	} else {
		denials.allowed(check)
	}
	return result, nil
}

// decideLocally returns the result of a check with FailOpen that has failed. A flood of requests can get the caller
// throttled, so throttling must not turn the limit off.
func (l *RateLimiter) decideLocally(check bucketCheck, err error) (*RateLimitResult, error) {
	throttled := err
	if isOutage(err) { // the check may have timed out because it waited on a quota
		throttled = l.kv.client.quotaLog.since(check.started)
	} else if !isThrottling(err) {
		return nil, err
	}
	result := l.kv.client.denials.pending(check)
	if e, ok := errors.AsType[*Error](throttled); ok && result == nil {
		wait := max(e.RetryAfter, time.Millisecond)
		result = &RateLimitResult{RetryAfter: wait, ResetAfter: wait}
	}
	if result == nil {
		return &RateLimitResult{Allowed: true, FailedOpen: err}, nil
	}
	result.Throttled = throttled
	return result, nil
}

// Get reads a bucket without taking tokens. It ignores opts.Fence and opts.RequestID.
func (l *RateLimiter) Get(ctx context.Context, name string, opts *BucketOptions) (*RateLimitResult, error) {
	req := &flotillav1.GetRateLimitRequest{Namespace: l.kv.namespace, Limit: l.limit.proto(name, orZero(opts).Cost)}
	response := &flotillav1.GetRateLimitResponse{}
	if err := l.kv.operate(ctx, req, response); err != nil {
		return nil, err
	}
	return rateLimitResult(response.GetResult()), nil
}

// Refund returns tokens to a bucket, up to its burst.
func (l *RateLimiter) Refund(ctx context.Context, name string, opts *BucketOptions) (*RateLimitResult, error) {
	opts = orZero(opts)
	defer l.kv.client.denials.forget(l.bucket(name))
	req := &flotillav1.RefundRateLimitRequest{
		Namespace: l.kv.namespace, RequestId: l.kv.client.ids.or(opts.RequestID), Limit: l.limit.proto(name, opts.Cost), Fence: opts.Fence.proto(),
	}
	response := &flotillav1.RefundRateLimitResponse{}
	if err := l.kv.operate(ctx, req, response); err != nil {
		return nil, err
	}
	return rateLimitResult(response.GetResult()), nil
}

// Reset fills the buckets of a name, for all periods. It ignores opts.Cost.
func (l *RateLimiter) Reset(ctx context.Context, name string, opts *BucketOptions) error {
	opts = orZero(opts)
	defer l.kv.client.denials.forget(l.bucket(name))
	req := &flotillav1.ResetRateLimitRequest{Namespace: l.kv.namespace, RequestId: l.kv.client.ids.or(opts.RequestID), Name: name, Fence: opts.Fence.proto()}
	return l.kv.operate(ctx, req, nil)
}

// IfRateLimit is true if a bucket has enough tokens for the cost, which defaults to 1. The tokens are taken only if
// all conditions are true and the transaction commits. See TxnResult.RateLimits.
func IfRateLimit(name string, limit RateLimit, cost uint32) Condition {
	return Condition{&flotillav1.Compare{Subject: &flotillav1.Compare_RateLimit{RateLimit: limit.proto(name, cost)}}}
}

func (l *RateLimiter) bucket(name string) bucketID {
	return bucketID{namespace: cmp.Or(l.kv.namespace, defaultNamespace), name: name}
}

func rateLimitResult(r *flotillav1.RateLimitResult) *RateLimitResult {
	return &RateLimitResult{
		Allowed: r.GetAllowed(), Remaining: r.GetRemaining(), RetryAfter: r.GetRetryAfter().AsDuration(), ResetAfter: r.GetResetAfter().AsDuration(),
	}
}

// isThrottling reports whether err is about the request rate of the API key or the tenant.
func isThrottling(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Is(ErrQuotaExceeded) && strings.HasSuffix(e.Metadata["limit"], "_per_second")
}

// isOutage reports whether the cluster is unavailable or did not respond in time.
func isOutage(err error) bool {
	e, ok := errors.AsType[*Error](err)
	if !ok || e.Is(ErrQuotaExceeded) {
		return false
	}
	_, temporary := retryable(e)
	return temporary || e.Code == connect.CodeDeadlineExceeded
}
