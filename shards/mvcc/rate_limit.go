package mvcc

import (
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Denied reports whether a rate limit among the evaluated conditions had too few tokens.
func (t *Transaction) Denied() bool { return t.denied }

// checkRateLimits completes the decision on a list of conditions, given the result of its key comparisons.
func (t *Transaction) checkRateLimits(compares []*flotillav1.Compare, keysHold bool) (d decision, err error) {
	var limits []*flotillav1.RateLimit
	for _, c := range compares {
		if limit := c.GetRateLimit(); limit != nil {
			limits = append(limits, limit)
		}
	}
	if d.succeeded = keysHold; len(limits) == 0 {
		return d, nil
	}
	if t.hooks == nil {
		return d, errReadOnly
	}
	d.rateLimits, err = t.hooks.CheckRateLimits(limits, keysHold)
	for _, result := range d.rateLimits {
		if !result.GetAllowed() {
			d.succeeded, t.denied = false, true
		}
	}
	return d, err
}

// checkBucketsDiffer rejects a list of conditions that names a bucket twice.
func checkBucketsDiffer(compares []*flotillav1.Compare) error {
	named := make(map[string]bool)
	for _, c := range compares {
		if limit := c.GetRateLimit(); limit != nil {
			if named[limit.GetName()] {
				return &InvalidError{Field: "compare", Message: "must not name a rate limit twice: add up the costs instead"}
			}
			named[limit.GetName()] = true
		}
	}
	return nil
}
