package flotilla

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Error is an error from the server, or a failure to reach it.
type Error struct {
	// Code is the RPC's status code.
	Code connect.Code
	// Reason identifies the cause. It is REASON_UNSPECIFIED if the server was not reached.
	Reason flotillav1.Reason
	// Message is a human-readable description.
	Message string
	// Metadata contains details that depend on the reason.
	Metadata map[string]string
	// RetryAfter is the minimum delay before a retry, or 0 if unspecified.
	RetryAfter time.Duration

	// unknown is whether a mutation may have been applied.
	unknown bool
	// misconfigured is true for a configuration error that a retry cannot fix.
	misconfigured bool
	// stream is shared by the errors of all calls that failed with the same stream.
	stream *streamFailure
	cause  error
}

// streamFailure identifies one stream failure by its address.
type streamFailure struct{ _ byte }

func (e *Error) Error() string { return "flotilla: " + e.Message + e.lockKind() }

// lockKind describes the lock's actual kind, as a suffix for LOCK_DIFFERS messages.
func (e *Error) lockKind() string {
	kind := e.Metadata["kind"]
	switch {
	case e.Reason != flotillav1.Reason_REASON_LOCK_DIFFERS || kind == "":
		return ""
	case kind == "counted":
		return fmt.Sprintf(" (it is a semaphore with %s permits)", e.Metadata["permits"])
	case kind == "lock":
		return " (it is a regular lock)"
	default:
		return fmt.Sprintf(" (its kind is %s)", kind)
	}
}

// Unwrap returns the underlying error, such as a network error, if any.
func (e *Error) Unwrap() error { return e.cause }

// Is makes errors.Is work with this package's sentinels.
func (e *Error) Is(target error) bool {
	r, ok := target.(reason)
	return ok && flotillav1.Reason(r) == e.Reason
}

// reason is a sentinel that matches any Error with that reason.
type reason flotillav1.Reason

func (r reason) Error() string { return "flotilla: " + flotillav1.Reason(r).String() }

// Sentinel errors for use with errors.Is.
const (
	// ErrKeyNotFound means that the key does not exist.
	ErrKeyNotFound = reason(flotillav1.Reason_REASON_KEY_NOT_FOUND)
	// ErrKeyExists means that the key was required to be absent, but exists.
	ErrKeyExists = reason(flotillav1.Reason_REASON_KEY_EXISTS)
	// ErrNotANumber means that KV.Add or IfNumber found a value that is not an integer.
	ErrNotANumber = reason(flotillav1.Reason_REASON_NOT_A_NUMBER)
	// ErrNumberOverflow means that the result of KV.Add would overflow an int64.
	ErrNumberOverflow = reason(flotillav1.Reason_REASON_NUMBER_OVERFLOW)
	// ErrRevisionMismatch means that the key was changed since it was read.
	ErrRevisionMismatch = reason(flotillav1.Reason_REASON_REVISION_MISMATCH)
	// ErrRevisionInFuture means that the namespace has no such revision yet.
	ErrRevisionInFuture = reason(flotillav1.Reason_REASON_REVISION_IN_FUTURE)
	// ErrNamespaceNotFound means that the tenant has no such namespace.
	ErrNamespaceNotFound = reason(flotillav1.Reason_REASON_NAMESPACE_NOT_FOUND)
	// ErrAlreadyExists means that a namespace with this name exists.
	ErrAlreadyExists = reason(flotillav1.Reason_REASON_ALREADY_EXISTS)
	// ErrLeaseNotFound means that the lease does not exist or has expired.
	ErrLeaseNotFound = reason(flotillav1.Reason_REASON_LEASE_NOT_FOUND)
	// ErrLeaseExists means that a lease with this ID exists.
	ErrLeaseExists = reason(flotillav1.Reason_REASON_LEASE_EXISTS)
	// ErrWatchStalled means that the server closed a watch whose events were not read. The SDK resumes
	// automatically.
	ErrWatchStalled = reason(flotillav1.Reason_REASON_STREAM_STALLED)
	// ErrLockHeld means that another caller holds the lock.
	ErrLockHeld = reason(flotillav1.Reason_REASON_LOCK_HELD)
	// ErrLockDiffers means that the lock is held with a different kind or number of permits.
	ErrLockDiffers = reason(flotillav1.Reason_REASON_LOCK_DIFFERS)
	// ErrFencingTokenStale means that the lock is no longer held.
	ErrFencingTokenStale = reason(flotillav1.Reason_REASON_FENCING_TOKEN_STALE)
	// ErrReceiptStale means that a message was not acknowledged in time, or was settled before.
	ErrReceiptStale = reason(flotillav1.Reason_REASON_RECEIPT_STALE)
	// ErrScheduleNotFound means that the schedule does not exist.
	ErrScheduleNotFound = reason(flotillav1.Reason_REASON_SCHEDULE_NOT_FOUND)
	// ErrInstanceNotFound means that the service has no such instance.
	ErrInstanceNotFound = reason(flotillav1.Reason_REASON_INSTANCE_NOT_FOUND)
	// ErrNameTaken means that another process has taken the name of an instance or a worker.
	ErrNameTaken = reason(flotillav1.Reason_REASON_NAME_TAKEN)
	// ErrConfigNotFound means that there is no such configuration document, or version.
	ErrConfigNotFound = reason(flotillav1.Reason_REASON_CONFIG_NOT_FOUND)
	// ErrVersionMismatch means that the document or queue was changed concurrently.
	ErrVersionMismatch = reason(flotillav1.Reason_REASON_VERSION_MISMATCH)
	// ErrRolloutDiffers means that the request does not match the active rollout.
	ErrRolloutDiffers = reason(flotillav1.Reason_REASON_ROLLOUT_DIFFERS)
	// ErrWorkGroupNotFound means that the work group does not exist.
	ErrWorkGroupNotFound = reason(flotillav1.Reason_REASON_WORK_GROUP_NOT_FOUND)
	// ErrWorkGroupDiffers means that the work group has a different number of partitions.
	ErrWorkGroupDiffers = reason(flotillav1.Reason_REASON_WORK_GROUP_DIFFERS)
	// ErrUnauthenticated means that the API key is not valid.
	ErrUnauthenticated = reason(flotillav1.Reason_REASON_UNAUTHENTICATED)
	// ErrPermissionDenied means that the API key does not allow this.
	ErrPermissionDenied = reason(flotillav1.Reason_REASON_PERMISSION_DENIED)
	// ErrQuotaExceeded means that the tenant has reached a rate limit or quota.
	ErrQuotaExceeded = reason(flotillav1.Reason_REASON_QUOTA_EXCEEDED)
	// ErrTooLarge means that a key, value or request is larger than allowed.
	ErrTooLarge = reason(flotillav1.Reason_REASON_TOO_LARGE)
	// ErrInvalid means that a field is missing, malformed or out of range.
	ErrInvalid = reason(flotillav1.Reason_REASON_INVALID_FIELD)
	// ErrDuplicateKey means that a transaction writes a key twice.
	ErrDuplicateKey = reason(flotillav1.Reason_REASON_DUPLICATE_KEY)
	// ErrAlreadyApplied means that a retried write was already applied, but its response was too large to store.
	ErrAlreadyApplied = reason(flotillav1.Reason_REASON_ALREADY_APPLIED)
	// ErrRequestIDReused means that the request ID was already used for a different write, or by a caller with
	// different permissions. Nothing was applied. Use a unique ID for each write.
	ErrRequestIDReused = reason(flotillav1.Reason_REASON_REQUEST_ID_REUSED)
	// ErrAddressNotAllowed means that the client's address is not on the allow-list of the tenant or API key.
	ErrAddressNotAllowed = reason(flotillav1.Reason_REASON_ADDRESS_NOT_ALLOWED)
	// ErrLockout means that an allow-list was not set, because it would lock out the caller.
	ErrLockout = reason(flotillav1.Reason_REASON_LOCKOUT)
	// ErrDeletionProtected means that a namespace has deletion protection.
	ErrDeletionProtected = reason(flotillav1.Reason_REASON_DELETION_PROTECTED)
	// ErrTenantSuspended means that the tenant is suspended or is being deleted. Its data is unchanged.
	ErrTenantSuspended = reason(flotillav1.Reason_REASON_TENANT_SUSPENDED)
	// ErrDiskFull means that the server rejects writes because its disk is nearly full.
	ErrDiskFull = reason(flotillav1.Reason_REASON_DISK_FULL)
	// ErrUnimplemented means that the request needs a newer server or a higher feature level.
	ErrUnimplemented = reason(flotillav1.Reason_REASON_UNIMPLEMENTED)
)

// ErrClosed means that the client was closed.
var ErrClosed = errors.New("flotilla: the client is closed")

// CompactedError means that a revision was dropped by compaction.
type CompactedError struct {
	// CompactRevision is the oldest readable revision.
	CompactRevision uint64
	err             *Error
}

func (e *CompactedError) Error() string { return e.err.Error() }

// Unwrap returns the *Error.
func (e *CompactedError) Unwrap() error { return e.err }

// OutcomeUnknown reports whether the write that failed with err may have been applied. If it returns false,
// nothing was changed.
func OutcomeUnknown(err error) bool {
	var e *Error
	return errors.As(err, &e) && e.unknown
}

// clearUnknown clears the unknown-outcome flag, for the error of a read.
func clearUnknown(err error) error {
	if e, ok := errors.AsType[*Error](err); ok {
		e.unknown = false
	}
	return err
}

// fromProto converts the error of a single operation.
func fromProto(p *flotillav1.Error) error {
	e := &Error{
		Code: connect.Code(p.GetCode()), Reason: p.GetInfo().GetReason(),
		Message: p.GetMessage(), Metadata: p.GetInfo().GetMetadata(),
		RetryAfter: p.GetInfo().GetRetryAfter().AsDuration(),
	}
	e.unknown = e.Reason == flotillav1.Reason_REASON_OUTCOME_UNKNOWN || e.Reason == flotillav1.Reason_REASON_INTERNAL
	return e.typed()
}

// fromConnect converts the error of an RPC or pipeline. The server responds to every operation that it started
// before it fails a pipeline, so the error's outcome applies to all remaining operations.
func fromConnect(err error) error {
	if wrong, ok := errors.AsType[*configError](err); ok {
		e := &Error{Code: connect.CodeUnavailable, Message: wrong.Error(), misconfigured: wrong.final, cause: wrong}
		if wrong.final {
			e.Code = cmp.Or(wrong.code, connect.CodeFailedPrecondition) // not retryable
		}
		return e
	}
	var ce *connect.Error
	if !errors.As(err, &ce) {
		return unreachable(err, true)
	}
	if isInvalidUTF8(ce) {
		return &Error{
			Code: connect.CodeInvalidArgument, Reason: flotillav1.Reason_REASON_INVALID_FIELD,
			Message: "the request was not sent because it contains a string that is not UTF-8", cause: err,
		}
	}
	e := &Error{Code: ce.Code(), Message: ce.Message(), cause: err}
	for _, d := range ce.Details() {
		value, err := d.Value()
		if info, ok := value.(*flotillav1.ErrorInfo); ok && err == nil {
			e.Reason, e.Metadata, e.RetryAfter = info.GetReason(), info.GetMetadata(), info.GetRetryAfter().AsDuration()
		}
	}
	if e.Reason == flotillav1.Reason_REASON_UNSPECIFIED {
		// Without a reason, the error comes from the connection, a proxy, or an undecodable request.
		if !connect.IsWireError(err) {
			e.Code = codeOfConnection(e.Code)
		}
		e.unknown = e.Code != connect.CodeInvalidArgument && e.Code != connect.CodeUnimplemented &&
			e.Code != connect.CodeResourceExhausted && e.Code != connect.CodeUnauthenticated &&
			e.Code != connect.CodePermissionDenied && !neverConnected(err) && !errors.Is(err, errStreamsBlocked)
	} else {
		e.unknown = e.Reason == flotillav1.Reason_REASON_OUTCOME_UNKNOWN || e.Reason == flotillav1.Reason_REASON_INTERNAL
	}
	return e.typed()
}

// isInvalidUTF8 reports whether a request could not be encoded because a string is not UTF-8. Connect reports this
// as an internal error, but a retry cannot help.
func isInvalidUTF8(err error) bool {
	failed, ok := errors.AsType[*connect.Error](err)
	return ok && !connect.IsWireError(err) && strings.HasPrefix(failed.Message(), "marshal message")
}

// codeOfConnection corrects the code of a transport error. Connect reports truncated responses as invalid or
// internal.
func codeOfConnection(code connect.Code) connect.Code {
	switch code {
	case connect.CodeInvalidArgument, connect.CodeInternal, connect.CodeUnknown:
		return connect.CodeUnavailable
	default:
		return code
	}
}

// typed wraps e in a more specific error type, if its reason has one.
func (e *Error) typed() error {
	if e.Reason != flotillav1.Reason_REASON_REVISION_COMPACTED {
		return e
	}
	revision, _ := strconv.ParseUint(e.Metadata["compact_revision"], 10, 64)
	return &CompactedError{CompactRevision: revision, err: e}
}

// unreachable returns the error for a failed connection or lost response.
func unreachable(cause error, unknown bool) *Error {
	return &Error{
		Code: connect.CodeUnavailable, Message: fmt.Sprintf("the server cannot be reached: %v", cause),
		unknown: unknown, cause: cause,
	}
}

// interrupted returns the error for a call that was canceled or timed out.
func interrupted(why, err error, unknown bool) *Error {
	code := connect.CodeCanceled
	if errors.Is(err, context.DeadlineExceeded) {
		code = connect.CodeDeadlineExceeded
	}
	return &Error{Code: code, Message: fmt.Sprintf("the call was interrupted: %v", why), unknown: unknown, cause: err}
}

// tooManyToOrder returns the error for a range that cannot be paginated because it is not in key order.
func tooManyToOrder() error {
	return &Error{
		Code: connect.CodeInvalidArgument, Reason: flotillav1.Reason_REASON_TOO_LARGE,
		Message: "the range does not fit in one response, and only key order supports pagination: set a limit, or order by key",
	}
}

// notFound returns the error for a missing key.
func notFound(key string) error {
	return &Error{
		Code: connect.CodeNotFound, Reason: flotillav1.Reason_REASON_KEY_NOT_FOUND,
		Message: fmt.Sprintf("the key %q does not exist", key),
	}
}
