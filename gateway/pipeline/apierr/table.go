package apierr

import (
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
)

// row gives the API form of an error that does not declare its own.
type row struct {
	// match returns the message for an error of this kind. It ignores wrapping errors, whose text is only for
	// the log.
	match func(err error) (what string, ok bool)
	// code is the RPC status, and status the HTTP status.
	code   connect.Code
	status int
	reason flotillav1.Reason
	// advice ends the message with a suggested fix.
	advice string
	// retryAfter is the minimum retry delay, or 0 if a retry is useless or unsafe.
	retryAfter time.Duration
}

// statusClientGone is logged when the client has disconnected.
const statusClientGone = 499

// table is walked from the top; the first match counts.
//
//nolint:gochecknoglobals // a table that nothing changes
var table = []row{
	{
		match: matchIs(shards.ErrOutcomeUnknown, context.DeadlineExceeded),
		code:  connect.CodeDeadlineExceeded, status: http.StatusGatewayTimeout,
		reason: flotillav1.Reason_REASON_OUTCOME_UNKNOWN,
		advice: adviceUnknown,
	},
	{
		// Never Unavailable: proxies retry that blindly.
		match: matchIs(shards.ErrOutcomeUnknown),
		code:  connect.CodeUnknown, status: http.StatusGatewayTimeout,
		reason: flotillav1.Reason_REASON_OUTCOME_UNKNOWN,
		advice: adviceUnknown,
	},
	{
		match: matchIs(context.DeadlineExceeded),
		code:  connect.CodeDeadlineExceeded, status: http.StatusGatewayTimeout,
		reason: flotillav1.Reason_REASON_DEADLINE_EXCEEDED,
		advice: "nothing was applied, try again with a longer timeout",
	},
	{
		match: matchIs(context.Canceled),
		code:  connect.CodeCanceled, status: statusClientGone,
		reason: flotillav1.Reason_REASON_CANCELED,
		advice: "nothing was applied",
	},
	// Errors from the RPC library.
	{
		// The library blames the server.
		match: matchCutOff,
		code:  connect.CodeInvalidArgument, status: http.StatusBadRequest,
		reason: flotillav1.Reason_REASON_INVALID_FIELD,
		advice: "check the proxies between the client and the server",
	},
	{
		match: matchCode(connect.CodeInvalidArgument),
		code:  connect.CodeInvalidArgument, status: http.StatusBadRequest,
		reason: flotillav1.Reason_REASON_INVALID_FIELD,
	},
	{
		// The library's ResourceExhausted would suggest a retry.
		match: matchCode(connect.CodeResourceExhausted),
		code:  connect.CodeInvalidArgument, status: http.StatusRequestEntityTooLarge,
		reason: flotillav1.Reason_REASON_TOO_LARGE,
		advice: "make the request smaller, or split it into several",
	},
	{
		match: matchCode(connect.CodeUnimplemented),
		code:  connect.CodeUnimplemented, status: http.StatusNotImplemented,
		reason: flotillav1.Reason_REASON_UNIMPLEMENTED,
		advice: "check the name of the RPC and the version of the server",
	},
	{
		match: matchCode(connect.CodeDeadlineExceeded),
		code:  connect.CodeDeadlineExceeded, status: http.StatusGatewayTimeout,
		reason: flotillav1.Reason_REASON_DEADLINE_EXCEEDED,
		advice: "nothing was applied, try again with a longer timeout",
	},
	{
		match: matchCode(connect.CodeCanceled),
		code:  connect.CodeCanceled, status: statusClientGone,
		reason: flotillav1.Reason_REASON_CANCELED,
		advice: "nothing was applied",
	},
}

const adviceUnknown = "it may or may not have been applied; retry only with the same request ID, or read the current state"
