package connectapi

import (
	"sync"
	"sync/atomic"

	"github.com/flotillakv/flotilla/gateway/pipeline/inflight"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// pendingMessages counts a pipeline's large messages toward the tenant's limit while their operations run. A message is
// released once as many operations have finished as had arrived with it, which is cheaper than following each operation.
type pendingMessages struct {
	call     *inflight.Call
	arrived  int64 // used only by the receiver
	finished atomic.Int64
	// due is messages[0].until, or 0 if there are no messages.
	due atomic.Int64

	mu       sync.Mutex
	messages []pendingMessage
}

type pendingMessage struct {
	until int64 // a number of finished operations
	bytes int
}

// receiver returns a function like receive that keeps each message counted.
func (p *pendingMessages) receiver(receive func() (*flotillav1.PipelineRequest, error)) func() (*flotillav1.PipelineRequest, error) {
	return func() (*flotillav1.PipelineRequest, error) {
		message, err := receive()
		if len(message.GetOperations()) == 0 {
			return message, err
		}
		p.arrived += int64(len(message.GetOperations()))
		if bytes := p.call.Keep(); bytes > 0 {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.messages = append(p.messages, pendingMessage{p.arrived, bytes})
			p.due.Store(p.messages[0].until)
		}
		return message, err
	}
}

// finishOne records that an operation has its result.
func (p *pendingMessages) finishOne() {
	if finished, due := p.finished.Add(1), p.due.Load(); due == 0 || finished < due {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.messages) > 0 && p.messages[0].until <= p.finished.Load() {
		p.call.Free(p.messages[0].bytes)
		p.messages = p.messages[1:]
	}
	if len(p.messages) == 0 {
		p.due.Store(0)
	} else {
		p.due.Store(p.messages[0].until)
	}
}
