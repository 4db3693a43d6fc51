package etcd

import (
	"context"
	"io"
	"net/http"
	"sync/atomic"
)

// pacedBody gives flow control to a gRPC call on the HTTP server, whose whole body grpc-go would otherwise read into memory. It
// stays at most streamWindowBytes ahead of the messages that the call has accepted.
type pacedBody struct {
	io.ReadCloser
	done   <-chan struct{}
	cancel context.CancelFunc
	credit atomic.Int64
	more   chan struct{}
}

type pacedBodyKey struct{}

// pace returns the request with a pacedBody, which is also in its context.
func pace(r *http.Request) *http.Request {
	open, cancel := context.WithCancel(r.Context())
	b := &pacedBody{ReadCloser: r.Body, done: open.Done(), cancel: cancel, more: make(chan struct{}, 1)}
	b.credit.Store(streamWindowBytes)
	r = r.WithContext(context.WithValue(r.Context(), pacedBodyKey{}, b))
	r.Body = b
	return r
}

// accept lets this many more bytes be read.
func (b *pacedBody) accept(bytes int) {
	b.credit.Add(int64(bytes))
	select {
	case b.more <- struct{}{}:
	default:
	}
}

// Read implements io.Reader.
func (b *pacedBody) Read(p []byte) (int, error) {
	for b.credit.Load() == 0 {
		select {
		case <-b.more:
		case <-b.done:
			return 0, context.Canceled
		}
	}
	n, err := b.ReadCloser.Read(p[:min(int64(len(p)), b.credit.Load())])
	b.credit.Add(-int64(n))
	return n, err
}

// Close implements io.Closer.
func (b *pacedBody) Close() error {
	b.cancel()
	return b.ReadCloser.Close()
}
