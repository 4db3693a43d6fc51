package worstcase_test

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// rateLimitID duplicates the ID of the state machine's rate limiter module, whose internal package cannot be imported here.
const rateLimitID = 8

func rateLimitCases() []worstCase {
	limit := func(i int) *flotillav1.RateLimit {
		return &flotillav1.RateLimit{Name: padded(i, 512), Rate: 1, Period: durationpb.New(time.Minute), Burst: 10}
	}
	return []worstCase{
		{
			name: "rate limit buckets that fill together", n: 4 * txnOpsMax, full: 1_000_000,
			bounds: bounds{
				"CheckRateLimit": few, "GetRateLimit": few, "RefundRateLimit": few, "ResetRateLimit": few,
				"Txn": 8 * txnOpsMax, "rate limit timer: sweep": slice,
			},
			run: func(s *shard, n int) {
				s.measure()
				// Check each rate limit twice, so that the background cleanup has to visit each token bucket twice.
				for first := 0; first < 2*n; first += txnOpsMax {
					s.do(&flotillav1.TxnRequest{Compare: list(txnOpsMax, func(i int) *flotillav1.Compare {
						return &flotillav1.Compare{Subject: &flotillav1.Compare_RateLimit{RateLimit: limit((first + i) % n)}}
					})})
				}
				s.do(&flotillav1.GetRateLimitRequest{Limit: limit(0)}, &flotillav1.RefundRateLimitRequest{Limit: limit(0)})
				s.do(&flotillav1.ResetRateLimitRequest{Name: limit(0).GetName()}, &flotillav1.CheckRateLimitRequest{Limit: limit(0)})
				s.pass(time.Minute)
				s.pass(time.Minute)
			},
		},
	}
}
