package mvcc

import flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"

// A Transaction applies changes to a namespace atomically, at one revision. Nothing is stored before Commit, so a rejected
// request needs no rollback. Reads see the transaction's own writes. It cannot write a key twice.
type Transaction struct {
	w        Writer
	st       *State
	hooks    Hooks    // nil in a read-only transaction
	revision Revision // the revision of its writes

	// decisions holds the results of comparisons, which are all evaluated before any operation runs. It has one result for each
	// transaction or nested transaction that is still to run, in execution order.
	decisions []decision
	set       writeSet
	change    counters
	budget    budget
	meter     meter
	// denied is set once a rate limit has had too few tokens.
	denied bool
	// interrupt cancels long reads. It is nil for a transaction from the log, which must always run to completion.
	interrupt *interruptCheck
	// tombstone is an encoded tombstone, shared by all deletions.
	tombstone []byte
}

// Begin starts a transaction. Nothing else may change st until the transaction is committed.
func Begin(w Writer, st *State, h Hooks) *Transaction {
	t := begin(w, st)
	t.hooks, t.meter = h, meter{h.Meter()}
	return t
}

// begin starts a transaction without hooks, which can only read.
func begin(w Writer, st *State) *Transaction {
	revision := st.Revision + 1
	return &Transaction{
		w: w, st: st, revision: revision,
		set:       writeSet{base: w, revision: revision},
		tombstone: appendVersion(nil, Version{Tombstone: true}),
	}
}

// view returns the key space including the transaction's writes so far.
func (t *Transaction) view() view {
	v := view{r: &t.set, base: t.w, st: t.st, revision: t.st.Revision, budget: &t.budget, meter: t.meter, interrupt: t.interrupt}
	if len(t.set.writes) > 0 {
		v.revision = t.revision
	}
	return v
}

// Revision returns the newest revision that the transaction sees. After its first write, that is its own revision.
func (t *Transaction) Revision() Revision { return t.view().revision }

// Get reads a key, like the package-level Get.
func (t *Transaction) Get(req *flotillav1.GetRequest) (*flotillav1.GetResponse, error) {
	if err := CheckGet(req, HardLimits); err != nil {
		return nil, err
	}
	return t.view().get(req)
}

// Range reads the keys of a range, like the package-level Range.
func (t *Transaction) Range(req *flotillav1.RangeRequest, lim ReadLimits) (*flotillav1.RangeResponse, error) {
	if err := CheckRange(req, HardLimits); err != nil {
		return nil, err
	}
	return t.view().rangeKeys(req, lim)
}

// Put writes a key. It returns the same errors as the package-level Put, and also *DuplicateKeyError.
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
	t.meter.lookup(req.GetKey(), prev)
	p, err := planPut(t.hooks, req, prev, t.revision, t.set.memory())
	if err != nil {
		return nil, err
	}
	if err := t.meter.put(p.write, prev, req.GetIgnoreValue()); err != nil {
		return nil, err
	}
	if p.response.PrevKv != nil {
		if err := t.budget.answer(answerBytes(req.GetKey(), p.response.PrevKv.GetValue())); err != nil {
			return nil, err
		}
	}
	t.change.add(p.change)
	t.set.add(p.write)
	t.set.cleared.written(p.key)
	return p.response, nil
}

// Delete removes one key or the keys of a range. It returns the same errors as the package-level Delete, and also
// *DuplicateKeyError.
func (t *Transaction) Delete(req *flotillav1.DeleteRequest) (*flotillav1.DeleteResponse, error) {
	if err := CheckDelete(req, HardLimits); err != nil {
		return nil, err
	}
	return t.delete(req)
}

// DeleteKeys removes the given keys, which must be distinct, and returns how many of them existed. No limits apply, so the caller
// must limit the list. The only possible refusal is *DuplicateKeyError.
func (t *Transaction) DeleteKeys(keys [][]byte) (deleted int, err error) {
	d := deletion{txn: t, writes: make([]write, 0, len(keys))}
	for _, key := range keys {
		cur, err := lookupHead(&t.set, key)
		if err != nil {
			return 0, err
		}
		t.meter.lookup(key, cur)
		if !cur.exists {
			continue
		}
		if err := d.remove(key, cur); err != nil {
			return 0, err
		}
	}
	t.set.adopt(d.writes)
	return len(d.writes), nil
}

// MarkExpired makes the transaction's further deletions record that the keys expired.
func (t *Transaction) MarkExpired() {
	t.tombstone = appendVersion(nil, Version{Tombstone: true, Expired: true})
}

// Hold counts data that is stored outside the key space, such as locks, toward the namespace's usage and quota. The arguments are
// the change in the number of rows and in their size, and are negative for removed data. Each row counts as one key.
func (t *Transaction) Hold(rows, bytes int) {
	t.change.add(counters{keys: int64(rows), bytes: int64(bytes)})
}

// prefetchAhead writes cover the time that memory takes to respond.
const prefetchAhead = 8

// Commit stores the transaction's writes, unless they would exceed the namespace's quota. Any other error is a storage failure.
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
	large, err := t.reserve()
	if err != nil {
		return err
	}
	for sub, write := range t.set.writes {
		if next := sub + prefetchAhead; large && next < len(t.set.writes) {
			t.w.Prefetch(t.set.writes[next].key)
		}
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
	t.set.release()
	return nil
}

// reserve announces a large transaction to the writer. It reports whether the transaction is large.
func (t *Transaction) reserve() (large bool, err error) {
	const writesMin, bytesMin = 256, 4 << 20
	keyBytes, storedBytes := 0, 0
	for i := range t.set.writes {
		keyBytes, storedBytes = keyBytes+len(t.set.writes[i].key), storedBytes+len(t.set.writes[i].stored)
	}
	if len(t.set.writes) < writesMin && storedBytes < bytesMin {
		return false, nil
	}
	return true, t.w.Reserve(len(t.set.writes), keyBytes, storedBytes)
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
