package machine

import (
	"cmp"
	"slices"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/ratelimit"
)

// levelConditions is the feature level from which a transaction's conditions can compare numbers and check rate limits.
const levelConditions = 12

// conditionsLevel returns the feature level that the conditions of a transaction and its nested transactions require, or 0.
func conditionsLevel(txn *flotillav1.TxnRequest) uint32 {
	isNew := func(c *flotillav1.Compare) bool {
		_, isNumber := c.GetTarget().(*flotillav1.Compare_Number)
		return isNumber || c.GetRateLimit() != nil
	}
	hasNew := func(op *flotillav1.TxnOperation) bool { return op.GetTxn() != nil && conditionsLevel(op.GetTxn()) != 0 }
	if slices.ContainsFunc(txn.GetCompare(), isNew) || slices.ContainsFunc(txn.GetSuccess(), hasNew) || slices.ContainsFunc(txn.GetFailure(), hasNew) {
		return levelConditions
	}
	return 0
}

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
