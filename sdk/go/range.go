package flotilla

import (
	"context"
	"iter"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// KeyRange selects the keys that satisfy all of its bounds. The zero value selects every key.
type KeyRange struct {
	// Prefix is the required key prefix.
	Prefix string
	// Start is the inclusive lower bound.
	Start string
	// End is the exclusive upper bound.
	End string
}

// Prefix returns the range of keys with a prefix.
func Prefix(prefix string) KeyRange { return KeyRange{Prefix: prefix} }

// AllKeys returns the range of all keys in the namespace.
func AllKeys() KeyRange { return KeyRange{} }

func (r KeyRange) size() int { return len(r.Prefix) + len(r.Start) + len(r.End) }

func (r KeyRange) proto() *flotillav1.KeyRange {
	return &flotillav1.KeyRange{Prefix: []byte(r.Prefix), Start: []byte(r.Start), End: []byte(r.End)}
}

// Order is the field to sort a range by.
type Order = flotillav1.SortTarget

// The sort orders.
const (
	ByKey            Order = flotillav1.SortTarget_SORT_TARGET_KEY
	ByVersion        Order = flotillav1.SortTarget_SORT_TARGET_VERSION
	ByCreateRevision Order = flotillav1.SortTarget_SORT_TARGET_CREATE_REVISION
	ByModRevision    Order = flotillav1.SortTarget_SORT_TARGET_MOD_REVISION
	ByValue          Order = flotillav1.SortTarget_SORT_TARGET_VALUE
)

// RangeOptions configures KV.Range. The zero value reads all keys and values in key order at the latest
// revision.
type RangeOptions struct {
	// Limit is the maximum number of keys. 0 means unlimited.
	Limit uint64
	// Revision is the revision to read at. It defaults to the latest.
	Revision uint64
	// Serializable allows a cheaper read from any replica, which may be stale.
	Serializable bool
	// OrderBy defaults to ByKey. Other orders are limited to one response, after which Range yields ErrTooLarge.
	OrderBy Order
	// Descending reverses the order.
	Descending bool
	// KeysOnly omits the values.
	KeysOnly bool
	// MinModRevision and the other bounds filter keys by revision. 0 means unbounded.
	MinModRevision, MaxModRevision, MinCreateRevision, MaxCreateRevision uint64
}

func (o *RangeOptions) request(keys KeyRange) *flotillav1.RangeRequest {
	return &flotillav1.RangeRequest{
		Keys: keys.proto(), Limit: o.Limit, Revision: o.Revision, Serializable: o.Serializable,
		SortTarget: o.OrderBy, Descending: o.Descending, KeysOnly: o.KeysOnly,
		MinModRevision: o.MinModRevision, MaxModRevision: o.MaxModRevision,
		MinCreateRevision: o.MinCreateRevision, MaxCreateRevision: o.MaxCreateRevision,
	}
}

// Range iterates over a key range at a single revision, fetching pages as needed. Iteration stops after an
// error.
//
//	for kv, err := range kv.Range(ctx, flotilla.Prefix("config/"), nil) {
//		if err != nil {
//			return err
//		}
//		fmt.Println(kv.Key)
//	}
func (k *KV) Range(ctx context.Context, keys KeyRange, opts *RangeOptions) iter.Seq2[*KeyValue, error] {
	opts = orZero(opts)
	return func(yield func(*KeyValue, error) bool) {
		rest := *opts
		for {
			page, err := k.rangePage(ctx, rest.request(keys))
			if err != nil {
				yield(nil, err)
				return
			}
			for _, kv := range page.GetKvs() {
				if !yield(keyValue(kv), nil) {
					return
				}
			}
			if !page.GetMore() {
				return
			}
			if rest.Limit != 0 {
				if rest.Limit -= uint64(len(page.GetKvs())); rest.Limit == 0 {
					return
				}
			}
			if len(page.GetNextKey()) == 0 {
				yield(nil, tooManyToOrder())
				return
			}
			rest.Revision = page.GetReadRevision()
			if rest.Descending {
				keys.End = string(page.GetNextKey())
			} else {
				keys.Start = string(page.GetNextKey())
			}
		}
	}
}

// Count returns the number of keys in a range without fetching them.
func (k *KV) Count(ctx context.Context, keys KeyRange, opts *GetOptions) (uint64, error) {
	opts = orZero(opts)
	page, err := k.rangePage(ctx, &flotillav1.RangeRequest{
		Keys: keys.proto(), CountOnly: true, Revision: opts.Revision, Serializable: opts.Serializable,
	})
	return page.GetCount(), err
}

func (k *KV) rangePage(ctx context.Context, req *flotillav1.RangeRequest) (*flotillav1.RangeResponse, error) {
	req.Namespace = k.namespace
	result, err := k.do(ctx, &flotillav1.Operation{Operation: &flotillav1.Operation_Range{Range: req}}, 64)
	if err != nil {
		return nil, err
	}
	return result.GetRange(), nil
}
