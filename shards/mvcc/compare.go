package mvcc

import (
	"bytes"
	"cmp"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// holdAll reports whether all key comparisons hold. It stops at the first that fails.
func (t *Transaction) holdAll(compares []*flotillav1.Compare) (bool, error) {
	for _, c := range compares {
		if c.GetRateLimit() != nil {
			continue
		}
		if ok, err := t.holds(c); err != nil || !ok {
			return false, err
		}
	}
	return true, nil
}

func (t *Transaction) holds(c *flotillav1.Compare) (bool, error) {
	if _, isRange := c.GetSubject().(*flotillav1.Compare_Range); isRange {
		return t.view().holdsForRange(c)
	}
	cur, err := t.compared(c)
	if err != nil {
		return false, err
	}
	t.meter.lookup(c.GetKey(), cur)
	if err := t.meter.check(); err != nil {
		return false, err
	}
	return matches(c, cur)
}

// compared looks up the key of a comparison. It reads the value only if the comparison needs it.
func (t *Transaction) compared(c *flotillav1.Compare) (current, error) {
	switch c.GetTarget().(type) {
	case *flotillav1.Compare_Value, *flotillav1.Compare_Number:
		return lookup(&t.set, c.GetKey(), t.view().revision)
	default:
		return lookupHead(&t.set, c.GetKey())
	}
}

// holdsForRange reports whether a comparison holds for every key in a range. As in etcd, a range without keys is compared like a
// single missing key.
func (v view) holdsForRange(c *flotillav1.Compare) (bool, error) {
	holds, err := matches(c, current{})
	start, end, empty := Bounds(c.GetRange())
	if err != nil || empty {
		return holds, err
	}
	w := walker{view: v, at: v.revision, need: DetailHead}
	switch c.GetTarget().(type) {
	case *flotillav1.Compare_Value, *flotillav1.Compare_Number:
		w.need = detailValue
	case *flotillav1.Compare_ModRevision:
		w.need = DetailRevision
	}
	err = w.walk(start, end, func(_ []byte, cur current) (_ bool, err error) {
		holds, err = matches(c, cur)
		return holds, err
	})
	return holds, err
}

// matches evaluates a comparison for one key. As in etcd, a missing key has no value rather than an empty one, so comparing its
// value fails for every relation. The only error is ErrNotANumber.
func matches(c *flotillav1.Compare, cur current) (bool, error) {
	var order int
	switch target := c.GetTarget().(type) {
	case *flotillav1.Compare_Value:
		if !cur.exists {
			return false, nil
		}
		order = bytes.Compare(cur.Value, target.Value)
	case *flotillav1.Compare_Number:
		number, err := cur.number()
		if err != nil {
			return false, err
		}
		order = cmp.Compare(number, target.Number)
	case *flotillav1.Compare_Version:
		order = cmp.Compare(cur.Version.Version, target.Version)
	case *flotillav1.Compare_CreateRevision:
		order = cmp.Compare(uint64(cur.CreateRevision), target.CreateRevision)
	case *flotillav1.Compare_ModRevision:
		order = cmp.Compare(uint64(cur.mod), target.ModRevision)
	case *flotillav1.Compare_Lease:
		order = cmp.Compare(cur.Lease, target.Lease)
	}

	switch c.GetRelation() {
	case flotillav1.Compare_RELATION_NOT_EQUAL:
		return order != 0, nil
	case flotillav1.Compare_RELATION_LESS:
		return order < 0, nil
	case flotillav1.Compare_RELATION_GREATER:
		return order > 0, nil
	case flotillav1.Compare_RELATION_UNSPECIFIED, flotillav1.Compare_RELATION_EQUAL:
	}
	return order == 0, nil
}
