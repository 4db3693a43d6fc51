package mvcc

import flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"

// A Transaction is changes of a namespace that happen together, at one revision, or not at
// all: nothing is stored before Commit, so a refusal leaves nothing to undo. Its reads see
// what it has written. No key is written twice in it.
type Transaction struct {
	w        Writer
	st       *State
	hooks    Hooks
	revision Revision // of its writes

	// decisions are whether the comparisons hold, of the transactions on the
	// path that is taken that have not run yet, in the order in which they run.
	decisions []bool
	set       writeSet
	change    counters
	budget    budget
	// asking is how it is found out whether to go on; nil for one in the log, which
	// always comes to its end.
	asking *asking
	// tombstone is the stored form of one, shared by all deletions.
	tombstone []byte
}

// Begin begins a transaction. Until it is committed nobody else may change the state.
func Begin(w Writer, st *State, h Hooks) *Transaction {
	revision := st.Revision + 1
	return &Transaction{
		w: w, st: st, hooks: h, revision: revision,
		set:       writeSet{base: w, revision: revision},
		tombstone: appendVersion(nil, Version{Tombstone: true}),
	}
}

// view is the key space with what was written so far.
func (t *Transaction) view() view {
	v := view{r: &t.set, st: t.st, revision: t.st.Revision, budget: &t.budget, asking: t.asking}
	if len(t.set.writes) > 0 {
		v.revision = t.revision
	}
	return v
}

// Revision is the newest one that the transaction sees: its own once it has written.
func (t *Transaction) Revision() Revision { return t.view().revision }

// Get reads a key: see the function of this name.
func (t *Transaction) Get(req *flotillav1.GetRequest) (*flotillav1.GetResponse, error) {
	if err := CheckGet(req, HardLimits); err != nil {
		return nil, err
	}
	return t.view().get(req)
}

// Range reads the keys of a range: see the function of this name.
func (t *Transaction) Range(req *flotillav1.RangeRequest, lim ReadLimits) (*flotillav1.RangeResponse, error) {
	if err := CheckRange(req, HardLimits); err != nil {
		return nil, err
	}
	return t.view().rangeKeys(req, lim)
}

// Put writes a key. It refuses as the function of this name does, and with
// *DuplicateKeyError.
func (t *Transaction) Put(req *flotillav1.PutRequest) (*flotillav1.PutResponse, error) {
	if err := CheckPut(req, HardLimits); err != nil {
		return nil, err
	}
	return t.put(req)
}

// put writes a key within the transaction.
func (t *Transaction) put(req *flotillav1.PutRequest) (*flotillav1.PutResponse, error) {
	if t.set.has(req.GetKey()) {
		return nil, &DuplicateKeyError{}
	}
	if err := checkPutHooks(t.hooks, req); err != nil {
		return nil, err
	}
	prev, err := replaced(&t.set, req, t.view().revision)
	if err != nil {
		return nil, err
	}
	p, err := planPut(t.hooks, req, prev, t.revision)
	if err != nil {
		return nil, err
	}
	if p.response.PrevKv != nil {
		if err := t.budget.answer(answerBytes(req.GetKey(), p.response.PrevKv.GetValue())); err != nil {
			return nil, err
		}
	}
	t.change.add(p.change)
	t.set.add(write{key: req.GetKey(), stored: p.stored, leaseFrom: p.leaseFrom, leaseTo: p.leaseTo})
	return p.response, nil
}

// Delete removes one key or the keys of a range. It refuses as the function of this name
// does, and with *DuplicateKeyError.
func (t *Transaction) Delete(req *flotillav1.DeleteRequest) (*flotillav1.DeleteResponse, error) {
	if err := CheckDelete(req, HardLimits); err != nil {
		return nil, err
	}
	return t.delete(req)
}

// DeleteKeys removes the keys given, each of them once, and returns how many there were.
// Nothing bounds it but the caller, who knows the keys. It refuses with
// *DuplicateKeyError alone. The keys are not kept.
func (t *Transaction) DeleteKeys(keys [][]byte) (deleted int, err error) {
	d := deletion{txn: t, writes: make([]write, 0, len(keys))}
	for _, key := range keys {
		cur, err := lookupHead(&t.set, key)
		if err != nil {
			return 0, err
		}
		if !cur.exists {
			continue
		}
		if err := d.remove(key, cur); err != nil {
			return 0, err
		}
	}
	t.set.add(d.writes...)
	return len(d.writes), nil
}

// Hold counts what the transaction adds to, or removes from, what the namespace stores beside its key
// space: each row counts as a key.
func (t *Transaction) Hold(rows, bytes int) {
	t.change.add(counters{keys: int64(rows), bytes: int64(bytes)})
}

// Commit stores what was written, unless the namespace would hold too much then.
// All other errors are failures of storage.
func (t *Transaction) Commit() error {
	if len(t.set.writes) == 0 && t.change == (counters{}) {
		return nil
	}
	if err := t.hooks.Quota().check(t.st, t.change); err != nil {
		return err
	}
	if len(t.set.writes) == 0 {
		t.change.apply(t.st, t.st.Revision)
		return nil
	}
	for sub, write := range t.set.writes {
		if err := t.w.PutVersion(write.key, t.revision, write.stored); err != nil {
			return err
		}
		if err := t.w.PutEvent(t.revision, uint32(sub), write.key); err != nil {
			return err
		}
		if write.leaseFrom == write.leaseTo {
			continue
		}
		if err := t.hooks.MoveLease(write.key, write.leaseFrom, write.leaseTo); err != nil {
			return err
		}
	}
	t.change.apply(t.st, t.revision)
	return nil
}

// committed runs one request as a transaction of its own.
func committed[R, A any](t *Transaction, req R, run func(*Transaction, R) (A, error)) (A, error) {
	answer, err := run(t, req)
	if err == nil {
		err = t.Commit()
	}
	if err != nil {
		var none A
		return none, err
	}
	return answer, nil
}
