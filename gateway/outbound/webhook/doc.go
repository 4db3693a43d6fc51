// Package webhook delivers a queue message to a URL as a signed HTTP request, and classifies the response.
//
// Requests follow the Standard Webhooks specification. Its signature covers only an ID, a timestamp and the body, so
// everything that a receiver relies on is in the body, an [Envelope].
//
// The package keeps no state other than idle connections. Retries and concurrency limits are up to the caller.
// Errors and results never contain a URL, a signing secret or the value of a secret header.
package webhook
