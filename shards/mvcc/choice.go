package mvcc

import (
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Chosen returns the message that is set in the first oneof of m, or nil if none is set.
func Chosen(m proto.Message) proto.Message {
	if answer, ok := m.(*flotillav1.TxnOperationResponse); ok { // avoid reflection, because a transaction can have hundreds of puts
		if put, ok := answer.GetResponse().(*flotillav1.TxnOperationResponse_Put); ok {
			return put.Put
		}
	}
	from := m.ProtoReflect()
	field := from.WhichOneof(from.Descriptor().Oneofs().Get(0))
	if field == nil || field.Message() == nil {
		return nil
	}
	return from.Get(field).Message().Interface()
}

// Choose stores a value in the first oneof of a message, in the field that has the value's type. It returns false if the oneof
// has no such field.
func Choose(into, value proto.Message) bool {
	to, chosen := into.ProtoReflect(), value.ProtoReflect()
	members := to.Descriptor().Oneofs().Get(0).Fields()
	for i := range members.Len() {
		if members.Get(i).Message() == chosen.Descriptor() {
			to.Set(members.Get(i), protoreflect.ValueOfMessage(chosen))
			return true
		}
	}
	return false
}

// RequestOf returns an operation's request, or nil if it is unset or unknown to this version.
func RequestOf(op *flotillav1.TxnOperation) proto.Message {
	switch o := op.GetOperation().(type) { // avoid reflection for the frequent operations
	case nil:
		return nil
	case *flotillav1.TxnOperation_Get:
		return o.Get
	case *flotillav1.TxnOperation_Put:
		return o.Put
	default:
		return Chosen(op)
	}
}

// VisitInside calls visit for each request inside a transaction, in order, until visit returns false. A nested transaction
// precedes its own operations. A rate limit among the conditions is visited as a CheckRateLimitRequest, because it requires the
// same validation and permission, and is also a write.
func VisitInside(txn *flotillav1.TxnRequest, visit func(proto.Message) bool) bool {
	for _, c := range txn.GetCompare() {
		if limit := c.GetRateLimit(); limit != nil && !visit(&flotillav1.CheckRateLimitRequest{Limit: limit}) {
			return false
		}
	}
	for _, list := range [...][]*flotillav1.TxnOperation{txn.GetSuccess(), txn.GetFailure()} {
		for _, op := range list {
			req := RequestOf(op)
			if !visit(req) {
				return false
			}
			if nested, ok := req.(*flotillav1.TxnRequest); ok && !VisitInside(nested, visit) {
				return false
			}
		}
	}
	return true
}

// call runs an operation that this package does not implement through Hooks.Call, and wraps its response.
func (t *Transaction) call(op *flotillav1.TxnOperation) (*flotillav1.TxnOperationResponse, error) {
	req := RequestOf(op)
	// CheckTxn has accepted the operation, so this is an internal error and not a rejection of the request.
	if t.hooks == nil || req == nil {
		return nil, fmt.Errorf("operation %T is not known to this build", op.GetOperation())
	}
	answer, err := t.hooks.Call(req)
	if err != nil {
		return nil, err
	}
	response := &flotillav1.TxnOperationResponse{}
	if !Choose(response, answer) {
		return nil, fmt.Errorf("a transaction cannot return a %T", answer)
	}
	return response, nil
}
