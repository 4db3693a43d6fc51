package connectapi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
)

// watchHandler serves flotilla.v1.WatchService.
type watchHandler struct{ *API }

// Watch implements WatchService.
func (h *watchHandler) Watch(ctx context.Context, stream *connect.BidiStream[flotillav1.WatchRequest, flotillav1.WatchResponse]) error {
	h.setStreamHeaders(stream.ResponseHeader())
	return h.watchAll(ctx, stream.Receive, stream.Send)
}

// watchesManyMax is the maximum number of watches in a WatchMany request.
const watchesManyMax = 1000

// WatchMany implements WatchService.
func (h *watchHandler) WatchMany(ctx context.Context, req *flotillav1.WatchManyRequest, stream *connect.ServerStream[flotillav1.WatchManyResponse]) error {
	if n := len(req.GetWatches()); n == 0 || n > watchesManyMax {
		return &mvcc.InvalidError{Field: "watches", Message: fmt.Sprintf("must contain 1 to %d watches", watchesManyMax)}
	}
	h.setStreamHeaders(stream.ResponseHeader())
	left := req.GetWatches()
	return h.watchAll(ctx, func() (*flotillav1.WatchRequest, error) {
		if len(left) == 0 {
			return nil, io.EOF
		}
		create := left[0]
		left = left[1:]
		return &flotillav1.WatchRequest{Request: &flotillav1.WatchRequest_Create{Create: create}}, nil
	}, func(response *flotillav1.WatchResponse) error {
		return stream.Send(&flotillav1.WatchManyResponse{Watch: response})
	})
}

// watchAll handles requests on a second goroutine, and sends responses until the last watch ends.
func (h *watchHandler) watchAll(ctx context.Context, receive func() (*flotillav1.WatchRequest, error), send func(*flotillav1.WatchResponse) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watches := h.newWatches(ctx)
	defer watches.Close()
	defer h.Watches.Add(watches.Watches)()
	go func() { // exits with the RPC, because receive then fails
		if err := receiveWatches(ctx, receive, watches); errors.Is(err, io.EOF) {
			watches.EndAfter(io.EOF)
		} else {
			cancel(err)
		}
	}()
	err := h.send(ctx, watches, send)
	if errors.Is(err, io.EOF) { // the client closed its side and has no watches left
		return nil
	}
	return err
}

// receiveWatches handles requests until receive fails.
func receiveWatches(ctx context.Context, receive func() (*flotillav1.WatchRequest, error), watches *route.Watches) (err error) {
	defer intercept.Recovered(&err)
	for {
		if err := watches.Room(ctx); err != nil {
			return err
		}
		message, err := receive()
		if err != nil {
			return err
		}
		switch request := message.GetRequest().(type) {
		case *flotillav1.WatchRequest_Create:
			watches.Create(ctx, request.Create)
		case *flotillav1.WatchRequest_Cancel:
			watches.Cancel(request.Cancel.GetWatchId())
		case *flotillav1.WatchRequest_Progress:
			watches.Progress(request.Progress.GetWatchId())
		default:
			watches.Refuse(0, &mvcc.InvalidError{Field: "request", Message: "one of create, cancel and progress must be set"})
		}
	}
}

// WatchOne implements WatchService.
func (h *watchHandler) WatchOne(ctx context.Context, req *flotillav1.WatchOneRequest, stream *connect.ServerStream[flotillav1.WatchOneResponse]) error {
	h.setStreamHeaders(stream.ResponseHeader())
	watches := h.newWatches(ctx)
	defer watches.Close()
	defer h.Watches.Add(watches.Watches)()
	create := req.GetWatch()
	if create == nil {
		create = &flotillav1.WatchCreate{}
	}
	create.WatchId = 0
	if err := watches.CreateOne(ctx, create); err != nil {
		return err
	}
	err := h.send(ctx, watches, func(response *flotillav1.WatchResponse) error {
		if err := stream.Send(&flotillav1.WatchOneResponse{Watch: response}); err != nil {
			return err
		}
		if response.GetCanceled() {
			return io.EOF
		}
		return nil
	})
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// silenceHeader reports roughly how many seconds a healthy stream can stay silent.
const silenceHeader = "Flotilla-Silence-Max"

// setStreamHeaders announces the heartbeat interval, and stops nginx from buffering events.
func (h *watchHandler) setStreamHeaders(header http.Header) {
	header.Set("X-Accel-Buffering", "no")
	header.Set(silenceHeader, strconv.FormatFloat(h.WatchSilenceMax.Seconds(), 'f', -1, 64))
}

func (h *watchHandler) newWatches(ctx context.Context) *route.Watches {
	return h.Exec.NewWatches(ctx, watch.StreamConfig{
		ProgressInterval: h.WatchProgressInterval, SilenceMax: h.WatchSilenceMax, Unasked: true, StillValid: h.Authenticator.StillValid,
	})
}

// send sends watch responses until the watches end or the client disconnects.
func (h *watchHandler) send(ctx context.Context, watches *route.Watches, send func(*flotillav1.WatchResponse) error) error {
	stall := intercept.NewStall(ctx, h.StallMax)
	defer stall.Close()
	var responses []watch.Answer
	for {
		var err error
		if responses, err = watches.Next(ctx, responses[:0]); err != nil {
			return err
		}
		for i := range responses {
			response := h.responseOf(ctx, &responses[i])
			if err := stall.Send(func() error { return send(response) }); err != nil {
				return err
			}
		}
		clear(responses) // frees sent events while the stream is idle
	}
}

// responseOf converts a watch response to its API form.
func (h *watchHandler) responseOf(ctx context.Context, a *watch.Answer) *flotillav1.WatchResponse {
	response := &flotillav1.WatchResponse{
		WatchId: a.WatchID, Revision: uint64(a.Revision), Created: a.Created && !a.Canceled,
		Canceled: a.Canceled, ResumeRevision: uint64(a.Resume), Fragment: a.Fragment,
	}
	if a.Err != nil {
		response.Error = intercept.OperationError(ctx, a.Err)
	}
	if len(a.Events) > 0 {
		response.Events = make([]*flotillav1.Event, len(a.Events))
		for i, e := range a.Events {
			response.Events[i] = watch.EventProto(e, a.PrevKV)
		}
	}
	return response
}
