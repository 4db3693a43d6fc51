package etcd

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net/http"
	"slices"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/inflight"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/tenancy"
)

// messageBytesMax is the size of the largest gRPC request, after decompression.
const messageBytesMax = tenancy.RequestBytesRead + recvOverheadBytes

// countingRegistrar makes unary calls count toward the tenant's limits before their requests are read. An interceptor sees a
// request only after it is decoded.
type countingRegistrar struct {
	grpc.ServiceRegistrar
	server *Server
}

// RegisterService implements grpc.ServiceRegistrar.
func (r countingRegistrar) RegisterService(service *grpc.ServiceDesc, implementation any) {
	counted, s := *service, r.server
	counted.Methods = slices.Clone(service.Methods)
	for i, method := range service.Methods {
		counted.Methods[i].Handler = func(srv any, ctx context.Context, decode func(any) error, interceptor grpc.UnaryServerInterceptor) (any, error) {
			call, err := s.cfg.InFlight.Begin(connectionOf(ctx), tokenOf(ctx), s.resolver.address(ctx))
			defer call.End()
			if err != nil {
				return nil, rejection(ctx, err)
			}
			receive := func(into any) error { return s.receive(ctx, call, into, decode, true) }
			return method.Handler(srv, inflight.NewContext(ctx, call), receive, interceptor)
		}
	}
	r.ServiceRegistrar.RegisterService(&counted, implementation)
}

// rejection converts the error of a limit that applies before the middleware runs.
func rejection(ctx context.Context, err error) error {
	_ = grpc.SetTrailer(ctx, map[string][]string{limitKey: {exceededLimit(err)}}) // the call's own error matters more
	converted, _ := toStatus(err)
	return converted
}

// A transportStream is a stream of grpc-go's transport. The library has no other way to learn the size of a message before
// it is buffered.
type transportStream interface {
	ReadMessageHeader(header []byte) error
	Read(n int) (mem.BufferSlice, error)
	RecvCompress() string
}

// receive reads a message as grpc-go does, but counts it first. only is set if no other message may follow. decode receives
// the messages of the JSON gateway, whose bodies are already counted.
func (s *Server) receive(ctx context.Context, call *inflight.Call, into any, decode func(any) error, only bool) error {
	stream, ok := grpc.ServerTransportStreamFromContext(ctx).(transportStream)
	message, isMessage := into.(proto.Message)
	if !ok || !isMessage {
		return decode(into)
	}
	err := s.readMessage(ctx, call, stream, message)
	switch {
	case only && err == nil:
		if err = stream.ReadMessageHeader(make([]byte, 1)); err == nil {
			return status.Error(codes.Internal, "the call has more than one request")
		} else if errors.Is(err, io.EOF) {
			return nil
		}
	case only && errors.Is(err, io.EOF):
		return status.Error(codes.Internal, "the call has no request")
	}
	if _, isStatus := status.FromError(err); isStatus || errors.Is(err, io.EOF) {
		return err
	}
	if exceededLimit(err) != "" {
		return rejection(ctx, err)
	}
	if ctx.Err() != nil {
		return status.FromContextError(ctx.Err()).Err()
	}
	return status.Errorf(codes.Internal, "failed to read the request: %v", err)
}

func (s *Server) readMessage(ctx context.Context, call *inflight.Call, stream transportStream, into proto.Message) error {
	_ = call.TryReserve(0) // releases the previous message
	var header [5]byte
	if err := stream.ReadMessageHeader(header[:]); err != nil {
		return err
	}
	size, compressed := int(binary.BigEndian.Uint32(header[1:])), header[0] != 0
	if size > messageBytesMax {
		return errMessageTooLarge(size)
	}
	if compressed && (header[0] != 1 || stream.RecvCompress() != "gzip") {
		return status.Error(codes.Internal, "the request has an unsupported compression flag")
	}
	if body, ok := ctx.Value(pacedBodyKey{}).(*pacedBody); ok { // waiting would use up the window of the connection
		if err := call.TryReserve(size); err != nil {
			return err
		}
		body.accept(len(header) + size)
	} else if err := call.Reserve(ctx, size, streamWindowBytes); err != nil {
		return err
	}
	parts, err := stream.Read(size)
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	} else if err != nil {
		return err
	}
	if s.cfg.Access != nil {
		s.cfg.Access.GRPC().HandleRPC(ctx, &stats.InPayload{WireLength: len(header) + size})
	}
	var data []byte
	if len(parts) == 1 {
		data = parts[0].ReadOnlyData()
		defer parts.Free()
	} else {
		data = inflight.Buffer(size)[:size]
		defer inflight.Recycle(data)
		parts.CopyTo(data)
		parts.Free()
	}
	if compressed {
		if data, err = call.Inflate(data, messageBytesMax+1); err != nil {
			return err
		}
		defer inflight.Recycle(data)
		if len(data) > messageBytesMax {
			return errMessageTooLarge(len(data))
		}
	}
	if len(data) > inflight.SmallBytes {
		if err := call.Measure(data, into.ProtoReflect().Descriptor()); err != nil {
			return err
		}
	}
	return proto.Unmarshal(data, into)
}

// errMessageTooLarge has the text of grpc-go's error, which Kubernetes recognizes.
func errMessageTooLarge(size int) error {
	return status.Errorf(codes.ResourceExhausted, "grpc: received message larger than max (%d vs. %d)", size, messageBytesMax)
}

// limitInFlight makes the calls of the JSON gateway count toward the tenant's limits before their bodies are read.
func (s *Server) limitInFlight(mux *runtime.ServeMux) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		call, err := s.countJSON(r)
		defer call.End()
		if err != nil {
			_, out := runtime.MarshalerForRequest(mux, r)
			converted, _ := toStatus(err)
			w.Header().Set(limitKey, exceededLimit(err))
			runtime.HTTPError(r.Context(), mux, out, w, r, converted)
			return
		}
		mux.ServeHTTP(w, r.WithContext(inflight.NewContext(r.Context(), call)))
	})
}

// countJSON counts a call to the JSON gateway and its body. The caller must end the result.
func (s *Server) countJSON(r *http.Request) (*inflight.Call, error) {
	address := s.cfg.Proxies.Client(r.RemoteAddr, r.Header.Values(intercept.ForwardedFor))
	call, err := s.cfg.InFlight.Begin(connectionOf(r.Context()), r.Header.Get("Authorization"), address)
	if err != nil || r.ContentLength >= 0 && r.ContentLength <= inflight.SmallBytes {
		return call, err
	}
	if asksInBody(r.URL.Path) {
		r.Body = &streamedBody{ReadCloser: r.Body, call: call}
		return call, nil
	}
	expected := int(min(r.ContentLength, bodyBytesMax))
	if r.ProtoMajor == 1 {
		err = call.Reserve(r.Context(), expected, 0)
	} else { // waiting would use up the window of the connection
		err = call.TryReserve(expected)
	}
	if err != nil {
		return call, err
	}
	text, err := call.Read(r.Body, expected, bodyBytesMax+1)
	if err != nil && exceededLimit(err) != "" {
		return call, err
	}
	r.Body = struct { // after a failure, reading the rest fails again
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(text), r.Body), r.Body}
	return call, call.Measure(text, nil)
}

// streamedBody counts a JSON stream by its total size, because its decoder never shrinks its buffer.
type streamedBody struct {
	io.ReadCloser
	call  *inflight.Call
	bytes int
}

// Read implements io.Reader.
func (b *streamedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.bytes += n
	if err := b.call.TryReserve(b.bytes); err != nil {
		return 0, err
	}
	return n, err
}
