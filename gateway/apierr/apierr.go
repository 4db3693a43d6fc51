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

// response is an error as the API tells it.
type response struct {
	code    connect.Code
	status  int
	message string
	info    *flotillav1.ErrorInfo
}

// find returns what the API tells of err. requestID is told only with faults of the
// platform.
func find(err error, requestID string) response {
	if t, ok := errors.AsType[*publicError](err); ok {
		err = t.cause // it was told already: the same again
	}
	described, ok := explain(err)
	if !ok {
		described = refusal.Error{
			Reason: flotillav1.Reason_REASON_INTERNAL, Code: codes.Internal,
			What: "internal server error",
		}
		if requestID != "" {
			described.What += ". When you report it, include request ID " + requestID
		}
	}
	converted := described.Proto()
	return response{
		code: connect.Code(described.Code), status: cmp.Or(described.HTTPStatus, httpStatus(described.Code)),
		message: refusal.Reword(converted.GetMessage()), info: converted.GetInfo(),
	}
}

// explain returns what callers are told of err: what it says itself, or the table. It is
// false for a fault.
func explain(err error) (refusal.Error, bool) {
	// An outcome that is unknown stays so, whatever refusal it came of.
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
				What: what, Advice: r.advice, RetryAfter: r.retryAfter,
			}, true
		}
	}
	return refusal.Error{}, false
}

// ToConnect returns err as the API tells it, with flotilla.v1.ErrorInfo as a
// detail; when there is a time to wait, also google.rpc.RetryInfo, and the header
// Retry-After (in gRPC a trailer) for proxies and clients that know HTTP alone. The
// id of the request is told with faults of the platform; empty is none. The result
// unwraps to err, for logs.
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

// ToProto returns err as one operation of a batch or pipeline tells it: what
// ToConnect tells, without its cost.
func ToProto(err error, requestID string) *flotillav1.Error {
	a := find(err, requestID)
	return &flotillav1.Error{Code: uint32(a.code), Message: a.message, Info: a.info}
}

// FromProto is the error of one member of a batch as an error by itself.
func FromProto(p *flotillav1.Error) error {
	facts := make(refusal.Facts, len(p.GetInfo().GetMetadata()))
	for name, value := range p.GetInfo().GetMetadata() {
		facts[name] = value
	}
	finer := map[flotillav1.Reason]int{ // what it has lost on its way through the answer
		flotillav1.Reason_REASON_RECEIPT_STALE: http.StatusGone, flotillav1.Reason_REASON_TOO_LARGE: http.StatusRequestEntityTooLarge,
	}
	return &refusal.Error{
		Reason: p.GetInfo().GetReason(), Code: codes.Code(p.GetCode()), HTTPStatus: finer[p.GetInfo().GetReason()], What: p.GetMessage(), Facts: facts, RetryAfter: p.GetInfo().GetRetryAfter().AsDuration(),
	}
}

// CodeOf returns the code with which the API tells err. It costs less than telling it.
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

// IsInternal says whether err is a fault of the platform, which callers are not
// told: whoever answers must log it.
func IsInternal(err error) bool { return ReasonOf(err) == flotillav1.Reason_REASON_INTERNAL }

// HTTPStatus returns the status of plain HTTP. It is finer than the one that
// the RPC code has: 412 for a precondition, 410 for a compacted revision, 413
// for what is too large, 507 for a full disk.
func HTTPStatus(err error) int { return find(err, "").status }
