package etcd

import (
	"context"
	"time"

	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/flotillakv/flotilla/internal/waitlock"
)

// healthEvery is how often it is looked whether the node still serves, for those who watch that.
const healthEvery = time.Second

// healthServer answers gRPC's health checks as GET /readyz does. Like etcd's it knows the server
// as a whole, and no services.
type healthServer struct {
	*health.Server
	ready func() error
	// looking keeps what was found earlier from being told later.
	looking waitlock.Mutex
}

func newHealthServer(ready func() error) *healthServer {
	h := &healthServer{Server: health.NewServer(), ready: ready}
	h.look()
	return h
}

// look has those who watch told what has changed.
func (h *healthServer) look() {
	h.looking.Lock()
	defer h.looking.Unlock()
	status := grpc_health_v1.HealthCheckResponse_SERVING
	if h.ready() != nil {
		status = grpc_health_v1.HealthCheckResponse_NOT_SERVING
	}
	h.SetServingStatus("", status)
}

// follow looks until the server begins to stop.
func (h *healthServer) follow(stopping <-chan struct{}) {
	ticker := time.NewTicker(healthEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			h.look()
		case <-stopping:
			return
		}
	}
}

// Check implements grpc_health_v1.HealthServer.
func (h *healthServer) Check(ctx context.Context, r *grpc_health_v1.HealthCheckRequest) (*grpc_health_v1.HealthCheckResponse, error) {
	h.look()
	return h.Server.Check(ctx, r) //nolint:wrapcheck // it is told as it is
}

// List implements grpc_health_v1.HealthServer.
func (h *healthServer) List(ctx context.Context, r *grpc_health_v1.HealthListRequest) (*grpc_health_v1.HealthListResponse, error) {
	h.look()
	return h.Server.List(ctx, r) //nolint:wrapcheck // it is told as it is
}

// Watch implements grpc_health_v1.HealthServer.
func (h *healthServer) Watch(r *grpc_health_v1.HealthCheckRequest, stream grpc_health_v1.Health_WatchServer) error {
	h.look()
	return h.Server.Watch(r, stream) //nolint:wrapcheck // it is told as it is
}
