package mvcc

import flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"

// Get reads one key. It rejects a request with *InvalidError, *TooLargeError, *CompactedError or *FutureRevisionError.
func Get(r Reader, st *State, req *flotillav1.GetRequest) (*flotillav1.GetResponse, error) {
	if err := CheckGet(req, HardLimits); err != nil {
		return nil, err
	}
	return view{r: r, base: r, st: st, revision: st.Revision}.get(req)
}

// HadLease reports whether a key that does not exist had a lease when it was deleted. It returns false if that is compacted.
func HadLease(r Reader, st *State, key []byte) (bool, error) {
	deleted, _, ok, err := r.Version(key, st.Revision)
	if err != nil || !ok || deleted <= st.CompactRevision {
		return false, err
	}
	last, err := lookup(r, key, deleted-1)
	return last.Lease != 0, err
}

// getAnswer combines the messages of a response, so that they need only one allocation.
type getAnswer struct {
	response flotillav1.GetResponse
	kv       flotillav1.KeyValue
}

func (v view) get(req *flotillav1.GetRequest) (*flotillav1.GetResponse, error) {
	at, err := v.st.readable(req.GetRevision(), v.revision)
	if err != nil {
		return nil, err
	}
	cur, err := lookup(v.r, req.GetKey(), at)
	if err != nil {
		return nil, err
	}
	v.meter.read(req.GetKey(), cur.Value)
	if err := v.meter.check(); err != nil {
		return nil, err
	}
	if !cur.exists {
		return &flotillav1.GetResponse{Revision: uint64(v.revision)}, nil
	}
	if err := v.budget.answer(answerBytes(req.GetKey(), cur.Value)); err != nil {
		return nil, err
	}
	answer := new(getAnswer)
	answer.response.Revision = uint64(v.revision)
	answer.response.Kv = &answer.kv
	copyInto(&answer.kv, req.GetKey(), cur)
	return &answer.response, nil
}

// copyInto sets kv to a copy of a version. The key and the value share one allocation.
func copyInto(kv *flotillav1.KeyValue, key []byte, cur current) {
	backing := make([]byte, len(key)+len(cur.Value))
	copy(backing, key)
	copy(backing[len(key):], cur.Value)
	cur.fill(kv, backing[:len(key):len(key)], backing[len(key):], cur.mod)
}

// copyVersion copies a version into an API message.
func copyVersion(key []byte, cur current) *flotillav1.KeyValue {
	kv := new(flotillav1.KeyValue)
	copyInto(kv, key, cur)
	return kv
}
