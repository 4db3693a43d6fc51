// Package intercept is the middleware that every call passes through, whatever its protocol.
//
// A protocol implements [Protocol]: how to read a credential, how to translate a request, and how to write an
// error. [Middleware.Run] does the rest, in this order:
//
//  1. It starts a span if the call is sampled, assigns a request ID, sets the deadline, and recovers from panics.
//  2. It authenticates the caller, and counts the connection toward the tenant's limit.
//  3. It meters all operations of a unary call as one request. Package route admits each operation, because the
//     operations in batches and transactions need the same checks.
//  4. It interrupts a blocking call when its credential is revoked or the node stops.
//  5. It logs internal errors, and records the outcome in the metrics and the access log.
//
// [NewHTTPServer] and [Middleware.RunHTTP] add what HTTP protocols share: the client address behind proxies,
// timeouts and cost headers.
//
// Only the handler of a stream knows where it can stop safely, so it must use [Interruptible], [ReceiveEach] or
// [Authenticator.StillValid]. The tests in tests/protocols hold every protocol to these rules.
package intercept
