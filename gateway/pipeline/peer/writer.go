package peer

import (
	"context"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// A writer encodes and writes a link's messages. It reuses its buffers from one message to the next.
type writer struct {
	link    *link
	ops     []*operation
	ids     []uint64
	message internalv1.ExchangeRequest
	spare   []*internalv1.PeerOperation
}

// write sends dequeued operations as one message, omitting those that were canceled or have expired. It takes ownership of
// the operations, and fails any that it cannot send. An error means that the session accepts no more writes.
func (w *writer) write(s *session, ops []*operation) error {
	w.ops = ops
	defer func() { clear(w.ops) }() // do not retain the operations while the link is idle

	now := time.Now()
	wanted := ops[:0]
	var dropped []*operation
	for _, op := range ops {
		switch {
		case !op.take():
			dropped = append(dropped, op)
		case now.After(op.deadline):
			op.fail(context.DeadlineExceeded)
			dropped = append(dropped, op)
		default:
			wanted = append(wanted, op)
		}
	}
	w.link.landed(dropped)
	if len(wanted) == 0 && len(ops) > 0 {
		return nil
	}

	if err := s.over(); err != nil {
		failAll(wanted, err)
		w.link.landed(wanted)
		return err
	}

	w.ids = s.register(wanted, w.ids[:0])
	err := s.stream.Send(w.encode(wanted, now))
	for _, op := range w.message.GetOperations() {
		op.Command, op.Queries, op.TraceParents = nil, nil, nil
	}
	if err != nil {
		err = unreachable(s.node, err)
	}
	s.wrote(wanted, w.ids, err)
	return err
}

func failAll(ops []*operation, err error) {
	for _, op := range ops {
		op.fail(err)
	}
}

// encode builds the message for operations that have been registered with the session.
func (w *writer) encode(ops []*operation, now time.Time) *internalv1.ExchangeRequest {
	for len(w.spare) < len(ops) {
		w.spare = append(w.spare, &internalv1.PeerOperation{})
	}
	w.message.Operations = w.spare[:len(ops)]
	for i, op := range ops {
		op.encode(w.ids[i], now, w.spare[i])
	}
	return &w.message
}
