package connectapi

import (
	"context"
	"errors"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// leaseHandler serves flotilla.v1.LeaseService.
type leaseHandler struct {
	flotillav1connect.UnimplementedLeaseServiceHandler // serveRequests serves the rest
	*API
}

// renewalsOfStreamMax is the number of pending requests at which a stream stops reading.
const renewalsOfStreamMax = 64

// KeepAliveStream implements LeaseService. Requests run concurrently so that they can share a command. A second
// goroutine sends the responses in order.
func (h *leaseHandler) KeepAliveStream(
	ctx context.Context, stream *connect.BidiStream[flotillav1.KeepAliveStreamRequest, flotillav1.KeepAliveStreamResponse],
) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	renewals := make(chan *renewal, renewalsOfStreamMax)
	sent := make(chan error, 1)
	stall := intercept.NewStall(ctx, h.StallMax)
	defer stall.Close()
	go func() {
		err := sendRenewals(renewals, func(response *flotillav1.KeepAliveStreamResponse) error {
			return stall.Send(func() error { return stream.Send(response) })
		})
		if err != nil {
			cancel(err)
		}
		sent <- err
	}()
	err := h.startRenewals(ctx, stream.Receive, renewals)
	close(renewals)
	return errors.Join(<-sent, err) // a send error is the root cause
}

// renewal is one pending request.
type renewal struct {
	done     chan struct{} // closed when response or err is set
	response *flotillav1.KeepAliveResponse
	err      error
}

// sendRenewals sends responses in request order, until the first failure.
func sendRenewals(renewals <-chan *renewal, send func(*flotillav1.KeepAliveStreamResponse) error) (err error) {
	defer intercept.Recovered(&err)
	for r := range renewals {
		<-r.done
		if r.err != nil {
			return r.err
		}
		if err := send(&flotillav1.KeepAliveStreamResponse{KeepAlive: r.response}); err != nil {
			return err
		}
	}
	return nil
}

// startRenewals starts each request as it arrives.
func (h *leaseHandler) startRenewals(
	ctx context.Context, receive func() (*flotillav1.KeepAliveStreamRequest, error), renewals chan<- *renewal,
) error {
	return intercept.ReceiveEach(ctx, receive, func(message *flotillav1.KeepAliveStreamRequest) error {
		r := &renewal{done: make(chan struct{})}
		select {
		case renewals <- r:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		go h.renew(ctx, message.GetKeepAlive(), r)
		return nil
	})
}

// renew runs one request.
func (h *leaseHandler) renew(ctx context.Context, req *flotillav1.KeepAliveRequest, r *renewal) {
	defer close(r.done)
	defer intercept.Recovered(&r.err)
	if req == nil {
		r.err = &mvcc.InvalidError{Field: "keep_alive", Message: "must be set"}
		return
	}
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	r.response, r.err = route.Do[*flotillav1.KeepAliveResponse](ctx, h.Exec, req)
}
