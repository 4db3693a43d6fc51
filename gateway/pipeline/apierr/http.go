package apierr

import (
	"net/http"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/encoding/protojson"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// retryAfterHeader holds the retry delay in whole seconds.
const retryAfterHeader = "Retry-After"

// ErrNoSuchPath means that the request's path is unknown.
var ErrNoSuchPath = &refusal.Error{
	Reason: flotillav1.Reason_REASON_UNIMPLEMENTED, Code: codes.Unimplemented, HTTPStatus: http.StatusNotFound,
	Message: "path not found",
	Advice: "keys are at /v1/kv/{key} and /v1/ns/{namespace}/kv/{key}, queues at /v1/queues/{queue}/messages, locks at /v1/locks/{lock}, " +
		"and RPCs at /flotilla.v1.{Service}/{Method}; write a slash in the name of a queue, lock or bucket as %2F; /openapi.json lists all paths",
}

// MethodError means that the path does not support the method.
type MethodError struct {
	// Allow are the methods that are, as the header of this name lists them.
	Allow string
	// Hint names another likely cause; it may be empty.
	Hint string
}

func (e *MethodError) Error() string { return "the method is not allowed here: use one of " + e.Allow }

// ClientError returns the client-facing error.
func (e *MethodError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_UNIMPLEMENTED, Code: codes.Unimplemented, HTTPStatus: http.StatusMethodNotAllowed, Advice: e.Hint,
	}
}

// WriteHTTP writes err as a plain HTTP response: flotilla.v1.Error as JSON, and the matching headers.
func WriteHTTP(w http.ResponseWriter, err error, requestID string) {
	WriteHTTPStatus(w, err, requestID, HTTPStatus(err))
}

// WriteHTTPStatus is like WriteHTTP, but overrides the error's status.
func WriteHTTPStatus(w http.ResponseWriter, err error, requestID string, status int) {
	a := find(err, requestID)
	body, encodeErr := protojson.Marshal(&flotillav1.Error{Code: uint32(a.code), Message: a.message, Info: a.info})
	if encodeErr != nil {
		body = []byte("{}") // it does not fail, see validText
	}
	header := w.Header()
	header.Set("Content-Type", "application/json")
	if after := a.info.GetRetryAfter(); after != nil {
		header.Set(retryAfterHeader, wholeSeconds(after.AsDuration()))
	}
	if status == http.StatusUnauthorized {
		header.Set("WWW-Authenticate", `Bearer realm="flotilla"`)
	}
	w.WriteHeader(status)
	_, _ = w.Write(append(body, '\n')) // a caller that went away is not our error
}

// httpStatus returns the default HTTP status for an RPC code.
func httpStatus(code codes.Code) int {
	switch code {
	case codes.InvalidArgument, codes.OutOfRange:
		return http.StatusBadRequest
	case codes.Unauthenticated:
		return http.StatusUnauthorized
	case codes.PermissionDenied:
		return http.StatusForbidden
	case codes.NotFound:
		return http.StatusNotFound
	case codes.AlreadyExists, codes.FailedPrecondition, codes.Aborted:
		return http.StatusConflict
	case codes.ResourceExhausted:
		return http.StatusTooManyRequests
	case codes.Unimplemented:
		return http.StatusNotImplemented
	case codes.Unavailable:
		return http.StatusServiceUnavailable
	case codes.DeadlineExceeded:
		return http.StatusGatewayTimeout
	case codes.Canceled:
		return statusClientGone
	default:
		return http.StatusInternalServerError
	}
}

// wholeSeconds rounds up, because 0 would mean no delay.
func wholeSeconds(d time.Duration) string {
	return strconv.FormatInt(int64((d+time.Second-1)/time.Second), 10)
}
