package ratelimit

import (
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// Guard evaluates the rate limits in one list of conditions, which must name different buckets. It takes their tokens only if
// othersHold is true and all buckets have enough. It rejects an invalid limit, and a new bucket beyond the namespace's quota.
func Guard(tx procedure.Tx, limits []*flotillav1.RateLimit, othersHold bool) ([]*flotillav1.RateLimitResult, error) {
	buckets, takes := make([]bucket, len(limits)), othersHold
	for i, limit := range limits {
		if err := checkLimit(limit); err != nil {
			return nil, err
		}
		buckets[i] = openToTake(tx, limit)
		takes = takes && buckets[i].allows()
	}
	results := make([]*flotillav1.RateLimitResult, len(limits))
	for i := range buckets {
		b := &buckets[i]
		if takes {
			if err := b.take(tx); err != nil {
				return nil, err
			}
		}
		results[i] = b.result(takes || b.allows())
	}
	return results, nil
}

func check(tx procedure.Tx, req *flotillav1.CheckRateLimitRequest) (*flotillav1.CheckRateLimitResponse, error) {
	b := openToTake(tx, req.GetLimit())
	allowed := b.allows()
	if !allowed {
		tx.Forget()
	} else if err := b.take(tx); err != nil {
		return nil, err
	}
	return &flotillav1.CheckRateLimitResponse{Result: b.result(allowed)}, nil
}

func get(rows procedure.Rows, req *flotillav1.GetRateLimitRequest) (*flotillav1.GetRateLimitResponse, error) {
	b := open(rows, req.GetLimit())
	return &flotillav1.GetRateLimitResponse{Result: b.result(b.allows())}, nil
}

func refund(tx procedure.Tx, req *flotillav1.RefundRateLimitRequest) (*flotillav1.RefundRateLimitResponse, error) {
	b := open(tx, req.GetLimit())
	b.refund(tx)
	return &flotillav1.RefundRateLimitResponse{Result: b.result(b.allows())}, nil
}

func reset(tx procedure.Tx, req *flotillav1.ResetRateLimitRequest) (*flotillav1.ResetRateLimitResponse, error) {
	r := readRecord(tx, idOf(req.GetName()))
	r.remove(tx)
	return &flotillav1.ResetRateLimitResponse{}, nil
}
