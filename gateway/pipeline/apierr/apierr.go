package apierr

import (
	"cmp"
	"errors"
	"net/http"

	"connectrpc.com/connect"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// response is an error in its API form.
type response struct {
	code    connect.Code
	status  int
	message string
	info    *flotillav1.ErrorInfo
}

// find returns the API form of err. Only internal errors include requestID.
func find(err error, requestID string) response {
	if t, ok := errors.AsType[*publicError](err); ok {
		err = t.cause // already converted
	}
	described, ok := explain(err)
	if !ok {
		described = refusal.Error{
			Reason: flotillav1.Reason_REASON_INTERNAL, Code: codes.Internal,
			Message: "internal server error",
		}
		if requestID != "" {
			described.Message += ". When you report it, include request ID " + requestID
		}
	}
	converted := described.Proto()
	return response{
		code: connect.Code(described.Code), status: cmp.Or(described.HTTPStatus, httpStatus(described.Code)),
		message: refusal.Reword(converted.GetMessage()), info: converted.GetInfo(),
	}
}

// explain returns the error's own description, or its row in the table. It returns false for an internal
// error.
func explain(err error) (refusal.Error, bool) {
	// An unknown outcome takes precedence over any error that it wraps.
	if !errors.Is(err, shards.ErrOutcomeUnknown) {
		if described, ok := refusal.Of(err); ok {
			return described, true
		}
	}
	for i := range table {
		r := &table[i]
		if what, ok := r.match(err); ok {
			return refusal.Error{
				Reason: r.reason, Code: codes.Code(r.code), HTTPStatus: r.status,
				Message: what, Advice: r.advice, RetryAfter: r.retryAfter,
			}, true
		}
	}
	return refusal.Error{}, false
}

// ToConnect converts err to an API error with a flotilla.v1.ErrorInfo detail. A retry delay adds
// google.rpc.RetryInfo and, for plain HTTP proxies and clients, a Retry-After header (a trailer in gRPC).
// Internal errors include requestID, if set. The result unwraps to err, for logs.
func ToConnect(err error, requestID string) *connect.Error {
	a := find(err, requestID)
	e := connect.NewError(a.code, &publicError{message: a.message, cause: err})
	addDetail(e, a.info)
	if after := a.info.GetRetryAfter(); after != nil {
		addDetail(e, &errdetails.RetryInfo{RetryDelay: after})
		e.Meta().Set(retryAfterHeader, wholeSeconds(after.AsDuration()))
	}
	return e
}

func addDetail(e *connect.Error, message proto.Message) {
	// Encoding does not fail, see validText.
	if detail, err := connect.NewErrorDetail(message); err == nil {
		e.AddDetail(detail)
	}
}

// publicError shows a caller the message and a log the cause.
type publicError struct {
	message string
	cause   error
}

func (t *publicError) Error() string { return t.message }
func (t *publicError) Unwrap() error { return t.cause }

// ToProto is a cheaper ToConnect for one operation of a batch or pipeline.
func ToProto(err error, requestID string) *flotillav1.Error {
	a := find(err, requestID)
	return &flotillav1.Error{Code: uint32(a.code), Message: a.message, Info: a.info}
}

// FromProto converts the error of a batch element to a Go error.
func FromProto(p *flotillav1.Error) error {
	facts := make(refusal.Metadata, len(p.GetInfo().GetMetadata()))
	for name, value := range p.GetInfo().GetMetadata() {
		facts[name] = value
	}
	finer := map[flotillav1.Reason]int{ // the response does not carry the HTTP status
		flotillav1.Reason_REASON_RECEIPT_STALE: http.StatusGone, flotillav1.Reason_REASON_TOO_LARGE: http.StatusRequestEntityTooLarge,
	}
	return &refusal.Error{
		Reason: p.GetInfo().GetReason(), Code: codes.Code(p.GetCode()), HTTPStatus: finer[p.GetInfo().GetReason()], Message: p.GetMessage(), Metadata: facts, RetryAfter: p.GetInfo().GetRetryAfter().AsDuration(),
	}
}

// CodeOf returns the API code of err without building the message.
func CodeOf(err error) connect.Code {
	if t, ok := errors.AsType[*publicError](err); ok {
		err = t.cause
	}
	described, ok := explain(err)
	if !ok {
		return connect.CodeInternal
	}
	return connect.Code(described.Code)
}

// ReasonOf returns why err is an error. REASON_INTERNAL is a fault of the
// platform.
func ReasonOf(err error) flotillav1.Reason { return find(err, "").info.GetReason() }

// IsInternal reports whether err is an internal error. Clients do not see its text, so the handler must log
// it.
func IsInternal(err error) bool { return ReasonOf(err) == flotillav1.Reason_REASON_INTERNAL }

// HTTPStatus returns the plain HTTP status, which is more specific than the RPC code: 412 for a failed
// precondition, 410 for a compacted revision, 413 for an oversized request, 507 for a full disk.
func HTTPStatus(err error) int { return find(err, "").status }
