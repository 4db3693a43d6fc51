package connectapi

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"connectrpc.com/connect"
	"connectrpc.com/grpchealth"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	// The reported services.
	_ "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	_ "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// healthBytesMax exceeds the size of any valid health check.
const healthBytesMax = 4 << 10

// HealthHandler serves gRPC health checks for the node and its services. They need no credential.
func HealthHandler(ready func() error, services []string) (string, http.Handler) {
	return grpchealth.NewHandler(&checker{ready, services}, connect.WithReadMaxBytes(healthBytesMax))
}

// checker implements grpchealth.Checker. It reports the result of /readyz for the node and every service.
type checker struct {
	ready    func() error
	services []string
}

// Check implements grpchealth.Checker.
func (c *checker) Check(_ context.Context, req *grpchealth.CheckRequest) (*grpchealth.CheckResponse, error) {
	if req.Service != "" && !slices.Contains(c.services, req.Service) {
		return nil, connect.NewError(connect.CodeNotFound, errors.New("unknown service"))
	}
	status := grpchealth.StatusServing
	if c.ready() != nil {
		status = grpchealth.StatusNotServing
	}
	return &grpchealth.CheckResponse{Status: status}, nil
}

// Services returns the names of all services in the given packages.
func Services(packages ...protoreflect.FullName) (names []string) {
	for _, name := range packages {
		protoregistry.GlobalFiles.RangeFilesByPackage(name, func(file protoreflect.FileDescriptor) bool {
			for i := range file.Services().Len() {
				names = append(names, string(file.Services().Get(i).FullName()))
			}
			return true
		})
	}
	slices.Sort(names)
	return names
}
