// Package refusal lets an error declare how clients see it. The native API, the etcd API and forwarding between
// nodes all use that declaration, and treat errors without one as internal. It has no retry policy.
//
// The state machine stores the errors of individual queue messages, so their text must never change.
// TestStoredErrorsNeverChange in shards/queue lists them, and Reword holds the text that clients see.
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

// Error is what callers are told of an error, and an error that needs no more than
// that. Errors that are looked at by what they know have types of their own, and
// say it in a method:
//
//	Told() refusal.Error
type Error struct {
	// Reason says why to programs.
	Reason flotillav1.Reason
	// Code is the status of an RPC.
	Code codes.Code
	// HTTPStatus is the one of plain HTTP where it is finer than that of the code;
	// else 0.
	HTTPStatus int
	// What says what is wrong; "" is what the error itself says.
	What string
	// Advice is what to try.
	Advice string
	// Facts are for programs, by their names: texts and numbers.
	Facts Facts
	// RetryAfter is when to try again at the earliest; 0 when that is no use, or
	// is not safe.
	RetryAfter time.Duration
}

// Facts are what a program may use, by their names.
type Facts map[string]any

func (e *Error) Error() string { return e.What }

// Told returns the error itself.
func (e *Error) Told() Error { return *e }

// domain tells Flotilla's reasons from those of others.
const domain = "flotilla"

// Proto is the error as the API tells it.
func (e *Error) Proto() *flotillav1.Error {
	message := e.What
	if e.Advice != "" {
		message += ": " + e.Advice
	}
	info := &flotillav1.ErrorInfo{Reason: e.Reason, Domain: domain}
	if len(e.Facts) > 0 {
		info.Metadata = make(map[string]string, len(e.Facts))
	}
	for name, value := range e.Facts { //tidy:order it fills a map
		info.Metadata[validText(name)] = validText(fmt.Sprint(value))
	}
	if e.RetryAfter > 0 {
		info.RetryAfter = durationpb.New(e.RetryAfter)
	}
	return &flotillav1.Error{Code: uint32(e.Code), Message: validText(message), Info: info}
}

// validText makes a text fit for a proto message, which takes UTF-8 only: one bad
// byte that a caller sent must not spoil the answers beside it.
func validText(text string) string { return strings.ToValidUTF8(text, "\uFFFD") }

// Of returns what callers are told of the first error that err is or wraps and that
// says so. It does not speak of what wraps that one, which is for the log.
func Of(err error) (described Error, ok bool) {
	found, ok := errors.AsType[interface {
		error
		Told() Error
	}](err)
	if !ok {
		return Error{}, false
	}
	described = found.Told()
	if described.What == "" {
		described.What = found.Error()
	}
	return described, true
}

// StateError is a refusal of the state machine: an answer, which every replica gives
// alike, and after which everything is as it was.
type StateError struct {
	described Error
	// of is the declaration that this one adds facts to, or nil.
	of error
}

// ByState declares a refusal of the state machine.
func ByState(described Error) *StateError { return &StateError{described: described} }

// With returns the refusal with facts. It is the declared one to errors.Is.
func (e *StateError) With(facts Facts) *StateError {
	described := e.described
	described.Facts = facts
	return &StateError{described: described, of: e}
}

func (e *StateError) Error() string { return e.described.What }

// Unwrap returns what was declared.
func (e *StateError) Unwrap() error { return e.of }

// Told returns what callers are told.
func (e *StateError) Told() Error { return e.described }

// Refusal marks the error as an answer.
func (*StateError) Refusal() {}

// TooLarge refuses what is larger than a bound that is the same for all tenants.
func TooLarge(limit string, value, most int, advice string) error {
	return ByState(Error{
		Reason: flotillav1.Reason_REASON_TOO_LARGE, Code: codes.InvalidArgument, HTTPStatus: 413,
		What: fmt.Sprintf("%d is more than the limit %s of %d", value, limit, most), Advice: advice,
		Facts: Facts{"limit": limit, "value": uint64(value), "max": uint64(most)},
	})
}
