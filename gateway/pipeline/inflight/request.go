package inflight

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"math/bits"
	"sync"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// SmallBytes is the size of the largest message that is not counted, unless it is compressed.
	SmallBytes = 32 << 10
	// copies is how often a request is in memory at once: as it arrived, decoded, and as a command.
	copies = 3
	// elementBytes estimates the memory of a decoded element, which can be as short as two bytes in the request.
	elementBytes = 128
	// elementsMax limits the nested messages and list entries of one message.
	elementsMax = 500_000
	// A message that waits for memory also reserves it for one element per expectedElementSpacing bytes, up to expectedElementsMax.
	// Measure cannot wait, and would otherwise reject ordinary transactions while other messages take all memory that becomes free.
	expectedElementSpacing, expectedElementsMax = 16, 4096
	// waitMax is how long a message waits for memory. It outlasts the operations that hold the memory.
	waitMax = 12 * time.Second
)

// Reserve counts a message of this size before it is read, in place of the call's previous message. If the tenant is at its
// limit, Reserve waits for a while. buffered is how many bytes the transport can accept meanwhile, which count as further calls.
func (c *Call) Reserve(ctx context.Context, size, buffered int) error {
	if size <= SmallBytes {
		return c.hold(0)
	}
	bytes := copies*size + elementBytes*min(size/expectedElementSpacing, expectedElementsMax)
	err := c.hold(bytes)
	if err == nil {
		return nil
	}
	c.mu.Lock()
	part := c.limiter.calls.Open(c.findAccount())
	c.mu.Unlock()
	defer part.Close()
	if part.Bytes()+buffered > part.Max()/2 || !part.Take(buffered) {
		return err
	}
	defer part.GiveBack(buffered)
	return waitForMemory(ctx, err, func() error { return c.hold(bytes) })
}

// waitForMemory repeats an attempt that has failed with err, until it succeeds or the call may wait no longer.
func waitForMemory(ctx context.Context, err error, attempt func() error) error {
	deadline := time.Now().Add(waitMax)
	if end, ok := ctx.Deadline(); ok { // the caller must learn in time that nothing was applied
		deadline = time.Now().Add(min(waitMax, time.Until(end)/2))
	}
	for pause := time.Millisecond; err != nil && time.Now().Before(deadline); pause = min(2*pause, retryAfter) {
		if !pacing.Sleep(ctx, pause) {
			break
		}
		err = attempt()
	}
	return err
}

// TryReserve is like Reserve, but does not wait.
func (c *Call) TryReserve(size int) error {
	if size <= SmallBytes {
		size = 0
	}
	return c.hold(copies * size)
}

func (c *Call) hold(bytes int) error {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.resize(bytes)
}

// resize sets the memory of the current message. It requires mu.
func (c *Call) resize(bytes int) error {
	if c.ended || c.requests == nil && bytes == 0 {
		return nil
	}
	if c.requests == nil {
		c.requests = c.limiter.requests.Hold(c.findAccount())
	}
	err := c.requests.Resize(c.kept + bytes)
	if err != nil && c.kept == 0 { // a tenant's only request may exceed its share, but not in several steps
		c.requests.Release()
		c.current, err = 0, c.requests.Resize(bytes)
	}
	if err == nil {
		c.current = bytes
	}
	return tooManyBytes(err)
}

// tooManyBytes converts the result of resizing a hold on the memory for requests.
func tooManyBytes(err error) error {
	if full, ok := errors.AsType[*tenancy.QuotaError](err); ok {
		return &tenancy.QuotaError{Limit: "concurrent_request_bytes_max", Value: full.Value / copies, RetryAfter: retryAfter}
	}
	return nil
}

// Keep lets the current message count beyond the next one, until its result is passed to Free or the call ends.
func (c *Call) Keep() (bytes int) {
	if c == nil {
		return 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	bytes, c.current = c.current, 0
	c.kept += bytes
	return bytes
}

// Free releases the bytes that Keep returned.
func (c *Call) Free(bytes int) {
	if bytes == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.kept -= bytes
	_ = c.resize(c.current) // shrinking never fails
}

// Read reads r to its end, or up to limit bytes. It counts the message as it grows, starting at the expected size. If r fails,
// Read also returns what it has read. The result may be passed to Recycle.
func (c *Call) Read(r io.Reader, expected, limit int) ([]byte, error) {
	data := Buffer(min(expected+1, limit))
	for len(data) < limit {
		if len(data) == cap(data) {
			size := min(2*len(data), limit)
			if err := c.TryReserve(size); err != nil {
				return nil, err
			}
			grown := append(Buffer(size), data...)
			Recycle(data)
			data = grown
		}
		n, err := r.Read(data[len(data):min(cap(data), limit)])
		if data = data[:len(data)+n]; errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return data, err
		}
	}
	return data, nil
}

// Inflate is like Read, for a message that is compressed with gzip.
func (c *Call) Inflate(compressed []byte, limit int) ([]byte, error) {
	r, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return nil, err
	}
	return c.Read(r, len(compressed), limit)
}

// Measure counts what a message will use once it is decoded, which can be fifty times its size. schema is nil for JSON.
func (c *Call) Measure(data []byte, schema protoreflect.MessageDescriptor) error {
	if c == nil || len(data) <= SmallBytes {
		return c.hold(0)
	}
	var elements int
	if schema == nil {
		elements = countJSON(data)
	} else {
		elements = c.limiter.shapes.count(data, c.limiter.shapes.of(schema), 0)
	}
	if elements > elementsMax {
		return &tenancy.TooLargeError{Limit: "request_elements_max", Value: uint64(elements), Max: elementsMax}
	}
	return c.hold(copies*len(data) + elementBytes*elements)
}

// buffers has a pool for each power of two, so that a small message never holds a large buffer.
var buffers [bits.UintSize]sync.Pool //nolint:gochecknoglobals // a pool has no state that callers can observe

// Buffer returns an empty slice with space for size bytes, which may be passed to Recycle.
func Buffer(size int) []byte {
	class := bits.Len(uint(max(size, 512) - 1))
	if b, ok := buffers[class].Get().(*[]byte); ok {
		return *b
	}
	return make([]byte, 0, 1<<class)
}

// Recycle takes back the result of Buffer, Read or Inflate.
func Recycle(b []byte) {
	if b = b[:0]; cap(b) > 0 {
		buffers[bits.Len(uint(cap(b)-1))].Put(&b)
	}
}
