package mvcc

import (
	"bytes"
	"cmp"
	"slices"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// page builds the response to a range request. Exceeding the budget of an enclosing transaction fails the request instead of
// truncating the response.
type page struct {
	walker
	req      *flotillav1.RangeRequest
	keysMax  uint64 // 0 means unlimited
	bytesMax int    // 0 means unlimited

	arena arena
	kvs   []*flotillav1.KeyValue
	bytes int // the size of kvs, counted as for ReadLimits.BytesMax
	count uint64
	more  bool
	// unloaded holds the sizes of the values that are loaded only if their keys remain after sorting.
	unloaded map[*flotillav1.KeyValue]int
}

func newPage(req *flotillav1.RangeRequest, lim ReadLimits, w walker) *page {
	p := &page{walker: w, req: req, keysMax: req.GetLimit(), bytesMax: lim.BytesMax}
	if bound := uint64(lim.KeysMax); bound > 0 && (p.keysMax == 0 || bound < p.keysMax) {
		p.keysMax = bound
	}
	switch {
	case req.GetCountOnly():
		p.need = DetailRevision
	case filters(req), !p.collectsValues(), p.defersValues():
		p.need = DetailHead
	default:
		p.need = detailValue
	}
	return p
}

// collectsValues reports whether the keys that pass the filters need values, for the response or for sorting.
func (p *page) collectsValues() bool {
	return !p.req.GetKeysOnly() || p.req.GetSortTarget() == flotillav1.SortTarget_SORT_TARGET_VALUE
}

// defersValues reports whether values are loaded after sorting, because the request's limit may drop most keys.
func (p *page) defersValues() bool {
	return p.req.GetLimit() > 0 && !inKeyOrder(p.req) && p.req.GetSortTarget() != flotillav1.SortTarget_SORT_TARGET_VALUE
}

// deferredBytesMin is the size of the smallest value that is deferred. Copying a smaller one is cheaper than a later lookup.
const deferredBytesMin = 128

// visitCounting counts a key for a count-only request.
func (p *page) visitCounting([]byte, current) (more bool, err error) {
	p.count++
	return true, nil
}

// visitInOrder adds the next key to a response that is sorted by key. When a key does not fit, it sets p.more to mark the
// response as truncated. From then on, it only counts the keys.
func (p *page) visitInOrder(key []byte, cur current) (more bool, err error) {
	p.count++
	if p.more {
		return true, nil
	}
	if !passes(p.req, cur) {
		return true, nil
	}
	size := p.size(key, cur)
	if p.full(size) {
		p.more, p.need = true, DetailRevision
		return p.req.GetCountTotal(), nil
	}
	if err := p.budget.answer(size); err != nil {
		return false, err
	}
	if !p.req.GetKeysOnly() {
		if err := p.loadValue(&cur); err != nil {
			return false, err
		}
	}
	p.add(key, cur, p.req.GetKeysOnly(), size)
	if uint64(len(p.kvs)) == p.keysMax && !filters(p.req) {
		p.need = DetailRevision // it only matters whether there is another key
	}
	return true, nil
}

// visitToSort collects a key for a response that must be sorted. When sorting by value, it keeps the value even if the response
// omits it.
func (p *page) visitToSort(key []byte, cur current) (more bool, err error) {
	p.count++
	if !passes(p.req, cur) {
		return true, nil
	}
	size := answerBytes(key, nil)
	switch {
	case !p.collectsValues():
		p.add(key, cur, true, size)
	case p.defersValues() && cur.valueBytes >= deferredBytesMin:
		p.add(key, cur, true, size+cur.valueBytes)
		if p.unloaded == nil {
			p.unloaded = make(map[*flotillav1.KeyValue]int)
		}
		p.unloaded[p.kvs[len(p.kvs)-1]] = cur.valueBytes
	default:
		if err := p.loadValue(&cur); err != nil {
			return false, err
		}
		p.add(key, cur, false, size+cur.valueBytes)
		if err := p.interrupt.collect(cur.valueBytes); err != nil {
			return false, err
		}
	}
	if len(p.kvs) > SortKeysMax {
		return false, &TooLargeError{Limit: "sort_keys_max", Value: uint64(len(p.kvs)), Max: SortKeysMax}
	}
	if p.bytes > SortBytesMax {
		return false, &TooLargeError{Limit: "sort_bytes_max", Value: uint64(p.bytes), Max: SortBytesMax}
	}
	return true, nil
}

// size returns the bytes that a key counts toward the limits of the response.
func (p *page) size(key []byte, cur current) int {
	if p.req.GetKeysOnly() {
		return answerBytes(key, nil)
	}
	return answerBytes(key, nil) + cur.valueBytes
}

// full reports whether a key of this size no longer fits. The first key always fits, or pagination could never advance.
func (p *page) full(size int) bool {
	if p.keysMax > 0 && uint64(len(p.kvs)) >= p.keysMax {
		return true
	}
	return p.bytesMax > 0 && len(p.kvs) > 0 && p.bytes+size > p.bytesMax
}

func (p *page) add(key []byte, cur current, keysOnly bool, size int) {
	p.kvs = append(p.kvs, p.arena.keyValue(key, cur, keysOnly))
	p.bytes += size
}

// finish fills in the response from the collected keys.
func (p *page) finish(response *flotillav1.RangeResponse) error {
	if !inKeyOrder(p.req) && !p.req.GetCountOnly() {
		if err := p.sort(); err != nil {
			return err
		}
	}
	response.Kvs, response.More = p.kvs, p.more
	if p.req.GetCountOnly() || p.req.GetCountTotal() {
		response.Count = p.count
	}
	if p.more && inKeyOrder(p.req) {
		response.NextKey = p.nextKey()
	}
	return nil
}

// nextKey returns the bound for the next page. In ascending order, that is the successor of the last key. In descending order, it
// is the last key itself, because the end of a range is exclusive.
func (p *page) nextKey() []byte {
	last := p.kvs[len(p.kvs)-1].GetKey()
	if p.req.GetDescending() {
		return bytes.Clone(last)
	}
	return append(bytes.Clone(last), 0)
}

// sort sorts the collected keys, and then truncates them to the limits of the response.
func (p *page) sort() error {
	order := ordering(p.req.GetSortTarget())
	if p.req.GetDescending() {
		ascending := order
		order = func(a, b *flotillav1.KeyValue) int { return ascending(b, a) }
	}

	slices.SortStableFunc(p.kvs, order) // stable, so that ties stay in key order
	gathered := p.kvs
	p.kvs, p.bytes = gathered[:0], 0
	for _, kv := range gathered {
		if p.req.GetKeysOnly() {
			kv.Value = nil
		}
		size := answerBytes(kv.GetKey(), kv.GetValue()) + p.unloaded[kv]
		if p.full(size) {
			p.more = true
			break
		}
		if err := p.budget.answer(size); err != nil {
			return err
		}
		if p.unloaded[kv] > 0 {
			cur, err := lookup(p.r, kv.GetKey(), p.at)
			if err != nil {
				return err
			}
			p.meter.read(kv.GetKey(), cur.Value)
			kv.Value = p.arena.copy(cur.Value)
		}
		p.kvs, p.bytes = append(p.kvs, kv), p.bytes+size
	}
	clear(gathered[len(p.kvs):])
	return p.meter.check()
}

// ordering returns a function that compares keys by one field, in ascending order.
func ordering(target flotillav1.SortTarget) func(a, b *flotillav1.KeyValue) int {
	switch target {
	case flotillav1.SortTarget_SORT_TARGET_VERSION:
		return func(a, b *flotillav1.KeyValue) int { return cmp.Compare(a.GetVersion(), b.GetVersion()) }
	case flotillav1.SortTarget_SORT_TARGET_CREATE_REVISION:
		return func(a, b *flotillav1.KeyValue) int { return cmp.Compare(a.GetCreateRevision(), b.GetCreateRevision()) }
	case flotillav1.SortTarget_SORT_TARGET_MOD_REVISION:
		return func(a, b *flotillav1.KeyValue) int { return cmp.Compare(a.GetModRevision(), b.GetModRevision()) }
	case flotillav1.SortTarget_SORT_TARGET_VALUE:
		return func(a, b *flotillav1.KeyValue) int { return bytes.Compare(a.GetValue(), b.GetValue()) }
	case flotillav1.SortTarget_SORT_TARGET_UNSPECIFIED, flotillav1.SortTarget_SORT_TARGET_KEY:
	}
	return func(a, b *flotillav1.KeyValue) int { return bytes.Compare(a.GetKey(), b.GetKey()) }
}
