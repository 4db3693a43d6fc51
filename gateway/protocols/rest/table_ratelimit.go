package rest

import (
	"net/http"
	"slices"
)

func rateLimitEndpoints() []Endpoint {
	var (
		bucket = []Param{{Name: "bucket", Doc: "The bucket. Slashes in its name are sent as %2F."}}
		limit  = []Param{
			{Name: "rate", Kind: Count, Required: true, Doc: "The number of tokens that the bucket gains per period."},
			{Name: "period", Kind: Span, Doc: "The period of the rate. The default is 1s."},
			{Name: "burst", Kind: Count, Doc: "The number of tokens in a full bucket. The default is the rate."},
			{Name: "cost", Kind: Count, Doc: "The number of tokens for this request, up to the burst. The default is 1."},
		}
		fence = []Param{fenceParam()}
		once  = []Param{idempotencyKey()}
		state = []Answer{{
			Status: http.StatusOK, Doc: "The state of the bucket.", JSON: bucketState{},
			Headers: []Param{{Name: "Retry-After", Kind: Count, Doc: "If `allowed` is false, the seconds until the bucket has enough tokens, rounded up."}},
		}}
	)
	return []Endpoint{
		{Path: "ratelimits/{bucket}", Params: bucket, Operations: []Operation{
			{
				Name: "showBucket", Method: http.MethodGet, serve: (*Handler).getRateLimit, Query: limit, Answers: state,
				Doc: "Reads a rate limit's bucket without taking tokens.",
			},
			{
				Name: "takeTokens", Method: http.MethodPost, serve: (*Handler).checkRateLimit, Query: slices.Concat(limit, fence), Headers: once, Answers: state,
				Doc: "Checks a rate limit, and takes tokens if the bucket has enough. A denial also has status 200, so check `allowed`.",
			},
			{
				Name: "resetBucket", Method: http.MethodDelete, serve: (*Handler).resetRateLimit, Doc: "Fills a rate limit's bucket.",
				Query: fence, Headers: once, Answers: []Answer{{Status: http.StatusNoContent, Doc: "The bucket is full."}},
			},
		}},
		{Path: "ratelimits/{bucket}/refund", Params: bucket, Operations: []Operation{{
			Name: "refundTokens", Method: http.MethodPost, serve: (*Handler).refundRateLimit, Query: slices.Concat(limit, fence), Headers: once, Answers: state,
			Doc: "Returns tokens to a rate limit's bucket, up to its burst.",
		}}},
	}
}
