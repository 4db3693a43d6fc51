package sqs

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"unicode/utf8"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// kind is an SQS error type.
type kind struct {
	// code is the error's name in the SQS query protocol. shape is its name in the SQS JSON protocol, or "" if the two names are
	// the same.
	code, shape string
	status      int
	// outcome is the code for metrics and the access log.
	outcome connect.Code
}

func invalidKind(code, shape string) kind {
	return kind{code, shape, http.StatusBadRequest, connect.CodeInvalidArgument}
}

// older is the prefix of the error codes from early versions of SQS.
const older = "AWS.SimpleQueueService."

//nolint:gochecknoglobals // constant values of a struct type
var (
	invalidParameter      = invalidKind("InvalidParameterValue", "InvalidParameterValueException")
	missingParameter      = invalidKind("MissingParameter", "MissingRequiredParameterException")
	invalidAction         = invalidKind("InvalidAction", "")
	malformedInput        = invalidKind("MalformedInput", "SerializationException")
	invalidAttributeName  = invalidKind("InvalidAttributeName", "")
	invalidAttributeValue = invalidKind("InvalidAttributeValue", "")
	invalidContents       = invalidKind("InvalidMessageContents", "")
	emptyBatch            = invalidKind(older+"EmptyBatchRequest", "EmptyBatchRequest")
	tooManyEntries        = invalidKind(older+"TooManyEntriesInBatchRequest", "TooManyEntriesInBatchRequest")
	invalidEntryID        = invalidKind(older+"InvalidBatchEntryId", "InvalidBatchEntryId")
	entryIDsNotDistinct   = invalidKind(older+"BatchEntryIdsNotDistinct", "BatchEntryIdsNotDistinct")
	batchTooLong          = invalidKind(older+"BatchRequestTooLong", "BatchRequestTooLong")
	unsupported           = invalidKind(older+"UnsupportedOperation", "UnsupportedOperation")

	noSuchQueue      = kind{older + "NonExistentQueue", "QueueDoesNotExist", http.StatusBadRequest, connect.CodeNotFound}
	queueExists      = kind{"QueueAlreadyExists", "QueueNameExists", http.StatusBadRequest, connect.CodeAlreadyExists}
	invalidHandle    = kind{"ReceiptHandleIsInvalid", "", http.StatusNotFound, connect.CodeInvalidArgument}
	resourceNotFound = kind{"ResourceNotFoundException", "", http.StatusNotFound, connect.CodeNotFound}
	unknownOperation = kind{"UnknownOperationException", "", http.StatusNotFound, connect.CodeUnimplemented}
	requestTimeout   = kind{"RequestTimeout", "", http.StatusRequestTimeout, connect.CodeCanceled}
	overLimit        = kind{"OverLimit", "", http.StatusForbidden, connect.CodeResourceExhausted}
	purgeInProgress  = kind{older + "PurgeQueueInProgress", "PurgeQueueInProgress", http.StatusForbidden, connect.CodeFailedPrecondition}
	throttled        = kind{"RequestThrottled", "", http.StatusForbidden, connect.CodeResourceExhausted}
	accessDenied     = kind{"AccessDenied", "AccessDeniedException", http.StatusForbidden, connect.CodePermissionDenied}
	unavailable      = kind{"ServiceUnavailable", "", http.StatusServiceUnavailable, connect.CodeUnavailable}
	internalFailure  = kind{"InternalFailure", "", http.StatusInternalServerError, connect.CodeInternal}

	missingAuthentication = kind{"MissingAuthenticationToken", "MissingAuthenticationTokenException", http.StatusForbidden, connect.CodeUnauthenticated}
	incompleteSignature   = kind{"IncompleteSignature", "IncompleteSignatureException", http.StatusBadRequest, connect.CodeUnauthenticated}
	wrongSignature        = kind{"SignatureDoesNotMatch", "InvalidSignatureException", http.StatusForbidden, connect.CodeUnauthenticated}
	unknownKey            = kind{"InvalidClientTokenId", "UnrecognizedClientException", http.StatusForbidden, connect.CodeUnauthenticated}
)

var errRequestTooLarge = tooLong(messageBytesMax)

// faultError is an error in the SQS format.
type faultError struct {
	kind
	message string
}

// quotedBytesMax limits each piece of client input that an error message quotes.
const quotedBytesMax = 1024

// with returns an error of this kind. Its message is built from the format and arguments, as by fmt.Sprintf. Long string
// arguments are truncated.
func (k kind) with(format string, args ...any) *faultError {
	for i, arg := range args {
		if text, ok := arg.(string); ok && len(text) > quotedBytesMax {
			args[i] = strings.ToValidUTF8(text[:quotedBytesMax], string(utf8.RuneError)) + "..."
		}
	}
	return &faultError{k, fmt.Sprintf(format, args...)}
}

func (f *faultError) Error() string { return f.code + ": " + f.message }

// Is makes authentication errors, such as a wrong signature, match tenancy.ErrUnauthenticated, so that they count as failed
// logins.
func (f *faultError) Is(target error) bool {
	return target == tenancy.ErrUnauthenticated && f.outcome == connect.CodeUnauthenticated
}

// bySender reports whether this is a client error.
func (k kind) bySender() bool { return k.status < http.StatusInternalServerError }

func missing(parameter string) error {
	return missingParameter.with("The request must contain the parameter %s.", parameter)
}

func invalid(parameter string, value any, reason string) *faultError {
	return invalidParameter.with("Value %v for parameter %s is invalid. Reason: %s", value, parameter, reason)
}

func tooLong(bytesMax int) *faultError {
	return invalidParameter.with("One or more parameters are invalid. Reason: Message must be shorter than %d bytes.", bytesMax)
}

// faultOf converts any error to an SQS error. It keeps Flotilla's message, and picks the error code that SQS clients handle
// correctly.
func (c *call) faultOf(err error) *faultError {
	if f, ok := errors.AsType[*faultError](err); ok {
		return f
	}
	if apierr.IsInternal(err) {
		c.LogInternal(err)
	}
	converted := apierr.ToConnect(err, c.ID())
	k := kindOf(apierr.ReasonOf(err), converted)
	if k == unknownKey {
		return k.with("The security token included in the request is invalid.")
	}
	k.outcome = converted.Code()
	return &faultError{k, converted.Message()}
}

func kindOf(reason flotillav1.Reason, converted *connect.Error) kind {
	switch reason {
	case flotillav1.Reason_REASON_UNAUTHENTICATED:
		return unknownKey
	case flotillav1.Reason_REASON_PERMISSION_DENIED, flotillav1.Reason_REASON_TENANT_SUSPENDED, flotillav1.Reason_REASON_ADDRESS_NOT_ALLOWED,
		flotillav1.Reason_REASON_NAMESPACE_NOT_FOUND:
		return accessDenied
	case flotillav1.Reason_REASON_INVALID_FIELD, flotillav1.Reason_REASON_TOO_LARGE, flotillav1.Reason_REASON_WRONG_STATE:
		return invalidParameter
	case flotillav1.Reason_REASON_QUOTA_EXCEEDED:
		if converted.Meta().Get("Retry-After") == "" {
			return overLimit
		}
		return throttled
	case flotillav1.Reason_REASON_INTERNAL, flotillav1.Reason_REASON_OUTCOME_UNKNOWN:
		return internalFailure
	case flotillav1.Reason_REASON_UNIMPLEMENTED:
		return unsupported
	default:
		return unavailable
	}
}

// refusedFor reports whether err is a Flotilla error with the given reason.
func refusedFor(err error, reason flotillav1.Reason) bool {
	return err != nil && apierr.ReasonOf(err) == reason
}

// shapeName returns the error's name in the JSON protocol.
func (k kind) shapeName() string { return "com.amazonaws.sqs#" + cmp.Or(k.shape, k.code) }
