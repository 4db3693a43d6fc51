package machine

import (
	"cmp"
	"slices"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/ratelimit"
)

// CheckRateLimits implements mvcc.Hooks.
func (s *scope) CheckRateLimits(limits []*flotillav1.RateLimit, othersHold bool) (results []*flotillav1.RateLimitResult, err error) {
	failure := procedure.Try(func() { results, err = ratelimit.Guard(s.tx.of(ratelimit.ID), limits, othersHold) })
	return results, cmp.Or(failure, err)
}

// onlyDenied reports whether a rate limit denied a transaction that has changed nothing. Its response is not stored, so that a
// flood of denials cannot evict the responses of real writes. Call it before the commit.
func (t *tx) onlyDenied() bool {
	return t.kv.Denied() && t.kv.Revision() == t.s.ns.state.Revision && t.token == t.s.ns.token &&
		len(t.hangs)+len(t.timers)+len(t.applied) == 0 && !slices.ContainsFunc(t.rows, func(row *heldRow) bool { return row.wrote })
}
