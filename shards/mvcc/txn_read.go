package mvcc

import (
	"errors"
	"math"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// ReadTxn runs a read-only transaction that has no rate limit, fence or request ID. It returns the same results and errors as Txn. The
// function interrupted works like ReadLimits.Interrupted. The keys between two of its calls are counted across all of the
// transaction's ranges.
func ReadTxn(r Reader, st *State, interrupted func() error, req *flotillav1.TxnRequest) (*flotillav1.TxnResponse, error) {
	t := begin(readOnly{r}, st)
	t.interrupt = newInterruptCheck(interrupted)
	return committed(t, req, (*Transaction).Run)
}

// readOnly adapts a Reader to a Writer that is never written.
type readOnly struct{ Reader }

var errReadOnly = errors.New("a read-only transaction attempted a write")

// Head implements Writer.
func (r readOnly) Head(key []byte) (Head, error) {
	rev, stored, ok, err := r.Version(key, math.MaxUint64)
	if err != nil || !ok {
		return Head{}, err
	}
	return HeadOf(rev, stored)
}

func (readOnly) PutVersion([]byte, Revision, []byte) error { return errReadOnly }
func (readOnly) DeleteVersion([]byte, Revision, int) error { return errReadOnly }
func (readOnly) PutEvent(Revision, uint32, []byte) error   { return errReadOnly }
func (readOnly) DeleteEvent(Revision, uint32) error        { return errReadOnly }
func (readOnly) SetDeletions([]byte) error                 { return errReadOnly }
func (readOnly) Reserve(_, _, _ int) error                 { return errReadOnly }
func (readOnly) Cached([]byte) (Revision, []byte, bool)    { return 0, nil, false }
func (readOnly) Prefetch([]byte)                           {}
func (readOnly) NoteGarbage(int)                           {}
