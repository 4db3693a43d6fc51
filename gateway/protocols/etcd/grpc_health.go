package etcd

import (
	"context"
	"time"

	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/flotillakv/flotilla/internal/scheduling/waitlock"
)

// healthEvery is how often readiness is polled for health watches.
const healthEvery = time.Second

// healthServer serves gRPC health checks with the result of GET /readyz. As in etcd, it reports only on the whole server, not
// on individual services.
type healthServer struct {
	*health.Server
	ready func() error
	// looking serializes updates, so that an older result cannot overwrite a newer one.
	looking waitlock.Mutex
}

func newHealthServer(ready func() error) *healthServer {
	h := &healthServer{Server: health.NewServer(), ready: ready}
	h.look()
	return h
}

// look updates the status and notifies the health watches of any change.
func (h *healthServer) look() {
	h.looking.Lock()
	defer h.looking.Unlock()
	status := grpc_health_v1.HealthCheckResponse_SERVING
	if h.ready() != nil {
		status = grpc_health_v1.HealthCheckResponse_NOT_SERVING
	}
	h.SetServingStatus("", status)
}

// follow polls readiness until the server starts to shut down.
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
