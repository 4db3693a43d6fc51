package model

import (
	"cmp"
	"maps"
	"math/big"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// bucket is the state of a token bucket: how many tokens were missing at the time atMS, and the time fullMS at which it is full
// again. The zero value is a full bucket.
type bucket struct {
	used         *big.Rat
	atMS, fullMS int64
}

// bucketID identifies a bucket. A name has one for each period.
type bucketID struct {
	name   string
	period time.Duration
}

func bucketOf(limit *flotillav1.RateLimit) bucketID {
	return bucketID{limit.GetName(), cmp.Or(limit.GetPeriod().AsDuration(), time.Second)}
}

// CheckRateLimit is RateLimitService.CheckRateLimit, without the limit on buckets.
func (m *Leased) CheckRateLimit(req *flotillav1.CheckRateLimitRequest) (*flotillav1.CheckRateLimitResponse, error) {
	response, err := m.Txn(&flotillav1.TxnRequest{Compare: []*flotillav1.Compare{{Subject: &flotillav1.Compare_RateLimit{RateLimit: req.GetLimit()}}}})
	if err != nil {
		return nil, err
	}
	return &flotillav1.CheckRateLimitResponse{Result: response.GetRateLimits()[0]}, nil
}

// GetRateLimit is RateLimitService.GetRateLimit, for a valid limit.
func (m *Leased) GetRateLimit(req *flotillav1.GetRateLimitRequest) (*flotillav1.GetRateLimitResponse, error) {
	return &flotillav1.GetRateLimitResponse{Result: m.begin().bucket(req.GetLimit()).result(req.GetLimit())}, nil
}

// RefundRateLimit is RateLimitService.RefundRateLimit, for a valid limit.
func (m *Leased) RefundRateLimit(req *flotillav1.RefundRateLimitRequest) (*flotillav1.RefundRateLimitResponse, error) {
	limit := req.GetLimit()
	b := m.begin().bucket(limit)
	b.used = excess(b.used, costOf(limit))
	b.fullMS = min(b.fullMS, b.atMS+refillMS(limit, b.used))
	m.buckets[bucketOf(limit)] = b
	return &flotillav1.RefundRateLimitResponse{Result: b.result(limit)}, nil
}

// ResetRateLimit is RateLimitService.ResetRateLimit, for a valid name.
func (m *Leased) ResetRateLimit(req *flotillav1.ResetRateLimitRequest) (*flotillav1.ResetRateLimitResponse, error) {
	maps.DeleteFunc(m.buckets, func(id bucketID, _ bucket) bool { return id.name == req.GetName() })
	return &flotillav1.ResetRateLimitResponse{}, nil
}

// checkRateLimits adds the results of a transaction's rate limits to its response, and takes the tokens if the transaction still
// succeeds.
func (d *draft) checkRateLimits(limits []*flotillav1.RateLimit, response *flotillav1.TxnResponse) {
	for _, limit := range limits {
		result := d.bucket(limit).result(limit)
		response.RateLimits = append(response.RateLimits, result)
		response.Succeeded = response.GetSucceeded() && result.GetAllowed()
	}
	if !response.GetSucceeded() {
		return
	}
	for i, limit := range limits {
		b := d.bucket(limit)
		b.used.Add(b.used, costOf(limit))
		b.fullMS = b.atMS + refillMS(limit, b.used)
		d.buckets[bucketOf(limit)] = b
		after := b.result(limit)
		after.Allowed, after.RetryAfter = true, nil
		response.RateLimits[i] = after
	}
}

// bucket returns a copy of a bucket, refilled at the limit's rate.
func (d *draft) bucket(limit *flotillav1.RateLimit) bucket {
	b, now := d.buckets[bucketOf(limit)], int64(d.model.leased.NowMS())
	if now >= b.fullMS {
		return bucket{new(big.Rat), now, now}
	}
	return bucket{excess(b.used, new(big.Rat).Mul(perMS(limit), big.NewRat(now-b.atMS, 1))), now, b.fullMS}
}

func (b bucket) result(limit *flotillav1.RateLimit) *flotillav1.RateLimitResult {
	after := func(missing *big.Rat) *durationpb.Duration {
		if missing.Sign() == 0 {
			return nil
		}
		return durationpb.New(time.Duration(min(refillMS(limit, missing), b.fullMS-b.atMS)) * time.Millisecond)
	}
	burst := big.NewRat(int64(cmp.Or(limit.GetBurst(), limit.GetRate())), 1)
	retry := after(excess(b.used, excess(burst, costOf(limit))))
	return &flotillav1.RateLimitResult{Allowed: retry == nil, Remaining: uint32(floor(excess(burst, b.used))), RetryAfter: retry, ResetAfter: after(b.used)}
}

func costOf(limit *flotillav1.RateLimit) *big.Rat {
	return big.NewRat(int64(max(limit.GetCost(), 1)), 1)
}

func perMS(limit *flotillav1.RateLimit) *big.Rat {
	return big.NewRat(int64(limit.GetRate())*int64(time.Millisecond), int64(bucketOf(limit).period))
}

// refillMS returns the time in which a bucket gains the tokens, rounded up.
func refillMS(limit *flotillav1.RateLimit, tokens *big.Rat) int64 {
	ms := new(big.Rat).Quo(tokens, perMS(limit))
	return -floor(ms.Neg(ms))
}

// excess returns a - b, or zero if b is greater.
func excess(a, b *big.Rat) *big.Rat {
	if a.Cmp(b) < 0 {
		return new(big.Rat)
	}
	return new(big.Rat).Sub(a, b)
}

func floor(r *big.Rat) int64 { return new(big.Int).Div(r.Num(), r.Denom()).Int64() }
