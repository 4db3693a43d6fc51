package connectapi

import (
	"context"
	"errors"
	"io"
	"net/http"

	"connectrpc.com/connect"
	"google.golang.org/grpc"
	"google.golang.org/grpc/reflection"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
)

// reflectionBytesMax exceeds the size of any valid reflection request.
const reflectionBytesMax = 4 << 10

// MountReflection serves gRPC reflection for the given services. It needs no credential.
//
// It uses the implementation of grpc-go, which the etcd port links anyway. Connect's own package decodes descriptors while it is
// initialized, which would delay every CLI command by a millisecond.
func MountReflection(mux *http.ServeMux, services []string) {
	server := reflection.NewServerV1(reflection.ServerOptions{Services: serviceNames(services)})
	serve := func(_ context.Context, stream *connect.BidiStream[reflectionv1.ServerReflectionRequest, reflectionv1.ServerReflectionResponse]) error {
		return server.ServerReflectionInfo(reflectionStream{stream: stream})
	}
	for _, version := range []string{"v1", "v1alpha"} { // their messages have the same encoding
		path := "/grpc.reflection." + version + ".ServerReflection/ServerReflectionInfo"
		mux.Handle(path, connect.NewBidiStreamHandler(path, serve, connect.WithReadMaxBytes(reflectionBytesMax)))
	}
}

// serviceNames implements reflection.ServiceInfoProvider.
type serviceNames []string

// GetServiceInfo implements reflection.ServiceInfoProvider. Reflection uses only the names.
func (names serviceNames) GetServiceInfo() map[string]grpc.ServiceInfo {
	all := make(map[string]grpc.ServiceInfo, len(names))
	for _, name := range names {
		all[name] = grpc.ServiceInfo{}
	}
	return all
}

// reflectionStream adapts a Connect stream to grpc-go.
type reflectionStream struct {
	grpc.ServerStream // nil, because reflection calls only Recv and Send

	stream *connect.BidiStream[reflectionv1.ServerReflectionRequest, reflectionv1.ServerReflectionResponse]
}

// Recv returns the next request, or io.EOF itself after the last.
func (s reflectionStream) Recv() (*reflectionv1.ServerReflectionRequest, error) {
	request, err := s.stream.Receive()
	if errors.Is(err, io.EOF) {
		return nil, io.EOF
	}
	return request, err
}

// Send sends a response.
func (s reflectionStream) Send(response *reflectionv1.ServerReflectionResponse) error {
	return s.stream.Send(response)
}
