// Package exit maps errors to exit codes and to the messages that users see.
package exit

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"syscall"
	"time"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/lossy"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// The exit codes.
const (
	OK = iota
	Failed
	BadUsage
	NotFound
	NotAllowed
	TryAgain
	Violated
)

// Code tells a script what kind of failure it was.
func Code(err error) int {
	var status StatusError
	switch {
	case err == nil:
		return OK
	case errors.As(err, &status):
		return int(status)
	case errors.Is(err, ErrInterrupted):
		return 128 + int(syscall.SIGINT)
	case errors.Is(err, ErrLost), errors.Is(err, ErrNotRun), errors.Is(err, flotilla.ErrLockHeld):
		return TryAgain
	case IsUsage(err), strings.HasPrefix(err.Error(), "unknown command"),
		strings.HasPrefix(err.Error(), "if any flags in the group"): // cobra has no types for these
		return BadUsage
	}
	switch code, _ := APICode(err); code {
	case connect.CodeNotFound:
		return NotFound
	case connect.CodeUnauthenticated, connect.CodePermissionDenied:
		return NotAllowed
	case connect.CodeUnavailable, connect.CodeResourceExhausted, connect.CodeDeadlineExceeded:
		return TryAgain
	case connect.CodeInvalidArgument:
		return BadUsage
	default:
		return Failed
	}
}

// APICode is the code of an answer that is an error, to a tenant or to an operator.
func APICode(err error) (connect.Code, bool) {
	if apiErr, ok := errors.AsType[*flotilla.Error](err); ok {
		return apiErr.Code, true
	}
	if apiErr, ok := errors.AsType[*connect.Error](err); ok {
		return apiErr.Code(), true
	}
	return 0, false
}

// usageError is a command line that cannot be done as it is.
type usageError struct{ err error }

func (e usageError) Error() string { return e.err.Error() }

func (e usageError) Unwrap() error { return e.err }

// Usage marks err as a usage error, which exits with BadUsage. It returns nil if err is nil.
func Usage(err error) error {
	if err == nil {
		return nil
	}
	return usageError{err}
}

// Usagef formats a usage error.
func Usagef(format string, parts ...any) error { return Usage(fmt.Errorf(format, parts...)) }

// IsUsage reports whether err is a usage error.
func IsUsage(err error) bool { return errors.As(err, new(usageError)) }

// WithHint adds a hint to err, which is printed on separate lines below it.
func WithHint(err error, hint string) error { return hintError{err, hint} }

// hintError is an error with lines below it that say what to type.
type hintError struct {
	error

	hint string
}

func (e hintError) Error() string { return e.error.Error() + "\n" + e.hint }

func (e hintError) Unwrap() error { return e.error }

// NotFoundf is the error of a command about something that does not exist.
func NotFoundf(format string, parts ...any) error {
	return &flotilla.Error{Code: connect.CodeNotFound, Message: fmt.Sprintf(format, parts...)}
}

// StatusError is that of a command that was run, which has said itself what went wrong.
type StatusError int

func (s StatusError) Error() string {
	return fmt.Sprintf("the command has ended with the exit status %d", int(s))
}

var (
	// ErrLost says why a command was ended.
	ErrLost = errors.New("what the command was run for is lost, so it was ended")
	// ErrNotRun says that it did not come to it.
	ErrNotRun = errors.New("the command was not run")
	// ErrInterrupted says that Ctrl-C has ended the command, or the wait for it.
	ErrInterrupted = errors.New("interrupted")
)

// Describe is an error as a person reads it.
func Describe(err error) string {
	text := strings.TrimPrefix(linesOf(err), "flotilla: ")
	if apiErr, ok := errors.AsType[*connect.Error](err); ok {
		text = strings.TrimPrefix(text, apiErr.Code().String()+": ")
	}
	if _, fromAPI := APICode(err); fromAPI && strings.Contains(text, "connection refused") && !strings.HasPrefix(text, NotReadyPrefix) {
		text += ": nobody serves there; start a node with 'flotilla dev', or name another with --api-url or --ops-url"
	}
	switch {
	case strings.Contains(text, "write http"): // it is told already
	case strings.Contains(text, "server gave HTTP response to HTTPS client"):
		text += ": the port there has no TLS, and its URL begins with http://"
	case strings.Contains(text, "malformed HTTP response \"\\x15\\x03"):
		text += ": the port there has TLS, and its URL begins with https://"
	}
	if flotilla.OutcomeUnknown(err) {
		text += " (the write may have been applied)"
	}
	return text
}

// linesOf is the text of an error, in which only the program begins lines: one for each of several errors, and for advice.
func linesOf(err error) string {
	var lines, whole string
	if hinted, ok := errors.AsType[hintError](err); ok {
		lines, whole = linesOf(hinted.error)+"\n"+string(term.Escape([]byte(hinted.hint))), hinted.Error()
	} else if joined, ok := errors.AsType[interface {
		error
		Unwrap() []error
	}](err); ok && joined.Error() == errors.Join(joined.Unwrap()...).Error() {
		var each []string
		for _, one := range joined.Unwrap() {
			each = append(each, linesOf(one))
		}
		lines, whole = strings.Join(each, "\n"), joined.Error()
	}
	if before, after, found := strings.Cut(err.Error(), whole); found && whole != "" {
		return term.EscapeLine(before) + lines + term.EscapeLine(after)
	}
	text := err.Error()
	if apiErr, ok := errors.AsType[*flotilla.Error](err); ok { // the program has said its name already
		text = strings.Replace(text, apiErr.Error(), strings.TrimPrefix(apiErr.Error(), "flotilla: "), 1)
	}
	return term.EscapeLine(text)
}

// FlushTimeout is how long a command that ends waits for its last lines to be read.
const FlushTimeout = 500 * time.Millisecond

// Report prints why a command failed, unless nobody reads it.
func Report(to io.Writer, err error) {
	w := lossy.New(to, func(int) []byte { return nil }) // a single message needs no note about lost lines
	fmt.Fprintf(w, "flotilla: %s\n", Describe(err))
	w.Close(FlushTimeout)
}

// NotReadyPrefix comes before a node's own words, which may be about other nodes that refuse connections.
const NotReadyPrefix = "the node is not ready: "
