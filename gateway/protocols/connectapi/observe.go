package connectapi

import (
	"cmp"
	"context"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// observeWait is the duration of each long poll.
const observeWait = 10 * time.Minute

// observers serves the streams of several services that return a state, and return it again after each change.
type observers struct {
	flotillav1connect.UnimplementedElectionServiceHandler
	flotillav1connect.UnimplementedRegistryServiceHandler
	flotillav1connect.UnimplementedConfigServiceHandler
	flotillav1connect.UnimplementedWorkGroupServiceHandler
	*API
}

// observe sends responses until the client disconnects. next blocks, and returns nil if nothing changed.
func observe[A any, M interface {
	*A
	proto.Message
}](ctx context.Context, o *observers, stream *connect.ServerStream[A], next func(context.Context) (M, error)) error {
	end, err := o.openWaitStream(ctx)
	if err != nil {
		return err
	}
	defer end()
	stream.ResponseHeader().Set("X-Accel-Buffering", "no") // stops nginx from buffering responses
	stall := intercept.NewStall(ctx, o.StallMax)
	defer stall.Close()
	hold := intercept.HoldOf(ctx)
	return intercept.Interruptible(ctx, func(ctx context.Context) error {
		for {
			response, err := next(ctx)
			if err = cmp.Or(context.Cause(ctx), err); err == nil && response != nil {
				err = sendHeld(hold, stall, response, func() error { return stream.Send(response) })
			}
			if err != nil {
				return err
			}
		}
	})
}

// Observe implements ElectionService.
func (o *observers) Observe(ctx context.Context, req *flotillav1.ObserveRequest, stream *connect.ServerStream[flotillav1.ObserveResponse]) error {
	ask := &flotillav1.LeaderRequest{
		Namespace: req.GetNamespace(), Name: req.GetName(), KnownVersion: req.KnownVersion, Wait: durationpb.New(observeWait),
	}
	return observe(ctx, o, stream, func(ctx context.Context) (*flotillav1.ObserveResponse, error) {
		state, err := route.Do[*flotillav1.LeaderResponse](ctx, o.Exec, ask)
		if err != nil || ask.KnownVersion != nil && ask.GetKnownVersion() == state.GetVersion() {
			return nil, err
		}
		ask.KnownVersion = new(state.GetVersion())
		return &flotillav1.ObserveResponse{Leader: state.GetLeader(), Version: state.GetVersion()}, nil
	})
}

// ObserveService implements RegistryService.
func (o *observers) ObserveService(ctx context.Context, req *flotillav1.ObserveServiceRequest, stream *connect.ServerStream[flotillav1.ObserveServiceResponse]) error {
	ask := &flotillav1.ResolveServiceRequest{
		Namespace: req.GetNamespace(), Service: req.GetService(), KnownVersion: req.KnownVersion, Wait: durationpb.New(observeWait),
	}
	return observe(ctx, o, stream, func(ctx context.Context) (*flotillav1.ObserveServiceResponse, error) {
		state, err := route.Do[*flotillav1.ResolveServiceResponse](ctx, o.Exec, ask)
		if err != nil || ask.KnownVersion != nil && ask.GetKnownVersion() == state.GetVersion() {
			return nil, err
		}
		ask.KnownVersion = new(state.GetVersion())
		return &flotillav1.ObserveServiceResponse{Version: state.GetVersion(), Instances: state.GetInstances()}, nil
	})
}

// ObserveConfigs implements ConfigService.
func (o *observers) ObserveConfigs(ctx context.Context, req *flotillav1.ObserveConfigsRequest, stream *connect.ServerStream[flotillav1.ObserveConfigsResponse]) error {
	ask := &flotillav1.FetchConfigsRequest{
		Namespace: req.GetNamespace(), Names: req.GetNames(), Subject: req.GetSubject(), Labels: req.GetLabels(), KnownSerials: req.GetKnownSerials(),
		Wait: durationpb.New(observeWait),
	}
	return observe(ctx, o, stream, func(ctx context.Context) (*flotillav1.ObserveConfigsResponse, error) {
		served, err := route.Do[*flotillav1.FetchConfigsResponse](ctx, o.Exec, ask)
		if err != nil || len(served.GetDocuments()) == 0 {
			return nil, err
		}
		ask.KnownSerials = knownSerials(ask, served.GetDocuments())
		return &flotillav1.ObserveConfigsResponse{Documents: served.GetDocuments()}, nil
	})
}

// GetConfigStatus implements ConfigService. It is not in the operation table, because it reads the memory of the nodes.
func (o *observers) GetConfigStatus(ctx context.Context, req *flotillav1.GetConfigStatusRequest) (*flotillav1.GetConfigStatusResponse, error) {
	return o.Exec.ConfigStatus(ctx, req)
}

// knownSerials returns the serials that the client has after receiving the documents.
func knownSerials(ask *flotillav1.FetchConfigsRequest, served []*flotillav1.ConfigDocument) []uint64 {
	known := make([]uint64, len(ask.GetNames()))
	copy(known, ask.GetKnownSerials())
	next := 0
	for i, name := range ask.GetNames() { // documents are in the order of the names
		if next < len(served) && served[next].GetName() == name {
			known[i] = served[next].GetSerial()
			next++
		}
	}
	return known
}

// ObserveAssignment implements WorkGroupService.
func (o *observers) ObserveAssignment(ctx context.Context, req *flotillav1.ObserveAssignmentRequest, stream *connect.ServerStream[flotillav1.ObserveAssignmentResponse]) error {
	ask := &flotillav1.AwaitAssignmentRequest{
		Namespace: req.GetNamespace(), Name: req.GetName(), Token: req.GetToken(), KnownVersion: req.KnownVersion, Wait: durationpb.New(observeWait),
	}
	return observe(ctx, o, stream, func(ctx context.Context) (*flotillav1.ObserveAssignmentResponse, error) {
		state, err := route.Do[*flotillav1.AwaitAssignmentResponse](ctx, o.Exec, ask)
		if err != nil || ask.KnownVersion != nil && ask.GetKnownVersion() == state.GetVersion() {
			return nil, err
		}
		ask.KnownVersion = new(state.GetVersion())
		return &flotillav1.ObserveAssignmentResponse{Version: state.GetVersion(), Partitions: state.GetPartitions(), Replaced: state.GetReplaced(), Settings: state.GetSettings()}, nil
	})
}
