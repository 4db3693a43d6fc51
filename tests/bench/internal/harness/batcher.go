package harness

import (
	"runtime"
	"sync"
)

const (
	// BatchesInFlight lets the client prepare one batch while the server syncs another.
	BatchesInFlight = 2
	batchCallsMax   = 1000
)

// A CallBatcher combines concurrent calls into one batch, but never waits for a batch to fill. The Flotilla Go SDK batches in the same
// way, so the Redis and NATS clients use a CallBatcher to make the comparison fair.
type CallBatcher[T any] struct {
	calls   chan batchedCall[T]
	senders sync.WaitGroup
}

type batchedCall[T any] struct {
	item T
	done chan error
}

// NewCallBatcher starts a batcher that passes each batch to send.
func NewCallBatcher[T any](send func([]T) error) *CallBatcher[T] {
	b := &CallBatcher[T]{calls: make(chan batchedCall[T], batchCallsMax)}
	for range BatchesInFlight {
		b.senders.Go(func() { b.serve(send) })
	}
	return b
}

// Call adds an item to a batch, waits until the batch has been sent, and returns the batch's error.
func (b *CallBatcher[T]) Call(item T) error {
	done := make(chan error, 1)
	b.calls <- batchedCall[T]{item, done}
	return <-done
}

// Close stops the batcher.
func (b *CallBatcher[T]) Close() {
	close(b.calls)
	b.senders.Wait()
}

func (b *CallBatcher[T]) serve(send func([]T) error) {
	for first := range b.calls {
		runtime.Gosched() // lets the callers that have just received a response join the batch
		batch := b.appendWaiting([]batchedCall[T]{first})
		items := make([]T, len(batch))
		for i, call := range batch {
			items[i] = call.item
		}
		err := send(items)
		for _, call := range batch {
			call.done <- err
		}
	}
}

func (b *CallBatcher[T]) appendWaiting(batch []batchedCall[T]) []batchedCall[T] {
	for len(batch) < batchCallsMax {
		select {
		case call := <-b.calls: // the channel is not closed while a caller waits
			batch = append(batch, call)
		default:
			return batch
		}
	}
	return batch
}
