package main

import (
	"runtime"
	"sync"
)

const (
	// batchesInFlight lets the client prepare one batch while the server syncs another.
	batchesInFlight = 2
	batchCallsMax   = 1000
)

// A callBatcher gives another system's client the batching of the Go SDK: it combines concurrent calls without waiting for more.
type callBatcher[T any] struct {
	calls   chan batchedCall[T]
	senders sync.WaitGroup
}

type batchedCall[T any] struct {
	item T
	done chan error
}

func newCallBatcher[T any](send func([]T) error) *callBatcher[T] {
	b := &callBatcher[T]{calls: make(chan batchedCall[T], batchCallsMax)}
	for range batchesInFlight {
		b.senders.Go(func() { b.serve(send) })
	}
	return b
}

// call returns the error of the batch that contained the item.
func (b *callBatcher[T]) call(item T) error {
	done := make(chan error, 1)
	b.calls <- batchedCall[T]{item, done}
	return <-done
}

func (b *callBatcher[T]) close() {
	close(b.calls)
	b.senders.Wait()
}

func (b *callBatcher[T]) serve(send func([]T) error) {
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

func (b *callBatcher[T]) appendWaiting(batch []batchedCall[T]) []batchedCall[T] {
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
