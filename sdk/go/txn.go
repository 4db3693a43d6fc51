package flotilla

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Txn is a transaction: if all conditions of If hold then Then is run, else
// Else; all in one commit, with one revision.
type Txn struct {
	If   []Condition
	Then []Op
	Else []Op
	// Fence refuses the transaction unless a lock is held.
	Fence *Fence
	// RequestID names the transaction; see PutOptions.
	RequestID string
}

// Condition is one condition of a transaction. The functions below make one.
type Condition struct{ compare *flotillav1.Compare }

// Relation is how a condition's field relates to its value.
type Relation = flotillav1.Compare_Relation

// The relations of a condition.
const (
	Equal    Relation = flotillav1.Compare_RELATION_EQUAL
	NotEqual Relation = flotillav1.Compare_RELATION_NOT_EQUAL
	Less     Relation = flotillav1.Compare_RELATION_LESS
	Greater  Relation = flotillav1.Compare_RELATION_GREATER
)

func condition(key string, relation Relation) *flotillav1.Compare {
	return &flotillav1.Compare{Subject: &flotillav1.Compare_Key{Key: []byte(key)}, Relation: relation}
}

// IfExists holds if the key exists.
func IfExists(key string) Condition { return IfCreateRevision(key, Greater, 0) }

// IfAbsent holds if the key does not exist.
func IfAbsent(key string) Condition { return IfCreateRevision(key, Equal, 0) }

// IfValue compares a key's value, in byte order. A key that does not exist
// fails it.
func IfValue(key string, relation Relation, value []byte) Condition {
	c := condition(key, relation)
	c.Target = &flotillav1.Compare_Value{Value: value}
	return Condition{c}
}

// IfVersion compares how often a key was written; 0 for one that does not
// exist.
func IfVersion(key string, relation Relation, version uint64) Condition {
	c := condition(key, relation)
	c.Target = &flotillav1.Compare_Version{Version: version}
	return Condition{c}
}

// IfModRevision compares the revision of a key's last write; 0 for one that
// does not exist.
func IfModRevision(key string, relation Relation, revision uint64) Condition {
	c := condition(key, relation)
	c.Target = &flotillav1.Compare_ModRevision{ModRevision: revision}
	return Condition{c}
}

// IfCreateRevision compares the revision of a key's creation; 0 for one that
// does not exist.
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

// Over makes a condition one of every key of a range instead of one key.
func (c Condition) Over(keys KeyRange) Condition {
	return Condition{&flotillav1.Compare{
		Subject: &flotillav1.Compare_Range{Range: keys.proto()}, Relation: c.compare.GetRelation(), Target: c.compare.GetTarget(),
	}}
}

// Op is one operation of a transaction. The functions below make one.
type Op struct {
	operation *flotillav1.TxnOperation
	bytes     int
	// done is called once it was run, if it is set.
	done func(context.Context)
	txn  *Txn // of one that is a transaction
	// lock is what it gives back, if the client holds that.
	lock *claim
	// namespace is where it must run; "" is anywhere.
	namespace string
	// wrong is why it cannot run in a transaction.
	wrong error
}

// OpGet reads a key.
func OpGet(key string) Op {
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Get{Get: &flotillav1.GetRequest{Key: []byte(key)}}}, bytes: len(key)}
}

// OpRange reads a range, in one part.
func OpRange(keys KeyRange, opts *RangeOptions) Op {
	opts = orNone(opts)
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Range{Range: opts.request(keys)}}, bytes: keys.size()}
}

// OpPut writes a key. The options' RequestID is not used.
func OpPut(key string, value []byte, opts *PutOptions) Op {
	opts = orNone(opts)
	req := putRequest(key, value, opts)
	op := Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Put{Put: req}}, bytes: len(key) + len(value)}
	if opts.TTL != 0 {
		op.wrong = invalid("ttl", "is not for transactions: hold a lease, and put the key with that")
	}
	return op
}

// OpDelete removes a key. The options' RequestID is not used.
func OpDelete(key string, opts *DeleteOptions) Op {
	opts = orNone(opts)
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Delete{Delete: deleteKey(key, opts)}}, bytes: len(key)}
}

// OpDeleteRange removes the keys of a range. The options' RequestID is not used.
func OpDeleteRange(keys KeyRange, opts *DeleteOptions) Op {
	opts = orNone(opts)
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Delete{Delete: deleteRange(keys, opts)}}, bytes: keys.size()}
}

// OpSend sends a message to a queue. The options' Fence and RequestID are not used: the transaction
// has its own.
func OpSend(queue string, body []byte, opts *SendOptions) Op {
	req := &flotillav1.SendMessagesRequest{Queue: queue, Messages: []*flotillav1.NewMessage{opts.message(body)}}
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_SendMessages{SendMessages: req}}, bytes: len(queue) + messageBytes(req.GetMessages()[0])}
}

// OpAck acknowledges a message: the transaction is refused with ErrReceiptStale if others may have
// it. For a message that Jobs.Do has made it does nothing, and the rest of the transaction runs.
func OpAck(m *Message) Op {
	if m.settled == nil {
		return Op{wrong: invalid("ack", "the message was not received from a queue: use OpAckReceipts or Queue.Received for a receipt")}
	}
	if m.queue == nil {
		return OpTxn(Txn{}) // so that the results of the other operations keep their places
	}
	op := OpAckReceipts(m.queue.name, m.Receipt)
	op.namespace = m.queue.namespace
	op.done = func(context.Context) { m.settle(nil) }
	return op
}

// OpReleaseLock gives a lock back together with the rest. The transaction is refused with
// ErrFencingTokenStale if it is not held any more.
func OpReleaseLock(lock *Lock) Op {
	op := OpReleaseFence(Fence{Lock: lock.Name(), Token: lock.Token()})
	op.done, op.namespace, op.lock = lock.claim.released, lock.claim.leases.namespace, lock.claim
	return op
}

// OpReleaseFence is OpReleaseLock for a lock that is held elsewhere.
func OpReleaseFence(held Fence) Op {
	req := &flotillav1.ReleaseLockRequest{Name: held.Lock, Token: held.Token}
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_ReleaseLock{ReleaseLock: req}}, bytes: len(held.Lock)}
}

// OpAckReceipts is OpAck for messages that were received elsewhere.
func OpAckReceipts(queue string, receipts ...string) Op {
	req := &flotillav1.AckMessagesRequest{Queue: queue, Receipts: receipts}
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_AckMessages{AckMessages: req}}, bytes: len(queue) + operationOverheadBytes*len(receipts)}
}

// OpPutSchedule makes or changes a schedule.
func OpPutSchedule(s Schedule) Op {
	req := &flotillav1.PutScheduleRequest{Schedule: s.proto()}
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_PutSchedule{PutSchedule: req}}, bytes: len(s.Body) + 16*operationOverheadBytes}
}

// OpDeleteSchedule removes a schedule.
func OpDeleteSchedule(name string) Op {
	req := &flotillav1.DeleteScheduleRequest{Name: name}
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_DeleteSchedule{DeleteSchedule: req}}, bytes: len(name)}
}

// OpPublish publishes a configuration document. The options' Fence and RequestID are not used: the transaction has its
// own. Watchers of several documents see those of one transaction change together.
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

// OpReleasePartition gives a partition back together with the rest, such as the last thing that was done on it. Its
// function must do nothing more. The transaction is refused with ErrFencingTokenStale if this process is not in the group
// any more.
func OpReleasePartition(p *Partition) Op {
	req := &flotillav1.ReleasePartitionsRequest{Name: p.group, Token: p.worker, PartitionTokens: []uint64{p.Token}}
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_ReleasePartitions{ReleasePartitions: req}}, bytes: len(p.group)}
}

// OpTxn runs a transaction inside another.
func OpTxn(txn Txn) Op {
	req, bytes := txn.request()
	return Op{operation: &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Txn{Txn: req}}, bytes: bytes, txn: &txn}
}

func (t Txn) request() (*flotillav1.TxnRequest, int) {
	req := &flotillav1.TxnRequest{Fence: t.Fence.proto()}
	bytes := 0
	for _, c := range t.If {
		req.Compare = append(req.Compare, c.compare)
		bytes += operationOverheadBytes + len(c.compare.GetKey()) + len(c.compare.GetValue())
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

// TxnResult is what a transaction did.
type TxnResult struct {
	// Revision is the namespace's revision after it.
	Revision uint64
	// Succeeded is whether all conditions held.
	Succeeded bool
	// Results are those of the operations that were run, in their order.
	Results []OpResult
}

// OpResult is what one operation did: the field of its kind is set.
type OpResult struct {
	// KV is what OpGet read; nil if the key does not exist.
	KV *KeyValue
	// KVs is what OpRange read.
	KVs []*KeyValue
	// More is whether OpRange left keys out.
	More bool
	// Put is what OpPut did.
	Put *PutResult
	// Add is what OpAdd did.
	Add *AddResult
	// Delete is what OpDelete or OpDeleteRange did.
	Delete *DeleteResult
	// Txn is what OpTxn did.
	Txn *TxnResult
	// Sent is what OpSend did.
	Sent *SendResult
	// Published is the version that OpPublish has published.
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
	defer txn.leaving()()
	result, err := k.do(ctx, &flotillav1.Operation{Operation: &flotillav1.Operation_Txn{Txn: req}}, bytes)
	if err != nil {
		return nil, err
	}
	txn.told(ctx, result.GetTxn())
	return txnResult(result.GetTxn()), nil
}

// check refuses what cannot run in a transaction, and to settle what belongs to another namespace.
func (t Txn) check(namespace string) error {
	for _, op := range slices.Concat(t.Then, t.Else) {
		if op.wrong != nil {
			return op.wrong
		}
		if op.namespace != "" && op.namespace != cmp.Or(namespace, "default") {
			return invalid("txn", fmt.Sprintf("runs in the namespace %q, and has a message or a lock of %q", cmp.Or(namespace, "default"), op.namespace))
		}
		if op.txn != nil {
			if err := op.txn.check(namespace); err != nil {
				return err
			}
		}
	}
	return nil
}

// traceSent has the messages of a transaction carry the context's trace. They are copied: an operation
// may be used again.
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
					own.ProtoReflect().Set(field, value) // which shares what it has, as a body may be large
					return true
				})
				c.trace(ctx, own)
				traced.Messages = append(traced.Messages, own)
			}
			branch[i] = &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_SendMessages{SendMessages: traced}}
		}
	}
}

// leaving has no lock taken for lost that the transaction may give back, until the returned function is called.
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

// told tells the operations that were run.
func (t Txn) told(ctx context.Context, answer *flotillav1.TxnResponse) {
	ran := t.Else
	if answer.GetSucceeded() {
		ran = t.Then
	}
	for i, op := range ran {
		if op.done != nil {
			op.done(ctx)
		}
		if inner := answer.GetResponses()[i].GetTxn(); inner != nil && op.txn != nil {
			op.txn.told(ctx, inner)
		}
	}
}

// writes reports whether a transaction may write. One that does not needs no
// request id to be tried again, and without one it costs no entry of the log.
func writes(req *flotillav1.TxnRequest) bool {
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
				one.Sent = &SendResult{ID: sent[0].GetId(), Duplicate: sent[0].GetDuplicate(), Receipt: sent[0].GetReceipt()}
			}
		case *flotillav1.TxnOperationResponse_PublishConfig:
			one.Published, one.Warnings = o.PublishConfig.GetVersion(), o.PublishConfig.GetWarnings()
		}
		result.Results = append(result.Results, one)
	}
	return result
}
