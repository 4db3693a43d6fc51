package mvcc

import (
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Range reads the keys of a range.
//
// As in etcd, revision filters remove keys from the response but not from `count`. The limit applies to the keys that pass the
// filters, after sorting. Keys with equal sort values are returned in ascending key order, even with `descending`. `more` is set
// only if at least one more key passes the filters.
//
// It rejects a request with *InvalidError, *CompactedError or *FutureRevisionError. It returns a *TooLargeError if sorting by
// something other than the key would exceed SortKeysMax or SortBytesMax.
func Range(r Reader, st *State, req *flotillav1.RangeRequest, lim ReadLimits) (*flotillav1.RangeResponse, error) {
	if err := CheckRange(req, HardLimits); err != nil {
		return nil, err
	}
	return view{r: r, base: r, st: st, revision: st.Revision, interrupt: newInterruptCheck(lim.Interrupted)}.rangeKeys(req, lim)
}

func (v view) rangeKeys(req *flotillav1.RangeRequest, lim ReadLimits) (*flotillav1.RangeResponse, error) {
	at, err := v.st.readable(req.GetRevision(), v.revision)
	if err != nil {
		return nil, err
	}
	response := &flotillav1.RangeResponse{Revision: uint64(v.revision), ReadRevision: uint64(at)}
	start, end, empty := Bounds(req.GetKeys())
	if empty {
		return response, nil
	}

	p := newPage(req, lim, walker{view: v, at: at, descending: req.GetDescending()})
	visit := p.visitInOrder
	switch {
	case req.GetCountOnly():
		visit = p.visitCounting
	case !inKeyOrder(req):
		visit, p.descending = p.visitToSort, false
	}

	if err := p.walk(start, end, visit); err != nil {
		return nil, err
	}
	if err := p.finish(response); err != nil {
		return nil, err
	}
	return response, nil
}

// inKeyOrder reports whether the response is sorted by key, in either direction.
func inKeyOrder(req *flotillav1.RangeRequest) bool {
	target := req.GetSortTarget()
	return target == flotillav1.SortTarget_SORT_TARGET_UNSPECIFIED || target == flotillav1.SortTarget_SORT_TARGET_KEY
}

// filters reports whether the request has any of the filters that passes checks.
func filters(req *flotillav1.RangeRequest) bool {
	return req.GetMinModRevision()|req.GetMaxModRevision()|req.GetMinCreateRevision()|req.GetMaxCreateRevision() != 0
}

// passes reports whether a key satisfies the request's filters on the modification and creation revisions.
func passes(req *flotillav1.RangeRequest, cur current) bool {
	return inBounds(uint64(cur.mod), req.GetMinModRevision(), req.GetMaxModRevision()) &&
		inBounds(uint64(cur.CreateRevision), req.GetMinCreateRevision(), req.GetMaxCreateRevision())
}

// inBounds reports whether least <= n <= most. A bound of 0 is ignored.
func inBounds(n, least, most uint64) bool { return n >= least && (most == 0 || n <= most) }
