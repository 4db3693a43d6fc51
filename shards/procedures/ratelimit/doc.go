// Package ratelimit implements RateLimitService, and the rate limits that guard transactions.
//
// A name has a separate bucket for each period, so that a limit per second does not refill a limit per hour. Below feature level
// 13, all periods share one bucket. The buckets of a name are stored in one row, which counts once toward the quota.
//
// A bucket stores only how many of its tokens are used. Each call brings its own rate and burst, which may differ from those of
// the previous call. Used tokens then stay used, and are refilled at the new rate. A bucket is always full by the time that its last
// write reported, so results do not depend on when its row is deleted. Callers that disagree about a limit never get more than the
// highest burst and the highest rate allow.
//
// A check with a very high rate would therefore reset a bucket. So if the caller lacks the write permission, its check never makes a
// bucket full sooner than the last write reported.
//
// These are the rows. A bucket's ID is a hash of its name, so limiting the number of buckets also limits their size.
//
//	1                               -> the number of buckets, and the position of the sweep
//	2 | bucket ID (16 B)            -> the buckets of the name
//	3 | time (8 B) | bucket ID      -> nothing; the sweep visits the bucket at this time
//
// A namespace has one timer, which sweeps full buckets in slices. Any number of buckets therefore delays the namespace's other
// timers by only one slice. A check of an existing bucket writes one row, and a denial writes nothing.
//
// Times use the namespace's clock, so buckets do not refill during an outage or the handover of a move. Backups contain the
// buckets, but there is no history, so restoring an earlier revision does not undo checks.
//
// The package is pure.
package ratelimit
