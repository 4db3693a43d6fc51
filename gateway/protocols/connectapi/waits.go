package connectapi

import (
	"context"
	"math"
	"sync"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// waitsMessageMax is the most waits or results in one message.
	waitsMessageMax = 1000
	// waitMessageBytes is the size at which a message of results is full.
	waitMessageBytes = 256 << 10
	// unsentResultsMax is the number of unsent results at which the stream stops reading requests.
	unsentResultsMax = 10_000
)

// waitHandler serves flotilla.v1.WaitService.
type waitHandler struct{ *API }

// Await implements WaitService. The call's goroutine starts waits, and a second one sends their results in batches.
func (h *waitHandler) Await(ctx context.Context, stream *connect.BidiStream[flotillav1.AwaitRequest, flotillav1.AwaitResponse]) error {
	end, err := h.openWaitStream(ctx)
	if err != nil {
		return err
	}
	defer end()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stall := intercept.NewStall(ctx, h.StallMax)
	defer stall.Close()
	share := h.Unread.Open(principalOf(ctx).Tenant)
	defer share.Close()
	results := unread.NewQueue[*flotillav1.WaitResult](math.MaxInt, share)
	waits := h.Exec.NewWaits(ctx, share, results)
	var sending sync.WaitGroup
	defer sending.Wait() // the final status must not be written during a send
	defer results.Close()
	defer waits.Close()
	sending.Go(func() {
		defer results.End(errOver)
		cancel(results.Send(waitMessageBytes, func(batch []*flotillav1.WaitResult) error {
			if err := h.Authenticator.StillValid(ctx); err != nil { // a revoked credential gets no further changes
				return err
			}
			for { // an empty batch is a heartbeat
				n := min(len(batch), waitsMessageMax)
				err := stall.Send(func() error { return stream.Send(&flotillav1.AwaitResponse{Results: batch[:n]}) })
				if batch = batch[n:]; err != nil || len(batch) == 0 {
					return err
				}
			}
		}))
	})
	return intercept.ReceiveEach(ctx, stream.Receive, func(message *flotillav1.AwaitRequest) error {
		if n := len(message.GetWaits()); n > waitsMessageMax {
			return &tenancy.TooLargeError{Limit: "waits of a message", Value: uint64(n), Max: waitsMessageMax}
		}
		if len(message.GetWaits()) == 0 && len(message.GetCancelIds()) == 0 {
			results.Sign()
		}
		if results.Wait(ctx, func(l unread.Load) bool { return l.Unsent < unsentResultsMax }) != nil {
			return context.Cause(ctx)
		}
		for _, wait := range message.GetWaits() {
			waits.Begin(wait)
		}
		for _, id := range message.GetCancelIds() {
			waits.Cancel(id)
		}
		return nil
	})
}
