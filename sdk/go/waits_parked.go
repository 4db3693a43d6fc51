package flotilla

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/types/known/anypb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// parkedOutcomeMax is how long a canceled receive waits for the server to say whether it was too late.
const parkedOutcomeMax = time.Second

// park sends a receive as a wait, without retries. Canceling ctx makes the server respond at once. If there is neither a response
// nor an error, the receive may have been applied, and the caller must repeat it. errNoStream means that it was not sent.
func (w *waits) park(ctx context.Context, namespace string, request *anypb.Any) (*anypb.Any, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	index, release := w.endpoints.bind(namespace, cancel)
	defer release()
	s, err := w.session(index)
	if err != nil {
		return nil, errors.Join(errNoStream, err)
	}
	id, answered := s.begin(&flotillav1.Wait{Request: request, TraceParent: w.tracing.parent(ctx)})
	defer s.giveUp(id)
	select {
	case result := <-answered:
		return result.GetAnswer(), nil
	case <-ctx.Done():
	}
	s.interrupt(id)
	late := time.NewTimer(parkedOutcomeMax)
	defer late.Stop()
	select {
	case result := <-answered:
		return result.GetAnswer(), nil
	case <-late.C:
		return nil, nil
	}
}

// interrupt cancels a wait, but still accepts its result.
func (s *waitSession) interrupt(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cancels = append(s.cancels, id)
	s.wake()
}
