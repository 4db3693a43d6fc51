package apierr

import (
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
)

// row says what one kind of error is at the API that does not say so itself.
type row struct {
	// match returns what is said about an error of this kind. It comes from that error
	// and not from what wraps it, so that no caller reads what was meant for the log.
	match func(err error) (what string, ok bool)
	// code is the RPC status, status the one of plain HTTP.
	code   connect.Code
	status int
	reason flotillav1.Reason
	// advice is what to try, the last part of the message.
	advice string
	// retryAfter is when to try again at the earliest; 0 when trying again is no use,
	// or is not safe.
	retryAfter time.Duration
}

// statusClientGone is what servers log for a caller that went away; nobody
// reads it.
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
	// What the RPC library refuses by itself.
	{
		// It takes it for a fault of the server.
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
		// It says ResourceExhausted, which means "try again later" here.
		match: matchCode(connect.CodeResourceExhausted),
		code:  connect.CodeInvalidArgument, status: http.StatusRequestEntityTooLarge,
		reason: flotillav1.Reason_REASON_TOO_LARGE,
		advice: "split it, or have the operator raise the limit",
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
