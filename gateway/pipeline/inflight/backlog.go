package inflight

import (
	"bufio"
	"io"
	"sync"
	"sync/atomic"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
)

// The HTTP/2 server buffers a stream's requests, up to its window, while the handler is not reading them. A client causes that by not
// reading its responses. The server does not report the size of its buffers, so a backlog estimates it from what the socket has received.

// readAheadBytes is the size of the reads that show whether a stream's buffer is empty.
const readAheadBytes = 2 << 10

// A backlog counts the buffered requests of one connection's streams, and closes the connection if they exceed the tenant's share.
type backlog struct {
	mu      sync.Mutex
	streams map[*streamBody]struct{}
	hold    *unread.Hold
	// counted is set while hold is not empty.
	counted atomic.Bool
}

// CountBacklog returns a reader for the body of an HTTP/2 stream, and counts what the server has buffered for it. The caller must call
// done once it has stopped reading.
func (c *Call) CountBacklog(body io.Reader, windowBytes int) (_ io.Reader, done func()) {
	if c == nil || c.connection == nil {
		return body, func() {}
	}
	b := meter.StateOf[backlog](c.connection)
	s := &streamBody{body: body, call: c, backlog: b, windowBytes: int64(windowBytes)}
	s.consumed.Store(c.connection.Received())
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.streams == nil {
		b.streams = make(map[*streamBody]struct{})
		c.connection.OnReceived(b.update)
	}
	b.streams[s] = struct{}{}
	return bufio.NewReaderSize(s, readAheadBytes), func() {
		b.mu.Lock()
		delete(b.streams, s)
		b.mu.Unlock()
		b.update()
	}
}

func (b *backlog) update() {
	b.mu.Lock()
	defer b.mu.Unlock()
	var largest *streamBody
	var total, most int64
	for s := range b.streams {
		bytes := s.received()
		if total += min(bytes, s.windowBytes); bytes > most {
			largest, most = s, bytes
		}
	}
	// Each stream's estimate includes what the others have received.
	if total = min(total, most); total < meter.ReceivedStep {
		b.hold.Release()
		b.hold = nil
		b.counted.Store(false)
		return
	}
	call := largest.call
	if b.hold == nil {
		call.mu.Lock()
		b.hold = call.limiter.backlogs.Hold(call.findAccount())
		call.mu.Unlock()
	}
	if b.counted.Store(true); b.hold.Resize(int(total)) != nil {
		call.connection.Disconnect()
	}
}

// A streamBody tracks how far a handler has read.
type streamBody struct {
	body        io.Reader
	call        *Call
	backlog     *backlog
	windowBytes int64
	// consumed is the part of the connection's received bytes that cannot be in the stream's buffer.
	consumed atomic.Int64
	// waiting is set while the handler is reading, and after the end of the body.
	waiting atomic.Bool
}

// Read implements io.Reader.
func (s *streamBody) Read(p []byte) (int, error) {
	// A read may block for as long as the client is idle, so the stream must not count meanwhile.
	s.waiting.Store(true)
	counted := s.backlog.counted.Load()
	if counted {
		s.backlog.update()
	}
	n, err := s.body.Read(p)
	if n == len(p) {
		s.consumed.Add(int64(n))
	} else { // the buffer is empty
		s.consumed.Store(s.call.connection.Received())
	}
	if s.waiting.Store(err != nil); counted || s.backlog.counted.Load() {
		s.backlog.update()
	}
	return n, err
}

// received returns an upper bound of the bytes in the stream's buffer.
func (s *streamBody) received() int64 {
	if s.waiting.Load() {
		return 0
	}
	return max(0, s.call.connection.Received()-s.consumed.Load())
}
