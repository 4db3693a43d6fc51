package mvcc

import (
	"fmt"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// CheckTxn validates a transaction and all its operations. It also checks that no path through it writes a key twice (see
// footprint). The size limits in lim apply only to writes, so that keys written under higher limits can still be read, compared
// and deleted.
func CheckTxn(req *flotillav1.TxnRequest, lim Limits) error {
	if err := checkRequestID(req.GetRequestId()); err != nil {
		return err
	}
	c := txnChecker{lim: lim}
	if err := c.txn(req, lim.TxnOperationsMax); err != nil {
		return err
	}
	if err := checkWrites(req.GetSuccess()); err != nil {
		return err
	}
	return checkWrites(req.GetFailure())
}

// txnChecker validates a transaction and its nested transactions.
type txnChecker struct {
	lim Limits
	// total is the number of operations seen so far.
	total int
}

// txn validates a transaction, given the maximum length of each of its lists of comparisons and operations. A nested
// transaction gets that maximum minus the length of its parent's longest list. The maximum shrinks by at least one per level,
// so it also limits the nesting depth.
func (c *txnChecker) txn(req *flotillav1.TxnRequest, left int) error {
	longest := max(len(req.GetCompare()), len(req.GetSuccess()), len(req.GetFailure()))
	if longest > left {
		most := c.lim.TxnOperationsMax
		return &TooLargeError{Limit: "txn_operations_max", Value: uint64(most - left + longest), Max: uint64(most)}
	}
	c.total += len(req.GetSuccess()) + len(req.GetFailure())
	if err := checkSize("txn_operations_total_max", c.total, TxnOperationsTotalMax); err != nil {
		return err
	}
	for i, compare := range req.GetCompare() {
		if err := c.compare(compare); err != nil {
			return InField(fmt.Sprintf("compare[%d]", i), err)
		}
	}
	if err := checkBucketsDiffer(req.GetCompare()); err != nil {
		return err
	}
	if err := c.operations("success", req.GetSuccess(), left-longest); err != nil {
		return err
	}
	return c.operations("failure", req.GetFailure(), left-longest)
}

func (c *txnChecker) compare(compare *flotillav1.Compare) error {
	switch subject := compare.GetSubject().(type) {
	case *flotillav1.Compare_Key:
		if err := checkKey(subject.Key, HardLimits); err != nil {
			return err
		}
	case *flotillav1.Compare_Range:
		if err := checkKeyRange(subject.Range, HardLimits); err != nil {
			return InField("range", err)
		}
	case *flotillav1.Compare_RateLimit: // the RateLimiter validates the limit itself
		if compare.GetTarget() != nil || compare.GetRelation() != flotillav1.Compare_RELATION_UNSPECIFIED {
			return &InvalidError{Field: "rate_limit", Message: "cannot be combined with a relation or a target"}
		}
		c.total++ // it writes, like an operation
		return checkSize("txn_operations_total_max", c.total, TxnOperationsTotalMax)
	default:
		return &InvalidError{Field: "subject", Message: "one of key, range and rate_limit must be set"}
	}
	switch target := compare.GetTarget().(type) {
	case nil:
		return &InvalidError{Field: "target", Message: "one of value, number, version, create_revision, mod_revision and lease must be set"}
	case *flotillav1.Compare_Value:
		if err := checkSize("value_bytes_max", len(target.Value), HardLimits.ValueBytesMax); err != nil {
			return err
		}
	}
	return checkEnum("relation", flotillav1.Compare_Relation_name, int32(compare.GetRelation()))
}

// operations validates one branch of a transaction. It takes the branch's field name, for error messages, and the maximum list
// length for transactions that are nested in the branch.
func (c *txnChecker) operations(list string, operations []*flotillav1.TxnOperation, left int) error {
	for i, op := range operations {
		if err := c.operation(op, left); err != nil {
			return InField(fmt.Sprintf("%s[%d]", list, i), err)
		}
	}
	return nil
}

func (c *txnChecker) operation(op *flotillav1.TxnOperation, left int) error {
	switch op := op.GetOperation().(type) {
	case *flotillav1.TxnOperation_Get:
		return InField("get", c.inside(op.Get, CheckGet(op.Get, HardLimits)))
	case *flotillav1.TxnOperation_Range:
		return InField("range", c.inside(op.Range, CheckRange(op.Range, HardLimits)))
	case *flotillav1.TxnOperation_Put:
		return InField("put", c.inside(op.Put, CheckPut(op.Put, c.lim)))
	case *flotillav1.TxnOperation_Delete:
		return InField("delete", c.inside(op.Delete, CheckDelete(op.Delete, HardLimits)))
	case *flotillav1.TxnOperation_Add:
		return InField("add", c.inside(op.Add, CheckAdd(op.Add, c.lim)))
	case *flotillav1.TxnOperation_Txn:
		return InField("txn", c.inside(op.Txn, c.txn(op.Txn, left)))
	}
	// The operation belongs to a procedure, such as a queue. The procedure validates its other fields.
	if req, ok := RequestOf(op).(interface{ GetNamespace() string }); ok {
		return InField("operation", c.inside(req, nil))
	}
	return &InvalidError{Field: "operation", Message: "one must be set"}
}

// inside finishes the validation of an operation inside a transaction. If the operation's own check has failed, inside returns
// that error. Otherwise it rejects the fields that only the outermost request may set.
func (c *txnChecker) inside(req interface{ GetNamespace() string }, err error) error {
	if err != nil {
		return err
	}
	if req.GetNamespace() != "" {
		return &InvalidError{Field: "namespace", Message: "must be empty inside a transaction"}
	}
	if m, ok := req.(interface{ GetRequestId() string }); ok && m.GetRequestId() != "" {
		return &InvalidError{Field: "request_id", Message: "must be empty inside a transaction"}
	}
	return nil
}
