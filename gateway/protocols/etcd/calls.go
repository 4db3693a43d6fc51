package etcd

import (
	"context"
	"errors"
	"io"
	"math"
	"net/http"
	"strconv"
	"sync"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// calls is an in-process gRPC connection to the server, with the same interceptors as a real connection.
// Each call's context must carry the original peer.
type calls struct {
	server  *Server
	unary   map[string]servedMethod[grpc.MethodDesc]
	streams map[string]servedMethod[grpc.StreamDesc]
	// open tracks the running stream handlers.
	open sync.WaitGroup
}

type servedMethod[D any] struct {
	server any
	desc   D
}

func newCalls(s *Server) *calls {
	return &calls{
		server: s, unary: make(map[string]servedMethod[grpc.MethodDesc]), streams: make(map[string]servedMethod[grpc.StreamDesc]),
	}
}

// RegisterService implements grpc.ServiceRegistrar.
func (c *calls) RegisterService(service *grpc.ServiceDesc, server any) {
	for _, m := range service.Methods {
		c.unary["/"+service.ServiceName+"/"+m.MethodName] = servedMethod[grpc.MethodDesc]{server, m}
	}
	for _, m := range service.Streams {
		c.streams["/"+service.ServiceName+"/"+m.StreamName] = servedMethod[grpc.StreamDesc]{server, m}
	}
}

// requireLeaderHeader is how JSON clients require a leader. The JSON gateway does not forward metadata headers by itself.
const requireLeaderHeader = "Grpc-Metadata-Hasleader"

// incoming returns the server-side context of a call.
func incoming(ctx context.Context, method string) (context.Context, *responseMetadata) {
	sent, _ := metadata.FromOutgoingContext(ctx)
	if r, ok := ctx.Value(requestKey{}).(*http.Request); ok { // use the original headers, because the JSON gateway appends to the forwarded addresses
		sent.Set(intercept.ForwardedFor, r.Header.Values(intercept.ForwardedFor)...)
		sent.Set(traces.ParentKey, r.Header.Values(traces.ParentKey)...)
		sent.Set(rpctypes.MetadataRequireLeaderKey, r.Header.Values(requireLeaderHeader)...)
	}
	t := &responseMetadata{method: method}
	ctx = metadata.NewOutgoingContext(metadata.NewIncomingContext(ctx, sent), nil)
	return grpc.NewContextWithServerTransportStream(ctx, t), t
}

// Invoke implements grpc.ClientConnInterface. A large response counts as unread until the context is done.
func (c *calls) Invoke(ctx context.Context, method string, request, response any, opts ...grpc.CallOption) error {
	m, ok := c.unary[method]
	if !ok {
		return status.Errorf(codes.Unimplemented, "unknown method %s", method)
	}
	ctx, headers := incoming(ctx, method)
	decode := func(into any) error { return assign(into, request) }
	answer, err := m.desc.Handler(m.server, ctx, decode, c.server.unary)
	for _, o := range opts {
		if o, ok := o.(grpc.HeaderCallOption); ok { // HTTP clients see only headers
			*o.HeaderAddr = headers.all()
		}
	}
	if err != nil {
		return err //nolint:wrapcheck // returned as is
	}
	if held, ok := answer.(heldMessage); ok {
		context.AfterFunc(ctx, held.buffer.release)
		answer = held.message
	}
	return assign(response, answer)
}

// assign shallow-copies a message of the same type. The source must not change afterward.
func assign(into, from any) error {
	to, ok := into.(proto.Message)
	source, isMessage := from.(proto.Message)
	if !ok || !isMessage || to.ProtoReflect().Descriptor() != source.ProtoReflect().Descriptor() {
		return status.Errorf(codes.Internal, "got a %T, expected a %T", from, into)
	}
	fields := to.ProtoReflect()
	source.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		fields.Set(f, v)
		return true
	})
	return nil
}

// NewStream implements grpc.ClientConnInterface. The stream ends with its context.
func (c *calls) NewStream(ctx context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	m, ok := c.streams[method]
	if !ok {
		return nil, status.Errorf(codes.Unimplemented, "unknown method %s", method)
	}
	inner, headers := incoming(ctx, method)
	s := &localStream{responseMetadata: headers, caller: ctx, requests: make(chan any), closed: make(chan struct{}), answers: make(chan any), done: make(chan struct{})}
	s.ctx, s.cancel = context.WithCancel(inner)
	info := &grpc.StreamServerInfo{FullMethod: method, IsClientStream: m.desc.ClientStreams, IsServerStream: m.desc.ServerStreams}
	c.open.Go(func() {
		defer s.cancel()
		defer close(s.done)
		s.err = c.server.stream(m.server, serverSide{s}, info, m.desc.Handler)
	})
	return clientSide{s}, nil
}

// localStream is an unbuffered stream between two goroutines.
type localStream struct {
	*responseMetadata
	caller   context.Context //nolint:containedctx // what a stream is for
	ctx      context.Context //nolint:containedctx // ends with the handler too
	cancel   context.CancelFunc
	requests chan any
	closed   chan struct{} // closed after the last request
	close    sync.Once
	answers  chan any
	done     chan struct{} // closed when the handler has returned err
	err      error
	// taken releases the last received response.
	taken func()
}

// serverSide is the stream as its handler sees it.
type serverSide struct{ *localStream }

// Context implements grpc.ServerStream.
func (s serverSide) Context() context.Context { return s.ctx }

// SetTrailer implements grpc.ServerStream.
func (serverSide) SetTrailer(metadata.MD) {}

// SendMsg implements grpc.ServerStream.
func (s serverSide) SendMsg(m any) error {
	select {
	case s.answers <- m:
		return nil
	case <-s.ctx.Done():
		return status.FromContextError(s.ctx.Err()).Err()
	}
}

// RecvMsg implements grpc.ServerStream.
func (s serverSide) RecvMsg(m any) error {
	select {
	case request := <-s.requests:
		return assign(m, request)
	case <-s.closed:
		return io.EOF
	case <-s.ctx.Done():
		return status.FromContextError(s.ctx.Err()).Err()
	}
}

// clientSide is the stream as its caller sees it.
type clientSide struct{ *localStream }

// Context implements grpc.ClientStream.
func (s clientSide) Context() context.Context { return s.ctx }

// Header implements grpc.ClientStream. It does not wait, because streams send no headers.
func (s clientSide) Header() (metadata.MD, error) { return nil, nil }

// Trailer implements grpc.ClientStream.
func (s clientSide) Trailer() metadata.MD { return nil }

// CloseSend implements grpc.ClientStream.
func (s clientSide) CloseSend() error {
	s.close.Do(func() { close(s.closed) })
	return nil
}

// SendMsg implements grpc.ClientStream. It drops messages after the stream ends, or the JSON gateway would
// log an error. RecvMsg reports the end.
func (s clientSide) SendMsg(m any) error {
	select {
	case s.requests <- m:
	case <-s.done:
	}
	return nil
}

// RecvMsg implements grpc.ClientStream. It marks the previous response as read.
func (s clientSide) RecvMsg(m any) error {
	if s.taken != nil {
		s.taken()
		s.taken = nil
	}
	select {
	case answer := <-s.answers:
		return s.receive(m, answer)
	case <-s.done:
		if s.err == nil {
			return io.EOF
		}
		return s.err
	}
}

func (s clientSide) receive(m, answer any) error {
	switch a := answer.(type) {
	case heldMessage:
		forget := context.AfterFunc(s.caller, a.buffer.release)
		s.taken = func() {
			forget()
			a.buffer.release()
		}
		return assign(m, a.message)
	case encodedMessage:
		into, ok := m.(proto.Message)
		if !ok {
			return errors.New("the response is not a protobuf message")
		}
		var encoded []byte
		for _, part := range a {
			encoded = append(encoded, part...)
		}
		return proto.Unmarshal(encoded, into) //nolint:wrapcheck // it cannot fail: the message was encoded here
	}
	return assign(m, answer)
}

// responseMetadata implements grpc.ServerTransportStream and part of grpc.ServerStream.
type responseMetadata struct {
	method string
	mu     sync.Mutex
	md     metadata.MD
}

// Method implements grpc.ServerTransportStream.
func (t *responseMetadata) Method() string { return t.method }

// SetHeader implements grpc.ServerTransportStream.
func (t *responseMetadata) SetHeader(md metadata.MD) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.md = metadata.Join(t.md, md)
	return nil
}

// SendHeader implements grpc.ServerTransportStream.
func (t *responseMetadata) SendHeader(md metadata.MD) error { return t.SetHeader(md) }

// SetTrailer implements grpc.ServerTransportStream. Trailers are sent as headers: clients ignore HTTP/1.1
// trailers, and they are known before the response starts.
func (t *responseMetadata) SetTrailer(md metadata.MD) error { return t.SetHeader(md) }

// all is the metadata that was set.
func (t *responseMetadata) all() metadata.MD {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.md
}

// retryAfterKey is lowercase, like all gRPC metadata keys.
const retryAfterKey = "retry-after"

// setRetryAfter gives HTTP clients the retry delay, as the other protocols do.
func (t *responseMetadata) setRetryAfter(err error) {
	if refused, ok := refusal.Of(err); ok && refused.RetryAfter > 0 {
		seconds := int(math.Ceil(refused.RetryAfter.Seconds()))
		_ = t.SetHeader(metadata.Pairs(retryAfterKey, strconv.Itoa(seconds))) // it never fails
	}
}
