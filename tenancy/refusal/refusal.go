// Package refusal lets an error declare the status code, reason and message that clients receive for it. The native API, the etcd
// API and forwarding between nodes all use that declaration, and treat an error without a declaration as an internal error. The
// package does not decide whether a request is retried.
//
// The state machine stores the errors of individual queue messages, so their text must never change.
// TestStoredErrorsNeverChange in shards/procedures/queue lists them. To improve such a text for clients, add a replacement
// to Reword instead.
package refusal

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Error is the client-facing form of an error, and can be used as an error itself. If code needs to inspect an
// error's fields, the error has its own type instead. Such a type provides its client-facing form with this method:
//
//	ClientError() refusal.Error
type Error struct {
	// Reason identifies the kind of error for programs.
	Reason flotillav1.Reason
	// Code is the status of an RPC.
	Code codes.Code
	// HTTPStatus is the status for plain HTTP requests. If it is 0, the status is derived from Code.
	HTTPStatus int
	// Message describes the problem. It defaults to the error's text.
	Message string
	// Advice suggests a fix.
	Advice string
	// Metadata holds machine-readable strings and numbers, by name.
	Metadata Metadata
	// RetryAfter is the minimum retry delay, or 0 if a retry is useless or unsafe.
	RetryAfter time.Duration
}

// Metadata is machine-readable metadata.
type Metadata map[string]any

func (e *Error) Error() string { return e.Message }

// ClientError returns the error itself.
func (e *Error) ClientError() Error { return *e }

// domain is the ErrorInfo domain of all Flotilla errors. It marks a reason as one that Flotilla defines.
const domain = "flotilla"

// Proto returns the error's API form.
func (e *Error) Proto() *flotillav1.Error {
	message := e.Message
	if e.Advice != "" {
		message += ": " + e.Advice
	}
	info := &flotillav1.ErrorInfo{Reason: e.Reason, Domain: domain}
	if len(e.Metadata) > 0 {
		info.Metadata = make(map[string]string, len(e.Metadata))
	}
	for name, value := range e.Metadata { //tidy:order it fills a map
		info.Metadata[validText(name)] = validText(fmt.Sprint(value))
	}
	if e.RetryAfter > 0 {
		info.RetryAfter = durationpb.New(e.RetryAfter)
	}
	return &flotillav1.Error{Code: uint32(e.Code), Message: validText(message), Info: info}
}

// validText replaces invalid UTF-8, which protobuf strings do not allow. Otherwise one invalid byte of client input, quoted in an
// error, would make a whole batch of responses fail to encode.
func validText(text string) string { return strings.ToValidUTF8(text, "\uFFFD") }

// Of finds the first error in err's chain that declares a client-facing form, and returns that form. The text that wrapping
// errors have added is left out, because it is meant only for logs.
func Of(err error) (described Error, ok bool) {
	found, ok := errors.AsType[interface {
		error
		ClientError() Error
	}](err)
	if !ok {
		return Error{}, false
	}
	described = found.ClientError()
	if described.Message == "" {
		described.Message = found.Error()
	}
	return described, true
}

// StateError is a rejection by the state machine. It is the same on every replica, and changes nothing.
type StateError struct {
	described Error
	// of is the original error if this error is a copy that With has made. Otherwise, it is nil.
	of error
}

// ByState returns an error with which the state machine can reject a request. The argument describes how clients see it.
func ByState(described Error) *StateError { return &StateError{described: described} }

// With returns a copy of the error that carries the given metadata. errors.Is reports that the copy matches the original
// error.
func (e *StateError) With(facts Metadata) *StateError {
	described := e.described
	described.Metadata = facts
	return &StateError{described: described, of: e}
}

func (e *StateError) Error() string { return e.described.Message }

// Unwrap returns the original error.
func (e *StateError) Unwrap() error { return e.of }

// ClientError returns the client-facing error.
func (e *StateError) ClientError() Error { return e.described }

// Refusal marks the error as a rejection.
func (*StateError) Refusal() {}

// TooLarge returns the error for a size limit that all tenants share.
func TooLarge(limit string, value, most int, advice string) error {
	return ByState(Error{
		Reason: flotillav1.Reason_REASON_TOO_LARGE, Code: codes.InvalidArgument, HTTPStatus: 413,
		Message: fmt.Sprintf("%d is more than the limit %s of %d", value, limit, most), Advice: advice,
		Metadata: Metadata{"limit": limit, "value": uint64(value), "max": uint64(most)},
	})
}
