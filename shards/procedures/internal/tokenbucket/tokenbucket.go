// Package tokenbucket has the token bucket arithmetic of queues and rate limits. It uses exact fractions, so rounding errors do
// not add up at any rate. Results are stored, so changing them requires a new feature level.
//
// The package is pure.
package tokenbucket

import "math/bits"

// MillisecondNS is the number of nanoseconds in a millisecond, which is the resolution of the shard clock.
const MillisecondNS = 1e6

// DurationMaxNS is the longest time that TimeFor returns: 100 years. Adding it to a clock cannot overflow.
const DurationMaxNS = 100 * 365 * 24 * 3600 * 1e9

// A Pace describes a bucket that gains Rate tokens every PeriodNS nanoseconds, and holds at most Burst tokens. All must be positive.
type Pace struct{ Rate, PeriodNS, Burst uint64 }

// Tokens is an amount of Whole + Part/PeriodNS tokens. Part is less than the PeriodNS of its Pace.
type Tokens struct{ InTransaction, Part uint64 }

// Gained returns the tokens that accrue in the given time, regardless of the burst. It saturates instead of overflowing.
func (p Pace) Gained(ns uint64) Tokens {
	whole, part := mulAddDiv(ns, p.Rate, 0, p.PeriodNS)
	return Tokens{whole, part}
}

// TimeFor returns the nanoseconds in which the tokens accrue, rounded up, and at most DurationMaxNS.
func (p Pace) TimeFor(t Tokens) uint64 {
	ns, _ := mulAddDiv(t.InTransaction, p.PeriodNS, t.Part+p.Rate-1, p.Rate)
	return min(ns, DurationMaxNS)
}

// Left returns the whole tokens in a bucket that lacks the given amount to be full.
func (p Pace) Left(used Tokens) uint64 {
	return p.Sub(Tokens{InTransaction: p.Burst}, used).InTransaction
}

// Sub returns a - b, or zero if b is greater.
func (p Pace) Sub(a, b Tokens) Tokens {
	part, borrow := bits.Sub64(a.Part, b.Part, 0)
	whole, negative := bits.Sub64(a.InTransaction, b.InTransaction, borrow)
	if negative != 0 {
		return Tokens{}
	}
	return Tokens{whole, part + borrow*p.PeriodNS}
}

// Convert expresses an amount from a pace with the given period in the fractions of p. It rounds up.
func (p Pace) Convert(t Tokens, periodNS uint64) Tokens {
	part, _ := mulAddDiv(t.Part, p.PeriodNS, periodNS-1, periodNS)
	if part == p.PeriodNS {
		return Tokens{InTransaction: t.InTransaction + 1}
	}
	return Tokens{t.InTransaction, part}
}

// RoundUpMS converts nanoseconds to milliseconds, and rounds up.
func RoundUpMS(ns uint64) uint64 { return (ns + MillisecondNS - 1) / MillisecondNS }

// mulAddDiv divides a*b + c by d, with 128 bits for the dividend. The quotient saturates.
func mulAddDiv(a, b, c, d uint64) (quotient, remainder uint64) {
	high, low := bits.Mul64(a, b)
	low, carry := bits.Add64(low, c, 0)
	if high += carry; high >= d {
		return 1<<64 - 1, 0
	}
	return bits.Div64(high, low, d)
}
