package ratelimit

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/internal/tokenbucket"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// bucket is a bucket as one call sees it: refilled up to the current time, at the call's rate.
type bucket struct {
	record
	pace tokenbucket.Pace
	cost uint64
}

// open reads the bucket of a valid limit.
func open(rows procedure.Reader, limit *flotillav1.RateLimit) bucket {
	b := bucket{record: readRecord(rows, idOf(limit.GetName())), pace: paceOf(limit), cost: uint64(max(limit.GetCost(), 1))}
	now := max(procedure.ClockMS(rows), b.atMS) // a reader's clock may lag behind the last write
	if now >= b.fullMS {
		b.used, b.fullMS = tokenbucket.Tokens{}, now
	} else {
		b.used = b.pace.Sub(b.pace.Convert(b.used, b.periodNS), b.pace.Gained((now-b.atMS)*tokenbucket.MillisecondNS))
	}
	b.atMS, b.periodNS = now, b.pace.PeriodNS
	return b
}

// paceOf applies a limit's defaults.
func paceOf(limit *flotillav1.RateLimit) tokenbucket.Pace {
	return tokenbucket.Pace{
		Rate:     uint64(limit.GetRate()),
		PeriodNS: uint64(cmp.Or(limit.GetPeriod().AsDuration(), time.Second)),
		Burst:    uint64(cmp.Or(limit.GetBurst(), limit.GetRate())),
	}
}

func (b *bucket) allows() bool { return b.pace.Left(b.used) >= b.cost }

// take uses the call's tokens, which the bucket must have.
func (b *bucket) take(tx procedure.Tx) error {
	if most := procedure.KeysMax(tx); !b.exists() && most > 0 && readSummary(tx).buckets >= most {
		return &tenancy.QuotaError{Limit: tenancy.LimitRateLimitBuckets, Value: most}
	}
	b.used.Whole += b.cost
	b.fullMS = b.atMS + tokenbucket.RoundUpMS(b.pace.TimeFor(b.used))
	b.write(tx)
	return nil
}

func (b *bucket) refund(tx procedure.Tx) {
	b.used = b.pace.Sub(b.used, tokenbucket.Tokens{Whole: b.cost})
	if b.fullMS = b.atMS + b.waitMS(b.pace.Burst); b.fullMS == b.atMS {
		b.remove(tx)
	} else {
		b.write(tx)
	}
}

func (b *bucket) result(allowed bool) *flotillav1.RateLimitResult {
	result := &flotillav1.RateLimitResult{Allowed: allowed, Remaining: uint32(b.pace.Left(b.used)), ResetAfter: duration(b.waitMS(b.pace.Burst))}
	if !allowed {
		result.RetryAfter = duration(b.waitMS(b.cost))
	}
	return result
}

// waitMS returns the time until the bucket has the given number of tokens.
func (b *bucket) waitMS(tokens uint64) uint64 {
	missing := b.pace.Sub(b.used, tokenbucket.Tokens{Whole: b.pace.Burst - tokens})
	return min(tokenbucket.RoundUpMS(b.pace.TimeFor(missing)), b.fullMS-b.atMS)
}

// duration returns nil for 0.
func duration(ms uint64) *durationpb.Duration {
	if ms == 0 {
		return nil
	}
	return durationpb.New(time.Duration(ms) * time.Millisecond)
}
