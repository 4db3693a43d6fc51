package rest

import (
	"math"
	"net/http"
	"strconv"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// bucketState is the response to a rate limit request.
type bucketState struct {
	Allowed    bool    `json:"allowed" doc:"True if the bucket had enough tokens for the cost. After a read or a refund, true if it has enough now."`
	Remaining  uint32  `json:"remaining" doc:"The number of whole tokens that are left."`
	RetryAfter float64 `json:"retry_after_seconds" doc:"The time until the bucket has enough tokens for the cost, or 0 if allowed is true."`
	ResetAfter float64 `json:"reset_after_seconds" doc:"The time until the bucket is full."`
}

// checkRateLimit serves POST /v1/ratelimits/{bucket}. A denial has status 200, because 429 means that the tenant has
// reached one of its own limits, and HTTP clients often retry that status.
func (h *Handler) checkRateLimit(w http.ResponseWriter, r *http.Request, t target) error {
	t.query.rejectBody(r, useQuery)
	response, err := executeUnconditional[*flotillav1.CheckRateLimitResponse](h, r, t, &flotillav1.CheckRateLimitRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Limit: t.query.rateLimit(t.name), Fence: t.query.fence(),
	})
	if err != nil {
		return err
	}
	return writeBucket(w, response.GetResult())
}

// getRateLimit serves GET /v1/ratelimits/{bucket}.
func (h *Handler) getRateLimit(w http.ResponseWriter, r *http.Request, t target) error {
	response, err := execute[*flotillav1.GetRateLimitResponse](h, r, t, &flotillav1.GetRateLimitRequest{Namespace: t.namespace, Limit: t.query.rateLimit(t.name)})
	if err != nil {
		return err
	}
	return writeBucket(w, response.GetResult())
}

// refundRateLimit serves POST /v1/ratelimits/{bucket}/refund.
func (h *Handler) refundRateLimit(w http.ResponseWriter, r *http.Request, t target) error {
	t.query.rejectBody(r, useQuery)
	response, err := executeUnconditional[*flotillav1.RefundRateLimitResponse](h, r, t, &flotillav1.RefundRateLimitRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Limit: t.query.rateLimit(t.name), Fence: t.query.fence(),
	})
	if err != nil {
		return err
	}
	return writeBucket(w, response.GetResult())
}

// resetRateLimit serves DELETE /v1/ratelimits/{bucket}.
func (h *Handler) resetRateLimit(w http.ResponseWriter, r *http.Request, t target) error {
	_, err := executeUnconditional[*flotillav1.ResetRateLimitResponse](h, r, t, &flotillav1.ResetRateLimitRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Name: t.name, Fence: t.query.fence(),
	})
	if err == nil {
		w.WriteHeader(http.StatusNoContent)
	}
	return err
}

// rateLimit parses the parameters that describe a rate limit.
func (p *params) rateLimit(name string) *flotillav1.RateLimit {
	return &flotillav1.RateLimit{Name: name, Rate: p.tokens("rate"), Period: p.duration("period"), Burst: p.tokens("burst"), Cost: p.tokens("cost")}
}

// tokens parses a number of tokens, or returns 0 if it is omitted. An explicit 0 is rejected, because it would
// select the default.
func (p *params) tokens(name string) uint32 {
	n, err := strconv.ParseUint(p.Get(name), 10, 32)
	if p.Has(name) && (err != nil || n == 0) {
		p.refuse(&mvcc.InvalidError{Field: name, Message: "must be an integer from 1 to 4294967295"})
	}
	return uint32(n)
}

func writeBucket(w http.ResponseWriter, result *flotillav1.RateLimitResult) error {
	state := bucketState{
		Allowed: result.GetAllowed(), Remaining: result.GetRemaining(),
		RetryAfter: seconds(result.GetRetryAfter()), ResetAfter: seconds(result.GetResetAfter()),
	}
	if !state.Allowed {
		w.Header().Set("Retry-After", strconv.FormatFloat(math.Ceil(state.RetryAfter), 'f', 0, 64))
	}
	return writeJSON(w, state)
}

// seconds converts a duration with a single division, so that milliseconds print without rounding errors.
func seconds(d *durationpb.Duration) float64 { return float64(d.AsDuration().Milliseconds()) / 1000 }
