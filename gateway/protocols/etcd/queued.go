package etcd

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// sampledOf is the number of small responses that each sample represents.
	sampledOf = 16
	// unreadCallBytes estimates the memory of a finished call whose response is unread.
	unreadCallBytes = 4 << 10
	// readWithin is how long a connection may go without reading a sampled response while its tenant's buffer is full.
	readWithin = time.Second
)

// unreadSamples tracks the sampled responses that a connection has not read.
type unreadSamples struct {
	mu    sync.Mutex
	count int
	since time.Time // when count last fell, or rose from 0
}

// sampleSmall counts a random sample of the responses that are too small for the response buffer. grpc-go queues them without
// limit, and cannot cancel a call whose handler has returned. If the tenant has too many, a connection that has stopped reading
// is therefore closed.
func (s *Server) sampleSmall(connection *meter.Connection, tenant tenancy.TenantID, response any) any {
	message, ok := response.(proto.Message)
	if !ok || connection == nil || rand.N(sampledOf) != 0 { //nolint:gosec // only a sample
		return response
	}
	samples, hold := meter.StateOf[unreadSamples](connection), s.queued.Hold(tenant)
	full := hold.Resize(sampledOf*(unreadCallBytes+responseBytes(response))) != nil
	if stalled := samples.add(); stalled && full {
		connection.Disconnect()
	}
	return heldMessage{message: message, buffer: &heldBuffer{BufferPool: mem.DefaultBufferPool(), release: sync.OnceFunc(func() {
		samples.remove()
		hold.Release()
	})}}
}

// add counts a sample, and reports whether the connection has stopped reading.
func (u *unreadSamples) add() (stalled bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.count++; u.count == 1 {
		u.since = time.Now()
	}
	return time.Since(u.since) > readWithin
}

func (u *unreadSamples) remove() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.count--
	u.since = time.Now()
}

// sendEvents sends a response with events. grpc-go accepts one message of any size from each stream, even if the client does
// not read, so a large one is counted until it is written. If the tenant has too many, the stream waits for that instead.
func (w *watchStream) sendEvents(ctx context.Context, message encodedMessage) error {
	size := 0
	for _, part := range message {
		size += len(part)
	}
	if size <= intercept.SmallAnswerBytes || ctx.Value(requestKey{}) != nil { // the JSON gateway queues nothing
		return w.sends.send(w.grpc, message)
	}
	hold, written := w.queued.Hold(w.caller.principal.Tenant), make(chan struct{})
	counted := hold.Resize(size) == nil
	release := sync.OnceFunc(func() {
		hold.Release()
		close(written)
	})
	err := w.sends.send(w.grpc, trackedMessage{message, &heldBuffer{BufferPool: mem.DefaultBufferPool(), release: release}})
	if err != nil {
		release()
	}
	if err != nil || counted {
		return err
	}
	w.sends.stalled.Reset(w.sends.limit)
	defer w.sends.stalled.Stop()
	select {
	case <-written:
		return nil
	case <-ctx.Done():
	}
	select {
	case <-written:
	case <-time.After(readWithin): // the message outlives its stream
		if connection := connectionOf(ctx); connection != nil {
			connection.Disconnect()
		}
	}
	return ctx.Err()
}

// trackedMessage is an encodedMessage that reports when it is written.
type trackedMessage struct {
	parts  encodedMessage
	buffer *heldBuffer
}

// encode moves the last byte to a buffer of its own, which grpc-go returns once it has written everything.
func (m trackedMessage) encode() mem.BufferSlice {
	buffers := make(mem.BufferSlice, 0, len(m.parts)+1)
	var last []byte
	for _, part := range m.parts {
		if len(part) > 0 {
			buffers, last = append(buffers, mem.SliceBuffer(part)), part
		}
	}
	buffers[len(buffers)-1] = mem.SliceBuffer(last[:len(last)-1])
	end := m.buffer.Get(1)
	(*end)[0] = last[len(last)-1]
	return append(buffers, m.buffer.wrap(end))
}
