// Package apierr converts errors to API responses, with a status code, reason, metadata, retry delay and message.
// Flotilla's own errors declare these (tenancy/refusal), and a table covers library errors and unknown write
// outcomes. Any other error is internal: the client gets a fixed message and the request ID, and only the log has
// the cause.
//
// The package neither logs nor decides on internal retries.
package apierr
