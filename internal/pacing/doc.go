// Package pacing spaces out work on the server and in the CLI. It has an exponential backoff, a cancellable sleep and a token bucket.
//
// It uses timers and random numbers, so replicated state must not depend on it. The Go SDK cannot import it, and has its own
// package in sdk/go/internal/pacing.
package pacing
