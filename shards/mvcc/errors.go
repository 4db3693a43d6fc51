package mvcc

import (
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// Refusal is a deterministic rejection: the request was understood but not applied, and changed nothing.
// Any other error is a storage failure.
type Refusal interface {
	error
	// Refusal marks the error as a rejection.
	Refusal()
}

// IsRefusal reports whether err is or wraps a Refusal.
func IsRefusal(err error) bool {
	var refusal Refusal
	return errors.As(err, &refusal)
}

var (
	// ErrKeyNotFound means that the request requires a key that does not exist.
	ErrKeyNotFound = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_KEY_NOT_FOUND, Code: codes.NotFound,
		Message: "the key does not exist", Advice: "check the key and the namespace",
	})
	// ErrKeyExists means that the request requires a key to be absent, but it exists.
	ErrKeyExists = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_KEY_EXISTS, Code: codes.AlreadyExists, HTTPStatus: 412,
		Message: "the key exists", Advice: "read the key before you retry",
	})
	// ErrNotANumber means that Add or a numeric comparison found a value that is not a 64-bit decimal integer.
	ErrNotANumber = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_NOT_A_NUMBER, Code: codes.FailedPrecondition,
		Message: "the key's value is not a 64-bit decimal integer", Advice: "check the key, or write a number to it first",
	})
	// ErrNumberOverflow means that the result of Add does not fit into 64 bits.
	ErrNumberOverflow = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_NUMBER_OVERFLOW, Code: codes.OutOfRange,
		Message: "the sum does not fit into 64 bits", Advice: "nothing was changed; add less, or write another number to the key first",
	})
	// ErrLeaseNotFound means that the lease does not exist or has expired.
	ErrLeaseNotFound = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_LEASE_NOT_FOUND, Code: codes.NotFound,
		Message: "the lease does not exist or has expired", Advice: "grant a new lease",
	})
	// ErrLeaseExists means that the ID of a new lease is already in use.
	ErrLeaseExists = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_LEASE_EXISTS, Code: codes.AlreadyExists,
		Message: "a lease with this ID already exists", Advice: "use another ID, or let the server choose one",
	})
	// ErrFencingTokenStale means that the token does not currently hold the lock or leadership.
	ErrFencingTokenStale = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_FENCING_TOKEN_STALE, Code: codes.FailedPrecondition, HTTPStatus: 412,
		Message: "the fencing token does not hold the lock", Advice: "stop acting as the holder",
	})
)

// RevisionMismatchError means that a key's mod_revision is not the expected one.
type RevisionMismatchError struct {
	// Actual is the key's mod_revision, 0 when the key does not exist.
	Actual Revision
}

func (e *RevisionMismatchError) Error() string {
	if e.Actual == 0 {
		return "the key does not exist, so its mod_revision is not the expected one"
	}
	return fmt.Sprintf("the key's mod_revision is %d, not the expected one", e.Actual)
}

// Refusal marks the error as a rejection.
func (*RevisionMismatchError) Refusal() {}

// ClientError returns the client-facing error.
func (e *RevisionMismatchError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_REVISION_MISMATCH, Code: codes.Aborted, HTTPStatus: 412,
		Advice: "read the key again before you retry", Metadata: refusal.Metadata{"mod_revision": e.Actual},
	}
}

// CompactedError means that a revision was removed by compaction.
type CompactedError struct {
	// CompactRevision is the oldest readable revision.
	CompactRevision Revision
}

func (e *CompactedError) Error() string {
	return fmt.Sprintf("the revision is compacted; the compact revision is %d", e.CompactRevision)
}

// Refusal marks the error as a rejection.
func (*CompactedError) Refusal() {}

// ClientError returns the client-facing error.
func (e *CompactedError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_REVISION_COMPACTED, Code: codes.OutOfRange, HTTPStatus: 410,
		Advice: "read at the compact revision or a newer one", Metadata: refusal.Metadata{"compact_revision": e.CompactRevision},
	}
}

// FutureRevisionError means that a revision does not exist yet.
type FutureRevisionError struct {
	// Revision is the namespace's revision.
	Revision Revision
}

func (e *FutureRevisionError) Error() string {
	return fmt.Sprintf("the revision is in the future; the namespace is at revision %d", e.Revision)
}

// Refusal marks the error as a rejection.
func (*FutureRevisionError) Refusal() {}

// ClientError returns the client-facing error.
func (e *FutureRevisionError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_REVISION_IN_FUTURE, Code: codes.OutOfRange,
		Advice: "use a revision that this namespace returned", Metadata: refusal.Metadata{"revision": e.Revision},
	}
}

// InvalidError means that a request field is missing, malformed, out of range, or in conflict with another field.
type InvalidError struct {
	// Field is the path of the field in the request, such as
	// "success[2].put.key".
	Field string
	// Message says what is wrong with it.
	Message string
}

// Invalid returns an *InvalidError whose message is formatted with fmt.Sprintf.
func Invalid(field, format string, args ...any) error {
	return &InvalidError{Field: field, Message: fmt.Sprintf(format, args...)}
}

func (e *InvalidError) Error() string { return e.Field + ": " + e.Message }

// Refusal marks the error as a rejection.
func (*InvalidError) Refusal() {}

// ClientError returns the client-facing error.
func (e *InvalidError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_INVALID_FIELD, Code: codes.InvalidArgument, Metadata: refusal.Metadata{"field": e.Field},
	}
}

// TooLargeError means that a request, or the work to serve it, exceeds a limit.
type TooLargeError struct {
	// Limit is the limit's name, such as "key_bytes_max".
	Limit string
	// Value is the size, or the part of it that was seen before giving up.
	Value uint64
	// Max is the limit.
	Max uint64
}

func (e *TooLargeError) Error() string {
	return fmt.Sprintf("%d is more than the limit %s of %d", e.Value, e.Limit, e.Max)
}

// Refusal marks the error as a rejection.
func (*TooLargeError) Refusal() {}

// ClientError returns the client-facing error.
func (e *TooLargeError) ClientError() refusal.Error {
	told := (*tenancy.TooLargeError)(e).ClientError()
	switch e.Limit {
	case limitWork:
		told.Advice = "split the request into several, each with fewer operations, fewer messages or narrower key ranges"
	case "lease_bytes_max":
		told.Advice = "use another lease for further keys and locks"
	case limitWrittenBytes, limitRewrittenBytes:
		told.Advice = "split the request into several that each write fewer keys or messages; a value that is kept counts as written"
	}
	return told
}

// DuplicateKeyError means that some path through a transaction writes a key twice.
type DuplicateKeyError struct{}

func (*DuplicateKeyError) Error() string { return "the transaction writes a key twice" }

// Refusal marks the error as a rejection.
func (*DuplicateKeyError) Refusal() {}

// ClientError returns the client-facing error.
func (*DuplicateKeyError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_DUPLICATE_KEY, Code: codes.InvalidArgument,
		Advice: "write each key once, with its last value",
	}
}
