package ratelimit

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/internal/tokenbucket"
	"github.com/flotillakv/flotilla/tenancy"
)

// bucket is a bucket as one call sees it: refilled up to the current time, at the call's rate.
type bucket struct {
	record
	pace tokenbucket.Pace
	cost uint64
	// keptPace is the pace at which the stored bucket refills, if the call may not replace it with its own, faster pace. Otherwise,
	// it is zero.
	keptPace tokenbucket.Pace
}

// open reads the bucket of a valid limit.
func open(rows procedure.Env, limit *flotillav1.RateLimit) bucket {
	b := readBucket(rows, limit)
	b.refill(rows.ClockMS())
	return b
}

// openToTake is like open, but keeps a caller who may not reset the bucket from speeding up its refill.
func openToTake(tx procedure.Tx, limit *flotillav1.RateLimit) bucket {
	b := readBucket(tx, limit)
	if !predatesCheckOnly(tx) && !tx.MayWrite(limit.GetName()) && b.fullAtOwnPaceMS() < b.fullMS {
		b.keepPace()
	}
	b.refill(tx.ClockMS())
	return b
}

// readBucket returns the bucket as of its last write, in the fractions of the call's pace.
func readBucket(rows procedure.Env, limit *flotillav1.RateLimit) bucket {
	b := bucket{record: readRecord(rows, idOf(limit.GetName())), pace: paceOf(limit), cost: uint64(max(limit.GetCost(), 1))}
	if b.exists() && predatesSeparatePeriods(rows) {
		b.used = b.pace.Convert(b.used, b.periodNS)
	} else if b.exists() {
		b.choose(b.pace.PeriodNS, rows.ClockMS())
	}
	b.periodNS = b.pace.PeriodNS
	return b
}

func (b *bucket) refill(now uint64) {
	now = max(now, b.atMS) // a reader's clock may lag behind the last write
	switch elapsedNS := (now - b.atMS) * tokenbucket.MillisecondNS; {
	case now >= b.fullMS:
		b.used, b.fullMS, b.keptPace = tokenbucket.Tokens{}, now, tokenbucket.Pace{}
	case b.keepsPace():
		b.used = b.pace.Sub(b.used, tokenbucket.Tokens{InTransaction: b.keptPace.Gained(elapsedNS).InTransaction})
	default:
		b.used = b.pace.Sub(b.used, b.pace.Gained(elapsedNS))
	}
	b.atMS = now
}

// keepPace makes the used tokens return evenly until the bucket is full, regardless of the call's pace.
func (b *bucket) keepPace() {
	b.keptPace = tokenbucket.Pace{Rate: b.used.InTransaction, PeriodNS: (b.fullMS - b.atMS) * tokenbucket.MillisecondNS}
}

func (b *bucket) keepsPace() bool { return b.keptPace.PeriodNS != 0 }

// fullAtOwnPaceMS returns the time at which the call's pace fills the bucket.
func (b *bucket) fullAtOwnPaceMS() uint64 {
	return b.atMS + tokenbucket.RoundUpMS(b.pace.TimeFor(b.used))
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

// restrainedBucketsMax is the number of rate limiter buckets that a namespace may have while its tenant may not add data. It is not 0,
// because a bucket is deleted whenever it has refilled.
const restrainedBucketsMax = 1000

// bucketsMax returns the namespace's limit on buckets, or 0 if there is none.
func bucketsMax(tx procedure.Tx) uint64 {
	quota := tx.StorageQuota()
	if quota.NoGrowth != nil {
		return min(cmp.Or(quota.KeysMax, restrainedBucketsMax), restrainedBucketsMax)
	}
	return quota.KeysMax
}

// take uses the call's tokens, which the bucket must have.
func (b *bucket) take(tx procedure.Tx) error {
	if most := bucketsMax(tx); !b.exists() && most > 0 && readSummary(tx).buckets >= most {
		return &tenancy.QuotaError{Limit: tenancy.LimitRateLimitBuckets, Value: most}
	}
	if len(b.others) >= periodsMax {
		return mvcc.Invalid("period", "the name is already in use with %d other periods: use another name", periodsMax)
	}
	b.used.InTransaction += b.cost
	if fullMS := b.fullAtOwnPaceMS(); b.keepsPace() && fullMS < b.fullMS {
		b.keepPace()
	} else {
		b.fullMS, b.keptPace = fullMS, tokenbucket.Pace{}
	}
	b.write(tx)
	return nil
}

func (b *bucket) refund(tx procedure.Tx) {
	b.used = b.pace.Sub(b.used, tokenbucket.Tokens{InTransaction: b.cost})
	if b.fullMS = b.atMS + b.waitMS(b.pace.Burst); b.fullMS == b.atMS && len(b.others) == 0 {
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
	missing := b.pace.Sub(b.used, tokenbucket.Tokens{InTransaction: b.pace.Burst - tokens})
	waitNS := b.pace.TimeFor(missing)
	if b.keepsPace() && waitNS > 0 {
		if tokens == b.pace.Burst || b.keptPace.Rate == 0 {
			return b.fullMS - b.atMS
		}
		waitNS = b.keptPace.TimeFor(tokenbucket.Tokens{InTransaction: missing.InTransaction + min(missing.Part, 1)})
	}
	return min(tokenbucket.RoundUpMS(waitNS), b.fullMS-b.atMS)
}

// duration returns nil for 0.
func duration(ms uint64) *durationpb.Duration {
	if ms == 0 {
		return nil
	}
	return durationpb.New(time.Duration(ms) * time.Millisecond)
}
