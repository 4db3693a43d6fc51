package mvcc

import (
	"slices"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Delete removes one key, or up to TxnKeysMax keys in a range. The revision does not advance if no key is removed.
//
// It rejects a request with *InvalidError, *TooLargeError, ErrFencingTokenStale, ErrKeyNotFound, ErrKeyExists or
// *RevisionMismatchError.
func Delete(w Writer, st *State, h Hooks, req *flotillav1.DeleteRequest) (*flotillav1.DeleteResponse, error) {
	return committed(Begin(w, st, h), req, (*Transaction).Delete)
}

// delete removes keys within the transaction.
func (t *Transaction) delete(req *flotillav1.DeleteRequest) (*flotillav1.DeleteResponse, error) {
	if err := checkFence(t.hooks, req.GetFence()); err != nil {
		return nil, err
	}
	d := deletion{txn: t, answerKeys: req.GetPrevKv()}
	if err := d.collect(req); err != nil {
		return nil, err
	}
	if err := t.meter.check(); err != nil {
		return nil, err
	}
	t.set.adopt(d.writes)
	if len(d.writes) > 1 { // only a range has several keys, and skipping a single key would save nothing
		start, end, _ := Bounds(req.GetRange())
		t.set.cleared.add(start, end)
	}
	return &flotillav1.DeleteResponse{
		Revision: uint64(t.view().revision),
		Deleted:  uint64(len(d.writes)),
		PrevKvs:  d.prevKvs,
	}, nil
}

// deletion collects the tombstones of one request. They are added to the transaction's write set afterwards, because the range
// scan reads through that set.
type deletion struct {
	txn        *Transaction
	answerKeys bool

	arena   arena
	writes  []write
	prevKvs []*flotillav1.KeyValue
}

func (d *deletion) collect(req *flotillav1.DeleteRequest) error {
	v := d.txn.view()
	if _, isRange := req.GetTarget().(*flotillav1.DeleteRequest_Range); isRange {
		start, end, empty := Bounds(req.GetRange())
		if empty {
			return nil
		}
		w := walker{view: v, at: v.revision, need: DetailSize}
		if d.answerKeys {
			w.need = detailValue
		}
		return w.walk(start, end, d.visit)
	}
	cur, err := d.present(req.GetKey(), v.revision)
	if err != nil {
		return err
	}
	v.meter.lookup(req.GetKey(), cur)
	if err := checkPrecondition(req.GetPrecondition(), cur); err != nil {
		return err
	}
	if !cur.exists {
		return nil
	}
	return d.remove(req.GetKey(), cur)
}

// present looks up a key's newest version. It reads the value only if the response includes it.
func (d *deletion) present(key []byte, newest Revision) (current, error) {
	if d.answerKeys {
		return lookup(&d.txn.set, key, newest)
	}
	return lookupHead(&d.txn.set, key)
}

// visit is called for each key of the range that is being deleted. It charges the key to the transaction's budget, and removes
// it.
func (d *deletion) visit(key []byte, cur current) (more bool, err error) {
	if err := d.txn.budget.remove(key); err != nil {
		return false, err
	}
	return true, d.remove(d.arena.copy(key), cur)
}

// remove adds a tombstone for a key. It keeps a reference to the key slice, so the caller must not reuse that slice. It keeps no
// reference to the value in cur.
func (d *deletion) remove(key []byte, cur current) error {
	if cur.mod == d.txn.revision { // the same transaction has written this key
		return &DuplicateKeyError{}
	}
	d.txn.change.removed(key, cur.valueBytes)
	d.txn.change.history += int64(rowBytes(key, 0) + rowBytes(key, TombstoneBytes))
	w := write{key: key, stored: d.txn.tombstone, leaseFrom: cur.Lease}
	d.txn.meter.write(w)
	if len(d.writes) == cap(d.writes) {
		d.writes = slices.Grow(d.writes, len(d.writes)) // append would copy a large slice more often
	}
	d.writes = append(d.writes, w)
	if !d.answerKeys {
		return nil
	}
	if err := d.txn.budget.answer(answerBytes(key, cur.Value)); err != nil {
		return err
	}
	d.prevKvs = append(d.prevKvs, d.arena.keyValue(key, cur, false))
	return nil
}
