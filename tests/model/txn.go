package model

import (
	"bytes"
	"cmp"
	"fmt"
	"math/big"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// decide evaluates all conditions on a transaction's path, before any operation runs.
func (d *draft) decide(req *flotillav1.TxnRequest) (err error) {
	response := &flotillav1.TxnResponse{Succeeded: true}
	var limits []*flotillav1.RateLimit
	for _, c := range req.GetCompare() {
		if c.GetRateLimit() != nil {
			limits = append(limits, c.GetRateLimit())
		} else if response.GetSucceeded() {
			if response.Succeeded, err = holds(d.before, c); err != nil {
				return err
			}
		}
	}
	d.checkRateLimits(limits, response)
	d.decided = append(d.decided, response)
	for _, op := range branch(req, response) {
		if op.GetTxn() != nil && err == nil {
			err = d.decide(op.GetTxn())
		}
	}
	return err
}

func branch(req *flotillav1.TxnRequest, response *flotillav1.TxnResponse) []*flotillav1.TxnOperation {
	if response.GetSucceeded() {
		return req.GetSuccess()
	}
	return req.GetFailure()
}

func (d *draft) txn(req *flotillav1.TxnRequest) (*flotillav1.TxnResponse, error) {
	if err := d.fence(req.GetFence()); err != nil {
		return nil, err
	}
	response := d.decided[0]
	d.decided = d.decided[1:]
	for _, op := range branch(req, response) {
		answer, err := d.operation(op)
		if err != nil {
			return nil, err
		}
		response.Responses = append(response.Responses, answer)
	}
	response.Revision = d.revision()
	return response, nil
}

func (d *draft) operation(op *flotillav1.TxnOperation) (*flotillav1.TxnOperationResponse, error) {
	switch op := op.GetOperation().(type) {
	case *flotillav1.TxnOperation_Get:
		r, err := d.get(op.Get)
		return &flotillav1.TxnOperationResponse{Response: &flotillav1.TxnOperationResponse_Get{Get: r}}, err
	case *flotillav1.TxnOperation_Range:
		r, err := d.rangeKeys(op.Range)
		return &flotillav1.TxnOperationResponse{Response: &flotillav1.TxnOperationResponse_Range{Range: r}}, err
	case *flotillav1.TxnOperation_Put:
		r, err := d.put(op.Put)
		return &flotillav1.TxnOperationResponse{Response: &flotillav1.TxnOperationResponse_Put{Put: r}}, err
	case *flotillav1.TxnOperation_Add:
		r, err := d.add(op.Add)
		return &flotillav1.TxnOperationResponse{Response: &flotillav1.TxnOperationResponse_Add{Add: r}}, err
	case *flotillav1.TxnOperation_Delete:
		r, err := d.delete(op.Delete)
		return &flotillav1.TxnOperationResponse{Response: &flotillav1.TxnOperationResponse_Delete{Delete: r}}, err
	case *flotillav1.TxnOperation_Txn:
		r, err := d.txn(op.Txn)
		return &flotillav1.TxnOperationResponse{Response: &flotillav1.TxnOperationResponse_Txn{Txn: r}}, err
	}
	return nil, fmt.Errorf("operation %T is not modelled", op)
}

// holds evaluates a comparison. On a range, it must be true for every key. An empty range is treated as a missing key.
func holds(keys snapshot, c *flotillav1.Compare) (bool, error) {
	compared := keys.inOrder(func(key string) bool {
		if _, one := c.GetSubject().(*flotillav1.Compare_Key); one {
			return key == string(c.GetKey())
		}
		return inRange(c.GetRange(), key)
	})
	for _, kv := range compared {
		if _, numeric := c.GetTarget().(*flotillav1.Compare_Number); numeric && numberOf(kv) == nil {
			return false, &RefusalError{Kind: NotANumber}
		}
		if !matches(c, kv) {
			return false, nil
		}
	}
	return len(compared) > 0 || matches(c, nil), nil
}

// numberOf returns a key's value as a counter, 0 for a missing key, or nil if it is not a counter.
func numberOf(kv *flotillav1.KeyValue) *big.Int {
	if kv == nil {
		return new(big.Int)
	}
	if number, ok := new(big.Int).SetString(string(kv.GetValue()), 10); ok && number.IsInt64() {
		return number
	}
	return nil
}

// matches compares one key, which is nil when it does not exist.
func matches(c *flotillav1.Compare, kv *flotillav1.KeyValue) bool {
	order := 0
	switch c.GetTarget().(type) {
	case *flotillav1.Compare_Value:
		if kv == nil {
			return false
		}
		order = bytes.Compare(kv.GetValue(), c.GetValue())
	case *flotillav1.Compare_Number:
		order = numberOf(kv).Cmp(big.NewInt(c.GetNumber()))
	case *flotillav1.Compare_Version:
		order = cmp.Compare(kv.GetVersion(), c.GetVersion())
	case *flotillav1.Compare_CreateRevision:
		order = cmp.Compare(kv.GetCreateRevision(), c.GetCreateRevision())
	case *flotillav1.Compare_ModRevision:
		order = cmp.Compare(kv.GetModRevision(), c.GetModRevision())
	case *flotillav1.Compare_Lease:
		order = cmp.Compare(kv.GetLease(), c.GetLease())
	}
	switch c.GetRelation() {
	case flotillav1.Compare_RELATION_NOT_EQUAL:
		return order != 0
	case flotillav1.Compare_RELATION_LESS:
		return order < 0
	case flotillav1.Compare_RELATION_GREATER:
		return order > 0
	default:
		return order == 0
	}
}

// writesTwice reports whether some path through a transaction puts a key twice, or puts a key and deletes it.
func writesTwice(req *flotillav1.TxnRequest) bool {
	for _, path := range paths(req) {
		for i, a := range path {
			for _, b := range path[i+1:] {
				if meet(a, b) || meet(b, a) {
					return true
				}
			}
		}
	}
	return false
}

// meet reports whether operation a puts a key that operation b puts or deletes.
func meet(a, b *flotillav1.TxnOperation) bool {
	key := written(a)
	if key == nil || written(b) != nil {
		return key != nil && bytes.Equal(key, written(b))
	}
	return b.GetDelete() != nil && deletes(b.GetDelete(), string(key))
}

// written is the key that an operation puts or adds to; nil if it does neither.
func written(op *flotillav1.TxnOperation) []byte {
	if op.GetAdd() != nil {
		return op.GetAdd().GetKey()
	}
	return op.GetPut().GetKey()
}

// paths lists the non-transaction operations that would run, for every combination of comparison results.
func paths(req *flotillav1.TxnRequest) [][]*flotillav1.TxnOperation {
	return append(pathsOf(req.GetSuccess()), pathsOf(req.GetFailure())...)
}

func pathsOf(operations []*flotillav1.TxnOperation) [][]*flotillav1.TxnOperation {
	all := [][]*flotillav1.TxnOperation{nil}
	for _, op := range operations {
		continuations := [][]*flotillav1.TxnOperation{{op}}
		if op.GetTxn() != nil {
			continuations = paths(op.GetTxn())
		}
		var longer [][]*flotillav1.TxnOperation
		for _, path := range all {
			for _, continuation := range continuations {
				longer = append(longer, append(append([]*flotillav1.TxnOperation(nil), path...), continuation...))
			}
		}
		all = longer
	}
	return all
}
