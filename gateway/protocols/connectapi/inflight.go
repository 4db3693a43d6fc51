package connectapi

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/inflight"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/tenancy"
)

// StreamWindowBytes is how much of an HTTP/2 request the server accepts before its handler reads it.
const StreamWindowBytes = 2 << 20

// rejectionReadWithin is how long a client may take to read a rejection, during which no limit counts its call.
const rejectionReadWithin = time.Second

// limitInFlight counts calls and their messages toward the tenant's limits. The library reads, decompresses and decodes a
// message before any interceptor sees it, so this must happen first.
func limitInFlight(next http.Handler, limiter *inflight.Limiter, messageBytesMax int) http.Handler {
	if limiter == nil {
		return next
	}
	methods, writer := procedures(func(protoreflect.MethodDescriptor) bool { return true }), connect.NewErrorWriter()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		method := methods[r.URL.Path]
		if method == nil {
			next.ServeHTTP(w, r)
			return
		}
		call, err := limiter.Begin(meter.ConnectionFrom(r.Context()), r.Header.Get("Authorization"), r.RemoteAddr)
		defer call.End()
		if err == nil {
			r = r.WithContext(inflight.NewContext(r.Context(), call))
			if r.ProtoMajor > 1 && method.IsStreamingClient() {
				body, done := call.CountBacklog(r.Body, StreamWindowBytes)
				defer done()
				r.Body = struct {
					io.Reader
					io.Closer
				}{body, r.Body}
			}
			err = countMessages(r, call, method, messageBytesMax)
		}
		if err != nil {
			intercept.TakenWithin(r.Context(), rejectionReadWithin)
			_, id := intercept.WithRequestID(r.Context())
			w.Header().Set(intercept.RequestIDHeader, id)
			_ = writer.Write(w, r, apierr.ToConnect(err, id)) // fails only if the client disconnected
			return
		}
		next.ServeHTTP(w, r)
	})
}

// countMessages counts a request's first message, and replaces the body with one that counts any others.
func countMessages(r *http.Request, call *inflight.Call, method protoreflect.MethodDescriptor, bytesMax int) error {
	contentType := strings.ToLower(r.Header.Get("Content-Type"))
	enveloped := strings.HasPrefix(contentType, "application/grpc") || strings.HasPrefix(contentType, "application/connect")
	compressed := r.Header.Get("Content-Encoding") == "gzip"
	if !enveloped && !compressed && r.Method != http.MethodGet && r.ContentLength >= 0 && r.ContentLength <= inflight.SmallBytes {
		return nil
	}
	b := &countedBody{ReadCloser: r.Body, ctx: r.Context(), call: call, bytesMax: bytesMax, enveloped: enveloped, stream: method.IsStreamingClient()}
	if !strings.Contains(contentType, "json") {
		b.schema = method.Input()
	}
	if r.Method == http.MethodGet {
		return b.countQuery(r)
	}
	// A waiting HTTP/2 request uses up the window of its connection, which the requests that it waits for may need.
	if b.waits = r.ProtoMajor == 1 || b.stream; r.ProtoMajor > 1 {
		b.buffered = StreamWindowBytes
	}
	r.Body = b
	switch {
	case !enveloped:
		return b.load(int(min(r.ContentLength, int64(bytesMax))), bytesMax+1, compressed)
	case isUnary(method): // the library would report a rejection without its reason
		if err := b.loadEnvelope(); isRejection(err) {
			return err
		}
	}
	return nil
}

// countedBody passes on a request body unchanged, but counts each large or compressed message before the library gets it.
// The library still reports malformed and oversized messages.
type countedBody struct {
	io.ReadCloser
	ctx       context.Context //nolint:containedctx // that of the request
	call      *inflight.Call
	schema    protoreflect.MessageDescriptor // nil for JSON
	bytesMax  int
	enveloped bool
	stream    bool // the client can send several messages
	// waits is set if a message may wait for memory. buffered is what the transport accepts meanwhile.
	waits    bool
	buffered int

	// Read returns the rest of prefix, then the rest of message, then left more bytes of the body, and then err.
	envelope      [5]byte
	prefix        []byte
	message, rest []byte
	left          int
	err           error
}

// Read implements io.Reader.
func (b *countedBody) Read(p []byte) (n int, err error) {
	if b.enveloped && len(b.prefix)+len(b.rest)+b.left == 0 && b.err == nil {
		if err := b.loadEnvelope(); isRejection(err) {
			b.prefix, b.rest, b.err = nil, nil, apierr.ToConnect(err, intercept.RequestID(b.ctx))
		}
	}
	switch {
	case len(b.prefix) > 0:
		n = copy(p, b.prefix)
		b.prefix = b.prefix[n:]
	case len(b.rest) > 0:
		n = copy(p, b.rest)
		if b.rest = b.rest[n:]; len(b.rest) == 0 {
			inflight.Recycle(b.message)
			b.message, b.rest = nil, nil
		}
	case b.err != nil:
		err = b.err
	case b.enveloped:
		n, err = b.ReadCloser.Read(p[:min(len(p), b.left)])
		b.left -= n
	default:
		n, err = b.ReadCloser.Read(p)
	}
	return n, err
}

// loadEnvelope reads the prefix of the next message, and the message too if it has to be counted.
func (b *countedBody) loadEnvelope() error {
	if b.stream {
		_ = b.call.TryReserve(0) // releases the previous message
	}
	n, err := io.ReadFull(b.ReadCloser, b.envelope[:])
	if b.prefix, b.err = b.envelope[:n], err; err != nil {
		return nil //nolint:nilerr // Read returns it
	}
	size, compressed := int(binary.BigEndian.Uint32(b.envelope[1:])), b.envelope[0]&1 != 0
	if size > b.bytesMax || size <= inflight.SmallBytes && !compressed { // the library discards an oversized message
		b.left = size
		return nil
	}
	return b.load(size, size, compressed)
}

// load reads and counts a message of up to limit bytes. expected is negative if the size is unknown.
func (b *countedBody) load(expected, limit int, compressed bool) (err error) {
	if b.waits {
		err = b.call.Reserve(b.ctx, expected, b.buffered)
	} else {
		err = b.call.TryReserve(expected)
	}
	if err != nil {
		return err
	}
	if b.message, b.err = b.call.Read(b.ReadCloser, expected, limit); isRejection(b.err) {
		return b.err
	}
	b.rest = b.message
	return b.measure(b.message, compressed)
}

// countQuery counts the message in the URL of a GET call. Only a compressed one can be large.
func (b *countedBody) countQuery(r *http.Request) error {
	query := r.URL.Query()
	if query.Get("compression") != "gzip" {
		return nil
	}
	message := []byte(query.Get("message"))
	if query.Get("base64") == "1" {
		message, _ = base64.RawURLEncoding.DecodeString(strings.TrimRight(string(message), "=")) // the library reports the error
	}
	if query.Get("encoding") != "proto" {
		b.schema = nil
	}
	return b.measure(message, true)
}

func (b *countedBody) measure(message []byte, compressed bool) (err error) {
	if compressed {
		if message, err = b.call.Inflate(message, b.bytesMax+1); isRejection(err) {
			return err
		}
		defer inflight.Recycle(message)
	}
	return b.call.Measure(message, b.schema)
}

// isRejection distinguishes a limit from a failure to read.
func isRejection(err error) bool {
	return err != nil && (errors.As(err, new(*tenancy.QuotaError)) || errors.As(err, new(*tenancy.TooLargeError)))
}
