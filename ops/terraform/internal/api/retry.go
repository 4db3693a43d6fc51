package api

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/flotillakv/flotilla/internal/pacing"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// A call is retried for long enough to outlast a leader election.
const (
	attemptTimeout = 20 * time.Second
	retryPeriod    = 45 * time.Second
	backoffMin     = 100 * time.Millisecond
	backoffMax     = 3 * time.Second
)

// retry repeats a call that failed temporarily, unless that could apply it twice.
//
// Terraform cancels ctx on the first Ctrl-C, and waits for the result. That stops the retries but not an attempt,
// because the server may already have created an object that the state must record.
func retry(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		reads := req.Spec().IdempotencyLevel == connect.IdempotencyNoSideEffects
		idempotent, mayBeApplied := reads || setRequestID(req), false
		deadline := time.Now().Add(retryPeriod)
		backoff := pacing.Backoff{First: backoffMin, Max: backoffMax}
		for n := 0; ; n++ {
			attempt, cancel := context.WithTimeout(context.WithoutCancel(ctx), attemptTimeout)
			response, err := next(attempt, req)
			cancel()
			if err == nil {
				return response, nil
			}
			unknown := outcomeUnknown(err)
			if mayBeApplied = mayBeApplied || unknown && !reads; mayBeApplied {
				err = fmt.Errorf("%w: the change may have been applied, so check before you apply again", err)
			}
			if unknown && !idempotent {
				return nil, err
			}
			asked := info(err).GetRetryAfter()
			delay := max(backoff.Delay(n), asked.AsDuration())
			if temporary := unknown || asked != nil || notSent(err); !temporary || time.Until(deadline) < delay {
				return nil, err
			}
			if !pacing.Sleep(ctx, delay) {
				return nil, err
			}
		}
	}
}

// setRequestID reports false if the request has no idempotency key.
func setRequestID(req connect.AnyRequest) bool {
	message, ok := req.Any().(proto.Message)
	if !ok {
		return false
	}
	field := message.ProtoReflect().Descriptor().Fields().ByName("request_id")
	if field != nil {
		message.ProtoReflect().Set(field, protoreflect.ValueOfString(rand.Text()))
	}
	return field != nil
}

func outcomeUnknown(err error) bool {
	if info(err) != nil {
		return HasReason(err, flotillav1.Reason_REASON_OUTCOME_UNKNOWN, flotillav1.Reason_REASON_DEADLINE_EXCEEDED)
	}
	code := connect.CodeOf(err)
	return (code == connect.CodeUnavailable || code == connect.CodeDeadlineExceeded) && !notSent(err)
}

func notSent(err error) bool {
	failure, ok := errors.AsType[*net.OpError](err)
	return ok && failure.Op == "dial"
}
