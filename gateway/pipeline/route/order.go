package route

import (
	"cmp"
	"slices"
)

// An order keeps a pipeline's single-key operations in order per key. Writes stay ordered because they
// enter the log in the order of submission to the leader, and reads may overtake each other. Reads and
// writes of a key must not overtake each other, nor may writes that use different nodes or routes.
//
// A rejected write may be retried only if all later writes of its key were rejected too. It therefore waits
// for running writes, and later writes wait for it.
//
// It tracks only keys with operations in flight. Not safe for concurrent use.
type order struct {
	keys map[orderKey]*keyOrder
	// spare is reused, because most keys are short-lived.
	spare []*keyOrder
	// places counts the operations, to assign their sequence numbers.
	places uint64
}

type orderKey struct {
	namespace string // identified by name, which does not change when it moves
	key       string
}

// keyOrder tracks a key's operations in flight. One kind runs at a time, and the others wait.
type keyOrder struct {
	writes  bool // whether writes are running
	node    string
	epoch   uint64 // the route epoch of the running writes
	running int
	// releasing is set while released operations await submission. Others must not overtake them.
	releasing bool
	// again counts the running retries.
	again int
	queue []*operation
	// refused holds the retryable writes, in order.
	refused []*operation
	// passed is the position of the last write that will not be retried. Earlier writes cannot be either.
	passed uint64
}

// released lists the operations that a completion unblocks.
type released struct {
	// run may start now, in order. Call submitted afterward.
	run []*operation
	// again holds the rejected writes to retry, in order.
	again []*operation
	// dropped holds the rejected writes to fail.
	dropped []*operation
}

func newOrder() *order { return &order{keys: make(map[orderKey]*keyOrder)} }

// begin reports whether the operation may run now. Otherwise it is queued, and a later end returns it.
func (o *order) begin(op *operation) bool {
	k, ok := o.keys[op.orderKey]
	if !ok {
		k = o.fresh()
		o.keys[op.orderKey] = k
	}
	o.places++
	op.place = o.places
	if !k.admits(op) {
		k.queue = append(k.queue, op)
		return false
	}
	k.writes, k.node, k.epoch = op.isWrite(), op.node, op.route.Epoch
	k.running++
	return true
}

// admits reports whether an operation may join those running.
func (k *keyOrder) admits(op *operation) bool {
	switch {
	case len(k.queue) > 0 || len(k.refused) > 0 || k.again > 0 || k.releasing:
		return false
	case k.running == 0:
		return true
	default:
		return k.writes == op.isWrite() && (!k.writes || k.node == op.node && k.epoch == op.route.Epoch)
	}
}

// end records an operation's completion.
func (o *order) end(op *operation) released {
	k := o.keys[op.orderKey]
	k.running--
	if op.isWrite() {
		k.passed = max(k.passed, op.place)
	}
	if op.again {
		k.again--
	}
	return o.proceed(op.orderKey, k)
}

// refuse records that a write failed with a retryable error.
func (o *order) refuse(op *operation) released {
	k := o.keys[op.orderKey]
	k.running--
	if op.again {
		op.again = false
		k.again--
	}
	at, _ := slices.BinarySearchFunc(k.refused, op, func(a, b *operation) int { return cmp.Compare(a.place, b.place) })
	k.refused = slices.Insert(k.refused, at, op)
	return o.proceed(op.orderKey, k)
}

// submitted records that a key's released operations were sent, and the node and epoch used for writes.
func (o *order) submitted(key orderKey, node string, epoch uint64) released {
	k := o.keys[key]
	k.releasing, k.node, k.epoch = false, node, epoch
	return o.proceed(key, k)
}

// proceed returns the next operations if none is running.
func (o *order) proceed(key orderKey, k *keyOrder) (next released) {
	switch {
	case k.running > 0 || k.releasing:
	case len(k.refused) > 0:
		for _, op := range k.refused {
			if op.place < k.passed {
				next.dropped = append(next.dropped, op)
				continue
			}
			op.again = true
			next.again = append(next.again, op)
		}
		k.refused = nil
		k.again = len(next.again)
		k.running = len(next.again) + len(next.dropped)
	case len(k.queue) == 0:
		delete(o.keys, key)
		o.spare = append(o.spare, k)
	default:
		k.writes = k.queue[0].isWrite()
		for len(k.queue) > 0 && k.queue[0].isWrite() == k.writes {
			next.run = append(next.run, k.queue[0])
			k.queue = k.queue[1:]
			k.running++
		}
		k.releasing = true
	}
	return next
}

func (o *order) fresh() *keyOrder {
	if n := len(o.spare); n > 0 {
		k := o.spare[n-1]
		o.spare = o.spare[:n-1]
		*k = keyOrder{queue: k.queue[:0]}
		return k
	}
	return &keyOrder{}
}
