package flotilla

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Txn is an atomic transaction with a single revision. It runs Then if all conditions in If are true, and Else
// otherwise.
type Txn struct {
	If   []Condition
	Then []Op
	Else []Op
	// Fence, if set, rejects the request unless the lock is still held.
	Fence *Fence
	// RequestID is an idempotency key. See PutOptions.RequestID.
	RequestID string
}

// Condition is a condition of a transaction. Create one with a function such as IfValue.
type Condition struct{ compare *flotillav1.Compare }

// Relation is a comparison operator.
type Relation = flotillav1.Compare_Relation

// The comparison operators.
const (
	Equal    Relation = flotillav1.Compare_RELATION_EQUAL
	NotEqual Relation = flotillav1.Compare_RELATION_NOT_EQUAL
	Less     Relation = flotillav1.Compare_RELATION_LESS
	Greater  Relation = flotillav1.Compare_RELATION_GREATER
)

func condition(key string, relation Relation) *flotillav1.Compare {
	return &flotillav1.Compare{Subject: &flotillav1.Compare_Key{Key: []byte(key)}, Relation: relation}
}

// IfExists is true if the key exists.
func IfExists(key string) Condition { return IfCreateRevision(key, Greater, 0) }

// IfAbsent is true if the key does not exist.
func IfAbsent(key string) Condition { return IfCreateRevision(key, Equal, 0) }

// IfValue compares a key's value in byte order. It is false for a missing key.
func IfValue(key string, relation Relation, value []byte) Condition {
	c := condition(key, relation)
	c.Target = &flotillav1.Compare_Value{Value: value}
	return Condition{c}
}

// IfNumber compares a counter's value as a number, which is 0 for a missing key. The transaction fails with
// ErrNotANumber if the value is not an integer.
func IfNumber(key string, relation Relation, number int64) Condition {
	c := condition(key, relation)
	c.Target = &flotillav1.Compare_Number{Number: number}
	return Condition{c}
}

// IfVersion compares a key's Version, which is 0 for a missing key.
func IfVersion(key string, relation Relation, version uint64) Condition {
	c := condition(key, relation)
	c.Target = &flotillav1.Compare_Version{Version: version}
	return Condition{c}
}

// IfModRevision compares a key's ModRevision, which is 0 for a missing key.
func IfModRevision(key string, relation Relation, revision uint64) Condition {
	c := condition(key, relation)
	c.Target = &flotillav1.Compare_ModRevision{ModRevision: revision}
	return Condition{c}
}

// IfCreateRevision compares a key's CreateRevision, which is 0 for a missing key.
func IfCreateRevision(key string, relation Relation, revision uint64) Condition {
	c := condition(key, relation)
	c.Target = &flotillav1.Compare_CreateRevision{CreateRevision: revision}
	return Condition{c}
}

// IfLease compares a key's lease; 0 for none.
func IfLease(key string, relation Relation, lease int64) Condition {
	c := condition(key, relation)
	c.Target = &flotillav1.Compare_Lease{Lease: lease}
	return Condition{c}
}

// Over applies the condition to every key in a range instead of a single key.
func (c Condition) Over(keys KeyRange) Condition {
	return Condition{&flotillav1.Compare{
		Subject: &flotillav1.Compare_Range{Range: keys.proto()}, Relation: c.compare.GetRelation(), Target: c.compare.GetTarget(),
	}}
}

// Op is an operation in a transaction. Create one with a function such as OpPut.
type Op struct {
	operation *flotillav1.TxnOperation
	bytes     int
	// done, if set, is called after the operation has run.
	done func(context.Context)
	txn  *Txn // set for a nested transaction
	// lock is the locally held claim that the operation releases, if any.
	lock *claim
	// namespace, if set, is the namespace that the operation must run in.
	namespace string
	// wrong is set if the operation is invalid.
	wrong error
}

// OpGet reads a key.
func OpGet(key string) Op {
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Get{Get: &flotillav1.GetRequest{Key: []byte(key)}}}, bytes: len(key)}
}

// OpRange reads a range without pagination.
func OpRange(keys KeyRange, opts *RangeOptions) Op {
	opts = orZero(opts)
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Range{Range: opts.request(keys)}}, bytes: keys.size()}
}

// OpPut writes a key. It ignores opts.RequestID.
func OpPut(key string, value []byte, opts *PutOptions) Op {
	opts = orZero(opts)
	req := putRequest(key, value, opts)
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Put{Put: req}}, bytes: len(key) + len(value), wrong: opts.checkTTL()}
}

// OpDelete deletes a key. It ignores opts.RequestID.
func OpDelete(key string, opts *DeleteOptions) Op {
	opts = orZero(opts)
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Delete{Delete: deleteKey(key, opts)}}, bytes: len(key)}
}

// OpDeleteRange deletes a range of keys. It ignores opts.RequestID.
func OpDeleteRange(keys KeyRange, opts *DeleteOptions) Op {
	opts = orZero(opts)
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Delete{Delete: deleteRange(keys, opts)}}, bytes: keys.size()}
}

// OpSend sends a message to a queue. It ignores opts.Fence and opts.RequestID, so set those on the Txn.
func OpSend(queue string, body []byte, opts *SendOptions) Op {
	req := &flotillav1.SendMessagesRequest{Queue: queue, Messages: []*flotillav1.NewMessage{opts.message(body)}}
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_SendMessages{SendMessages: req}}, bytes: len(queue) + messageBytes(req.GetMessages()[0])}
}

// OpAck acknowledges a message. The transaction fails with ErrReceiptStale if the receipt is no longer valid.
// It includes the result of an earlier Message.SetResult. For a message from Jobs.Do, it is a no-op.
func OpAck(m *Message) Op {
	if m.settled == nil {
		return Op{wrong: invalid("ack", "the message was not received from a queue: use OpAckReceipts or Queue.Received for a receipt")}
	}
	if m.queue == nil {
		return OpTxn(Txn{}) // a no-op that keeps the results aligned
	}
	op := OpAckReceipts(m.queue.name, m.Receipt)
	if result := m.result(); len(result) > 0 {
		op.operation.GetAckMessages().Results = [][]byte{result}
		op.bytes += len(result)
	}
	op.namespace = m.queue.namespace
	op.done = func(context.Context) { m.settle(nil) }
	return op
}

// OpReleaseLock releases a lock. The transaction fails with ErrFencingTokenStale if the lock is no longer held.
func OpReleaseLock(lock *Lock) Op {
	op := OpReleaseFence(Fence{Lock: lock.Name(), Token: lock.Token()})
	op.done, op.namespace, op.lock = lock.claim.released, lock.claim.leases.namespace, lock.claim
	return op
}

// OpResign is like OpReleaseLock for a leadership.
func OpResign(leadership *Leadership) Op { return OpReleaseLock(&Lock{claim: leadership.claim}) }

// OpReleaseFence is like OpReleaseLock for a lock or leadership that another process holds.
func OpReleaseFence(held Fence) Op {
	req := &flotillav1.ReleaseLockRequest{Name: held.Lock, Token: held.Token}
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_ReleaseLock{ReleaseLock: req}}, bytes: len(held.Lock)}
}

// OpAckReceipts is like OpAck for messages that another process received.
func OpAckReceipts(queue string, receipts ...string) Op {
	req := &flotillav1.AckMessagesRequest{Queue: queue, Receipts: receipts}
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_AckMessages{AckMessages: req}}, bytes: len(queue) + operationOverheadBytes*len(receipts)}
}

// OpPutSchedule creates or updates a schedule.
func OpPutSchedule(s Schedule) Op {
	req := &flotillav1.PutScheduleRequest{Schedule: s.proto()}
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_PutSchedule{PutSchedule: req}}, bytes: len(s.Body) + 16*operationOverheadBytes}
}

// OpDeleteSchedule removes a schedule.
func OpDeleteSchedule(name string) Op {
	req := &flotillav1.DeleteScheduleRequest{Name: name}
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_DeleteSchedule{DeleteSchedule: req}}, bytes: len(name)}
}

// OpPublish publishes a configuration document. It ignores opts.Fence and opts.RequestID, so set those on the
// Txn. Observers see documents from one transaction change together.
func OpPublish(name string, body []byte, opts *PublishOptions) Op {
	req := publishRequest(name, body, opts)
	req.Fence, req.RequestId = nil, ""
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_PublishConfig{PublishConfig: req}}, bytes: len(body) + len(req.GetSchema())}
}

// OpRegister registers an instance on a lease.
func OpRegister(instance Instance, lease int64) Op {
	req := &flotillav1.RegisterInstanceRequest{Instance: instance.proto(), Lease: lease}
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_RegisterInstance{RegisterInstance: req}}, bytes: 16 * operationOverheadBytes}
}

// OpDeregister removes an instance.
func OpDeregister(service, id string) Op {
	req := &flotillav1.DeregisterInstanceRequest{Service: service, Id: id}
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_DeregisterInstance{DeregisterInstance: req}}, bytes: len(service) + len(id)}
}

// OpReleasePartition releases a partition, for example with its final write. Its handler must then stop. The
// transaction fails with ErrFencingTokenStale if the worker is no longer in the group.
func OpReleasePartition(p *Partition) Op {
	req := &flotillav1.ReleasePartitionsRequest{Name: p.group, Token: p.worker, PartitionTokens: []uint64{p.Token}}
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_ReleasePartitions{ReleasePartitions: req}}, bytes: len(p.group)}
}

// OpTxn runs a nested transaction.
func OpTxn(txn Txn) Op {
	req, bytes := txn.request()
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Txn{Txn: req}}, bytes: bytes, txn: &txn}
}

func (t Txn) request() (*flotillav1.TxnRequest, int) {
	req := &flotillav1.TxnRequest{Fence: t.Fence.proto()}
	bytes := 0
	for _, c := range t.If {
		req.Compare = append(req.Compare, c.compare)
		bytes += operationOverheadBytes + len(c.compare.GetKey()) + len(c.compare.GetValue()) + len(c.compare.GetRateLimit().GetName())
	}
	for _, op := range t.Then {
		req.Success = append(req.Success, op.operation)
		bytes += operationOverheadBytes + op.bytes
	}
	for _, op := range t.Else {
		req.Failure = append(req.Failure, op.operation)
		bytes += operationOverheadBytes + op.bytes
	}
	return req, bytes
}

// TxnResult is the result of a transaction.
type TxnResult struct {
	// Revision is the namespace's revision after the operation.
	Revision uint64
	// Succeeded is true if all conditions were met.
	Succeeded bool
	// Results has one entry per operation that ran, in order.
	Results []OpResult
	// RateLimits has one entry per IfRateLimit condition, in order, whether or not the conditions were met.
	RateLimits []*RateLimitResult
}

// OpResult is the result of one operation. Only the fields for its type are set.
type OpResult struct {
	// KV is the result of OpGet, or nil if the key does not exist.
	KV *KeyValue
	// KVs is the result of OpRange.
	KVs []*KeyValue
	// More is true if the result of OpRange was truncated.
	More bool
	// Put is the result of OpPut.
	Put *PutResult
	// Add is the result of OpAdd.
	Add *AddResult
	// Delete is the result of OpDelete or OpDeleteRange.
	Delete *DeleteResult
	// Txn is the result of OpTxn.
	Txn *TxnResult
	// Sent is the result of OpSend.
	Sent *SendResult
	// Published is the version that OpPublish created.
	Published uint64
	// Warnings are the server's warnings about that version; see Configs.PublishWithWarnings.
	Warnings []string
}

// Txn runs a transaction.
func (k *KV) Txn(ctx context.Context, txn Txn) (*TxnResult, error) {
	if err := txn.check(k.namespace); err != nil {
		return nil, err
	}
	req, bytes := txn.request()
	k.client.traceSent(ctx, req)
	req.Namespace, req.RequestId = k.namespace, txn.RequestID
	if writes(req) {
		req.RequestId = k.client.ids.or(txn.RequestID)
	}
	if err := k.client.checkServerFor(ctx, req); err != nil {
		return nil, err
	}
	defer txn.leaving()()
	result, err := k.do(ctx, &flotillav1.Operation{Operation: &flotillav1.Operation_Txn{Txn: req}}, bytes)
	if err != nil {
		return nil, err
	}
	txn.complete(ctx, result.GetTxn())
	return txnResult(result.GetTxn()), nil
}

// check rejects invalid operations, and messages or locks from another namespace.
func (t Txn) check(namespace string) error {
	for _, op := range slices.Concat(t.Then, t.Else) {
		if op.wrong != nil {
			return op.wrong
		}
		if op.namespace != "" && op.namespace != cmp.Or(namespace, "default") {
			return invalid("txn", fmt.Sprintf("runs in namespace %q, but uses a message or lock from namespace %q", cmp.Or(namespace, "default"), op.namespace))
		}
		if op.txn != nil {
			if err := op.txn.check(namespace); err != nil {
				return err
			}
		}
	}
	return nil
}

// traceSent injects the trace context into copies of a transaction's messages, because an Op can be reused.
func (c *Client) traceSent(ctx context.Context, req *flotillav1.TxnRequest) {
	if c.cfg.Tracing == nil {
		return
	}
	for _, branch := range [][]*flotillav1.TxnOperation{req.GetSuccess(), req.GetFailure()} {
		for i, op := range branch {
			if inner := op.GetTxn(); inner != nil {
				c.traceSent(ctx, inner)
			}
			if op.GetSendMessages() == nil {
				continue
			}
			traced := &flotillav1.SendMessagesRequest{Queue: op.GetSendMessages().GetQueue()}
			for _, m := range op.GetSendMessages().GetMessages() {
				own := new(flotillav1.NewMessage)
				m.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
					own.ProtoReflect().Set(field, value) // a shallow copy, because bodies can be large
					return true
				})
				c.trace(ctx, own)
				traced.Messages = append(traced.Messages, own)
			}
			branch[i] = &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_SendMessages{SendMessages: traced}}
		}
	}
}

// leaving defers loss reports for the locks that t may release, until the returned function is called.
func (t Txn) leaving() (over func()) {
	var all []func()
	for _, op := range slices.Concat(t.Then, t.Else) {
		if op.lock != nil {
			all = append(all, op.lock.leaving())
		}
		if op.txn != nil {
			all = append(all, op.txn.leaving())
		}
	}
	return func() {
		for _, over := range all {
			over()
		}
	}
}

// complete calls the done callbacks of the operations that ran.
func (t Txn) complete(ctx context.Context, reply *flotillav1.TxnResponse) {
	ran := t.Else
	if reply.GetSucceeded() {
		ran = t.Then
	}
	for i, op := range ran {
		if op.done != nil {
			op.done(ctx)
		}
		if inner := reply.GetResponses()[i].GetTxn(); inner != nil && op.txn != nil {
			op.txn.complete(ctx, inner)
		}
	}
}

// writes reports whether a transaction can write. Read-only transactions omit the request ID, which saves a log
// entry.
func writes(req *flotillav1.TxnRequest) bool {
	if slices.ContainsFunc(req.GetCompare(), func(c *flotillav1.Compare) bool { return c.GetRateLimit() != nil }) {
		return true
	}
	for _, operations := range [][]*flotillav1.TxnOperation{req.GetSuccess(), req.GetFailure()} {
		for _, op := range operations {
			if op.GetGet() == nil && op.GetRange() == nil && (op.GetTxn() == nil || writes(op.GetTxn())) {
				return true
			}
		}
	}
	return false
}

func txnResult(r *flotillav1.TxnResponse) *TxnResult {
	result := &TxnResult{Revision: r.GetRevision(), Succeeded: r.GetSucceeded()}
	for _, limit := range r.GetRateLimits() {
		result.RateLimits = append(result.RateLimits, rateLimitResult(limit))
	}
	for _, op := range r.GetResponses() {
		var one OpResult
		switch o := op.GetResponse().(type) {
		case *flotillav1.TxnOperationResponse_Get:
			one.KV = keyValue(o.Get.GetKv())
		case *flotillav1.TxnOperationResponse_Range:
			one.More = o.Range.GetMore()
			for _, kv := range o.Range.GetKvs() {
				one.KVs = append(one.KVs, keyValue(kv))
			}
		case *flotillav1.TxnOperationResponse_Put:
			one.Put = putResult(o.Put)
		case *flotillav1.TxnOperationResponse_Add:
			one.Add = addResult(o.Add)
		case *flotillav1.TxnOperationResponse_Delete:
			one.Delete = deleteResult(o.Delete)
		case *flotillav1.TxnOperationResponse_Txn:
			one.Txn = txnResult(o.Txn)
		case *flotillav1.TxnOperationResponse_SendMessages:
			if sent := o.SendMessages.GetResults(); len(sent) > 0 {
				one.Sent = &SendResult{ID: sent[0].GetId(), Duplicate: sent[0].GetDuplicate(), Receipt: sent[0].GetReceipt(), Handle: JobHandle(sent[0].GetHandle())}
			}
		case *flotillav1.TxnOperationResponse_PublishConfig:
			one.Published, one.Warnings = o.PublishConfig.GetVersion(), o.PublishConfig.GetWarnings()
		}
		result.Results = append(result.Results, one)
	}
	return result
}
