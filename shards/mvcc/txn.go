package mvcc

import (
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Txn runs a transaction. Its operations run in order, including those of nested transactions, and all writes get the same
// revision. As in etcd, all comparisons, including nested ones, are evaluated before anything is written. A read sees the
// transaction's earlier writes, unless it specifies a revision. The revision does not advance if nothing is written.
//
// If any operation on the chosen path is rejected, the whole transaction is rejected. In addition to the errors of its
// operations, Txn can return *DuplicateKeyError, *TooLargeError if it exceeds the limits of a transaction, and
// *tenancy.QuotaError if its combined writes exceed the quota.
func Txn(w Writer, st *State, h Hooks, req *flotillav1.TxnRequest) (*flotillav1.TxnResponse, error) {
	return committed(Begin(w, st, h), req, (*Transaction).Run)
}

// Run runs a request like Txn, but as part of this transaction. If anything has been written, the response has the revision at
// which the transaction will commit.
func (t *Transaction) Run(req *flotillav1.TxnRequest) (*flotillav1.TxnResponse, error) {
	if err := CheckTxn(req, HardLimits); err != nil {
		return nil, err
	}
	if err := t.decide(req); err != nil {
		return nil, err
	}
	return t.run(req)
}

// branch returns the operations to run for a result of the comparisons.
func branch(req *flotillav1.TxnRequest, succeeded bool) []*flotillav1.TxnOperation {
	if succeeded {
		return req.GetSuccess()
	}
	return req.GetFailure()
}

// decision is the result of one list of conditions.
type decision struct {
	succeeded  bool
	rateLimits []*flotillav1.RateLimitResult
}

// decide evaluates the comparisons of a transaction and of the nested transactions on the chosen path. A nested rate limit
// sees the tokens that earlier lists have taken.
func (t *Transaction) decide(req *flotillav1.TxnRequest) error {
	keysHold, err := t.holdAll(req.GetCompare())
	if err != nil {
		return err
	}
	d, err := t.checkRateLimits(req.GetCompare(), keysHold)
	if err != nil {
		return err
	}
	t.decisions = append(t.decisions, d)
	for _, op := range branch(req, d.succeeded) {
		if op.GetTxn() == nil {
			continue
		}
		if err := t.decide(op.GetTxn()); err != nil {
			return err
		}
	}
	return nil
}

func (t *Transaction) run(req *flotillav1.TxnRequest) (*flotillav1.TxnResponse, error) {
	if err := checkFence(t.hooks, req.GetFence()); err != nil {
		return nil, err
	}
	d := t.decisions[0]
	t.decisions = t.decisions[1:]
	operations := branch(req, d.succeeded)
	response := &flotillav1.TxnResponse{
		Succeeded:  d.succeeded,
		RateLimits: d.rateLimits,
		Responses:  make([]*flotillav1.TxnOperationResponse, len(operations)),
	}
	for i, op := range operations {
		if i+1 < len(operations) && operations[i+1].GetPut() != nil {
			t.w.Prefetch(operations[i+1].GetPut().GetKey())
		}
		var err error
		if response.Responses[i], err = t.operation(op); err != nil {
			return nil, err
		}
	}
	response.Revision = uint64(t.view().revision)
	return response, nil
}

func (t *Transaction) operation(op *flotillav1.TxnOperation) (*flotillav1.TxnOperationResponse, error) {
	var (
		response flotillav1.TxnOperationResponse
		err      error
	)
	switch o := op.GetOperation().(type) {
	case *flotillav1.TxnOperation_Get:
		r := new(flotillav1.TxnOperationResponse_Get)
		r.Get, err = t.view().get(o.Get)
		response.Response = r
	case *flotillav1.TxnOperation_Range:
		r := new(flotillav1.TxnOperationResponse_Range)
		r.Range, err = t.view().rangeKeys(o.Range, ReadLimits{})
		response.Response = r
	case *flotillav1.TxnOperation_Put:
		r := new(flotillav1.TxnOperationResponse_Put)
		r.Put, err = t.put(o.Put)
		response.Response = r
	case *flotillav1.TxnOperation_Delete:
		r := new(flotillav1.TxnOperationResponse_Delete)
		r.Delete, err = t.delete(o.Delete)
		response.Response = r
	case *flotillav1.TxnOperation_Add:
		r := new(flotillav1.TxnOperationResponse_Add)
		r.Add, err = t.Add(o.Add)
		response.Response = r
	case *flotillav1.TxnOperation_Txn:
		r := new(flotillav1.TxnOperationResponse_Txn)
		r.Txn, err = t.run(o.Txn)
		response.Response = r
	default:
		return t.call(op)
	}
	return &response, err
}
