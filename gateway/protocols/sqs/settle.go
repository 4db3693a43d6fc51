package sqs

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// SQS lets a worker delete a message, or change its visibility, even after the visibility timeout has expired. Without that rule,
// a slow worker's message would be redelivered forever. A QueueService receipt is no longer valid after the timeout, so the code
// in this file retries such entries by message ID. FIFO queues are an exception, and reject an expired receipt handle.

func (c *call) deleteMessages(ctx context.Context, name string, entries []entry) ([]error, error) {
	s, err := c.begin(ctx, name, entries)
	if err != nil {
		return nil, err
	}

	err = s.inTime(func(*entry) bool { return true }, func(receipts []string) ([]*flotillav1.ReceiptResult, error) {
		done, err := route.Do[*flotillav1.AckMessagesResponse](ctx, c.exec, &flotillav1.AckMessagesRequest{Namespace: c.namespace, Queue: name, Receipts: receipts})
		return done.GetResults(), err
	})
	if err != nil {
		return nil, err
	}

	return s.errs, s.late(ctx, func(q known, e *entry, h handle) error {
		if q.fifo {
			found, err := route.Do[*flotillav1.GetMessageResponse](ctx, c.exec, &flotillav1.GetMessageRequest{Namespace: c.namespace, Queue: name, Id: h.number, CameBack: h.back})
			if found.GetMessage() != nil {
				return expired(e)
			}
			return err // the message no longer exists, so the deletion succeeds unless the lookup itself failed
		}
		_, err := route.Do[*flotillav1.CancelMessageResponse](ctx, c.exec, &flotillav1.CancelMessageRequest{Namespace: c.namespace, Queue: name, Id: h.number, CameBack: h.back})
		if isOutOfReach(err) {
			return nil // as in SQS, succeed if the message was already deleted or another worker has received it
		}
		return err
	})
}

func (c *call) changeVisibilities(ctx context.Context, name string, entries []entry) ([]error, error) {
	s, err := c.begin(ctx, name, entries)
	if err != nil {
		return nil, err
	}

	var times []int
	for i := range entries {
		if entries[i].VisibilityTimeout == nil && entries[i].ID != "" { // the AWS SDK for Go omits a timeout of 0 in batch entries
			entries[i].VisibilityTimeout = new(0)
		}
		given := entries[i].VisibilityTimeout
		if given == nil {
			s.errs[i] = cmp.Or(s.errs[i], missing(visibilityTimeout))
		} else if s.errs[i] = cmp.Or(s.errs[i], checkVisibility(given)); !slices.Contains(times, *given) {
			times = append(times, *given)
		}
	}

	for _, n := range times {
		err := s.inTime(func(e *entry) bool { return *e.VisibilityTimeout == n }, func(receipts []string) ([]*flotillav1.ReceiptResult, error) {
			return c.hide(ctx, name, receipts, seconds(n))
		})
		if err != nil {
			return nil, err
		}
	}

	return s.errs, s.late(ctx, func(q known, e *entry, h handle) error {
		if q.fifo {
			return expired(e)
		}
		_, err := route.Do[*flotillav1.RescheduleMessageResponse](ctx, c.exec, &flotillav1.RescheduleMessageRequest{
			Namespace: c.namespace, Queue: name, Id: h.number, CameBack: h.back, Delay: durationpb.New(seconds(*e.VisibilityTimeout)),
		})
		if isOutOfReach(err) {
			return invalid("ReceiptHandle", e.ReceiptHandle, "Message does not exist or is not available for visibility timeout change.")
		}
		return err
	})
}

// hide restarts the visibility timeout of messages with the given duration. If the duration is 0, it nacks the messages instead.
func (c *call) hide(ctx context.Context, name string, receipts []string, visibility time.Duration) ([]*flotillav1.ReceiptResult, error) {
	if visibility == 0 {
		done, err := route.Do[*flotillav1.NackMessagesResponse](ctx, c.exec, &flotillav1.NackMessagesRequest{Namespace: c.namespace, Queue: name, Receipts: receipts})
		return done.GetResults(), err
	}
	done, err := route.Do[*flotillav1.ExtendMessagesResponse](ctx, c.exec, &flotillav1.ExtendMessagesRequest{
		Namespace: c.namespace, Queue: name, Receipts: receipts, Visibility: durationpb.New(visibility),
	})
	return done.GetResults(), err
}

func expired(e *entry) error {
	return invalid("ReceiptHandle", e.ReceiptHandle, "The receipt handle has expired.")
}

func isOutOfReach(err error) bool {
	return refusedFor(err, flotillav1.Reason_REASON_MESSAGE_NOT_FOUND) || refusedFor(err, flotillav1.Reason_REASON_MESSAGE_IN_FLIGHT)
}

// settlement holds the entries of one call that deletes messages or changes their visibility, along with each entry's decoded
// receipt handle and error.
type settlement struct {
	call    *call
	name    string
	entries []entry
	handles []handle
	errs    []error
}

func (c *call) begin(ctx context.Context, name string, entries []entry) (*settlement, error) {
	s := &settlement{c, name, entries, make([]handle, len(entries)), make([]error, len(entries))}
	for i := range entries {
		s.handles[i], s.errs[i] = c.parseHandle(name, entries[i].ReceiptHandle)
	}
	if err := c.principal.Check(tenancy.ActionQueueReceive, c.namespace, tenancy.OneKey([]byte(name))); err != nil {
		return nil, err
	}
	return s, c.checkCachedTransport(ctx, name)
}

// inTime sends one request with the receipts of the selected entries, and records the error of each entry. Entries that have
// already failed are skipped. A receipt works only until its visibility timeout expires. Entries with expired receipts are
// handled afterward by settlement.late.
func (s *settlement) inTime(chosen func(*entry) bool, ask func(receipts []string) ([]*flotillav1.ReceiptResult, error)) error {
	var receipts []string
	var places []int
	for i := range s.entries {
		if s.errs[i] == nil && chosen(&s.entries[i]) {
			receipts, places = append(receipts, s.handles[i].receipt), append(places, i)
		}
	}
	if len(receipts) == 0 {
		return nil
	}
	results, err := ask(receipts)
	for j, r := range results {
		if r.GetError() != nil {
			s.errs[places[j]] = apierr.FromProto(r.GetError())
		}
	}
	return err
}

// late calls the given function for each entry that failed because its receipt has expired. If any entry has failed, late first
// checks that the queue exists, so that a missing queue fails the whole call.
func (s *settlement) late(ctx context.Context, try func(known, *entry, handle) error) error {
	if cmp.Or(s.errs...) == nil {
		return nil
	}
	q, err := s.call.learn(ctx, s.name)
	if err != nil {
		return err
	}
	for i := range s.entries {
		if refusedFor(s.errs[i], flotillav1.Reason_REASON_RECEIPT_STALE) {
			s.errs[i] = try(q, &s.entries[i], s.handles[i])
		}
	}
	return nil
}
