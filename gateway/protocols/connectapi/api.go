// Package connectapi serves the native API over Connect, gRPC and gRPC-Web.
//
// A unary operation on a namespace needs no handler: calls.go passes every request in the operation table to package
// route. The other files implement streams, batches and tokens.
package connectapi

import (
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/gateway/pipeline/top"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/gateway/pipeline/watching"
	"github.com/flotillakv/flotilla/gateway/services/admin"
	"github.com/flotillakv/flotilla/gateway/services/sso"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/proto/wire"
	"github.com/flotillakv/flotilla/tenancy"
)

// jsonBytesMax is the allowance for field names and punctuation in the largest JSON request.
const jsonBytesMax = 64 << 10

// API holds what the handlers share. gateway.Config documents the settings, and provides their defaults.
type API struct {
	*intercept.Middleware
	Exec     *route.Executor
	Catalog  *catalog.Catalog
	Unread   *unread.Answers
	Push     flotillav1connect.PushServiceHandler
	Triggers flotillav1connect.TriggerServiceHandler
	Quota    flotillav1connect.QuotaServiceHandler
	SSO      *sso.Service
	// Watches tracks the open watch streams, so that the server can close them when it stops.
	Watches *watching.Open

	ClusterID, Region                                string
	RequestBytesMax                                  int
	StallMax, WatchProgressInterval, WatchSilenceMax time.Duration
	APIURL                                           func(node string) string
	Ready                                            func() error

	waitStreams intercept.Streams
}

// Handler adds the services to mux, and returns the handler to serve in place of mux.
func (a *API) Handler(mux *http.ServeMux) http.Handler {
	messageBytesMax := a.RequestBytesMax/3*4 + jsonBytesMax
	options := connect.WithHandlerOptions(
		connect.WithInterceptors(connect.UnaryInterceptorFunc(releaseResponse)),
		a.Connect(),
		connect.WithInterceptors(connect.UnaryInterceptorFunc(useIdempotencyKey)),
		connect.WithReadMaxBytes(messageBytesMax),
		connect.WithCompressMinBytes(16<<10), // compressing small messages costs more than it saves
		connect.WithCodec(binaryCodec{}),
		intercept.StrictJSON(),
	)
	serveRequests(mux, a.Exec, options)
	observers := &observers{API: a}
	mux.Handle(flotillav1connect.NewKVServiceHandler(&kvHandler{API: a}, options))
	mux.Handle(flotillav1connect.NewLeaseServiceHandler(&leaseHandler{API: a}, options))
	mux.Handle(flotillav1connect.NewElectionServiceHandler(observers, options))
	mux.Handle(flotillav1connect.NewRegistryServiceHandler(observers, options))
	mux.Handle(flotillav1connect.NewConfigServiceHandler(observers, options))
	mux.Handle(flotillav1connect.NewWorkGroupServiceHandler(observers, options))
	mux.Handle(flotillav1connect.NewWaitServiceHandler(&waitHandler{a}, options))
	mux.Handle(flotillav1connect.NewWatchServiceHandler(&watchHandler{a}, options))
	mux.Handle(flotillav1connect.NewAuthServiceHandler(&authHandler{API: a}, options))
	mux.Handle(flotillav1connect.NewPushServiceHandler(a.Push, options))
	mux.Handle(flotillav1connect.NewTriggerServiceHandler(a.Triggers, options))
	mux.Handle(flotillav1connect.NewQuotaServiceHandler(a.Quota, options))
	mux.Handle(flotillav1connect.NewTopServiceHandler(top.Service{Tracker: a.Exec.Top(), Catalog: a.Catalog}, options))
	if a.SSO != nil {
		a.SSO.MountTenants(mux, a.Middleware, options)
	}
	mux.Handle(jwksPath, newJWKS(a.Catalog, time.Now, a.Log))
	mux.Handle(admin.SettingsHandler(a.Exec, a.Catalog, options))
	mux.Handle(admin.TenantHandler(a.Exec, a.Catalog, a.Authenticator, options))
	mux.Handle(HealthHandler(a.Ready, Services("flotilla.v1")))
	counted := limitInFlight(rewriteDecodeErrors(mux, a.Log), a.InFlight, messageBytesMax)
	return limitBodyTime(intercept.KeepCertificate(allowDuplex(CheckQuery(counted))), intercept.TimeoutMax+intercept.ReadSlack, a.Log)
}

// principalOf returns the caller, whom the middleware has authenticated before any handler runs.
func principalOf(ctx context.Context) *tenancy.Principal {
	principal, _ := tenancy.FromContext(ctx)
	return principal
}

// openWaitStream counts a stream of waits or observations until end is called. A tenant can have as many of these as
// watch streams, which cost about the same.
func (a *API) openWaitStream(ctx context.Context) (end func(), err error) {
	p := principalOf(ctx)
	usable := route.UsableWatches(p, p.Limits.WatchStreamsMax)
	end, ok := a.waitStreams.Open(p.Tenant, usable)
	if !ok {
		return nil, &tenancy.QuotaError{Limit: "watch_streams_max", Value: uint64(usable)}
	}
	return end, nil
}

// sendHeld sends a stream message, and counts it toward the response buffer until the client has read it.
func sendHeld(hold *unread.Hold, stall *intercept.Stall, message proto.Message, send func() error) error {
	if err := hold.Resize(wire.Size(message)); err != nil {
		return err
	}
	defer hold.Release()
	return stall.Send(send)
}
