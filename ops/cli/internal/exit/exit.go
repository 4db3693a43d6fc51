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

	"github.com/flotillakv/flotilla/ops/cli/internal/lossy"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/clients/serverversion"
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
	RateLimited
)

// Code returns the exit code for err.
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

// APICode returns the status code of an error from the tenant or admin API, and false for other errors.
func APICode(err error) (connect.Code, bool) {
	if apiErr, ok := errors.AsType[*flotilla.Error](err); ok {
		return apiErr.Code, true
	}
	if apiErr, ok := errors.AsType[*connect.Error](err); ok {
		return apiErr.Code(), true
	}
	return 0, false
}

// usageError indicates an invalid command line.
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

// hintError is an error with a hint about what to do next.
type hintError struct {
	error

	hint string
}

func (e hintError) Error() string { return e.error.Error() + "\n" + e.hint }

func (e hintError) Unwrap() error { return e.error }

// NotFoundf formats an error that exits with NotFound.
func NotFoundf(format string, parts ...any) error {
	return &flotilla.Error{Code: connect.CodeNotFound, Message: fmt.Sprintf(format, parts...)}
}

// A StatusError sets the exit code without printing a message, because the failure has already been reported.
type StatusError int

func (s StatusError) Error() string {
	return fmt.Sprintf("the command ended with exit status %d", int(s))
}

var (
	// ErrLost means that a child command was terminated because its claim was lost.
	ErrLost = errors.New("the command was terminated because its lock or leadership was lost")
	// ErrNotRun means that the command never started, so it is safe to retry.
	ErrNotRun = errors.New("the command was not run")
	// ErrInterrupted means that Ctrl-C interrupted the command, or the wait to start it.
	ErrInterrupted = errors.New("interrupted")
)

// Describe formats an error for the user, with hints for common mistakes.
func Describe(err error) string {
	text := strings.TrimPrefix(linesOf(err), "flotilla: ")
	if apiErr, ok := errors.AsType[*connect.Error](err); ok {
		text = strings.TrimPrefix(text, apiErr.Code().String()+": ")
	}
	if _, fromAPI := APICode(err); fromAPI && strings.Contains(text, "connection refused") && !strings.HasPrefix(text, NotReadyPrefix) {
		text += ": no server is listening there; start a node with 'flotilla dev', or select another with --api-url or --ops-url"
	}
	switch {
	case strings.Contains(text, "use http"): // it already contains a hint
	case strings.Contains(text, "server gave HTTP response to HTTPS client"):
		text += ": the port does not use TLS, so the URL must start with http://"
	case strings.Contains(text, "malformed HTTP response \"\\x15\\x03"):
		text += ": the port uses TLS, so the URL must start with https://"
	case text == "404 Not Found":
		text += ": the server is too old, or the URL is wrong: " + serverversion.Requirement
	}
	if flotilla.OutcomeUnknown(err) {
		text += " (the write may have been applied)"
	}
	return text
}

// linesOf escapes an error message. Joined errors and hints start new lines, but user data cannot.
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
	if apiErr, ok := errors.AsType[*flotilla.Error](err); ok { // avoid repeating the program's name
		text = strings.Replace(text, apiErr.Error(), strings.TrimPrefix(apiErr.Error(), "flotilla: "), 1)
	}
	return term.EscapeLine(text)
}

// FlushTimeout is how long an exiting command waits for its remaining output to be read.
const FlushTimeout = 500 * time.Millisecond

// Report prints a command's error. It gives up after FlushTimeout if the writer blocks.
func Report(to io.Writer, err error) {
	w := lossy.New(to, func(int) []byte { return nil }) // a single message needs no note about lost lines
	fmt.Fprintf(w, "flotilla: %s\n", Describe(err))
	w.Close(FlushTimeout)
}

// NotReadyPrefix precedes a node's own explanation. "connection refused" there refers to other nodes, and needs no
// hint.
const NotReadyPrefix = "the node is not ready: "
