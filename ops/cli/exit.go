package cli

import (
	"errors"
	"fmt"
	"strings"
	"syscall"

	"connectrpc.com/connect"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// usageError is a command line that cannot be done as it is.
type usageError struct{ err error }

func (e usageError) Error() string { return e.err.Error() }
func (e usageError) Unwrap() error { return e.err }

// advisedError is an error with lines below it that say what to type.
type advisedError struct {
	error

	advice string
}

func (e advisedError) Error() string { return e.error.Error() + "\n" + e.advice }
func (e advisedError) Unwrap() error { return e.error }

// The exit codes.
const (
	exitDone = iota
	exitFailed
	exitUsage
	exitNotFound
	exitNotAllowed
	exitTryAgain
	exitViolated
)

// exitCode tells a script what kind of failure it was.
func exitCode(err error) int {
	var usage usageError
	var status statusError
	switch {
	case err == nil:
		return exitDone
	case errors.As(err, &status):
		return int(status)
	case errors.Is(err, errInterrupted):
		return 128 + int(syscall.SIGINT)
	case errors.Is(err, errLost), errors.Is(err, errNotRun), errors.Is(err, flotilla.ErrLockHeld):
		return exitTryAgain
	case errors.As(err, &usage), strings.HasPrefix(err.Error(), "unknown command"),
		strings.HasPrefix(err.Error(), "if any flags in the group"): // cobra has no types for these
		return exitUsage
	}
	switch code, _ := codeOf(err); code {
	case connect.CodeNotFound:
		return exitNotFound
	case connect.CodeUnauthenticated, connect.CodePermissionDenied:
		return exitNotAllowed
	case connect.CodeUnavailable, connect.CodeResourceExhausted, connect.CodeDeadlineExceeded:
		return exitTryAgain
	case connect.CodeInvalidArgument:
		return exitUsage
	default:
		return exitFailed
	}
}

// codeOf is the code of an answer that is an error, to a tenant or to an operator.
func codeOf(err error) (connect.Code, bool) {
	if answered, ok := errors.AsType[*flotilla.Error](err); ok {
		return answered.Code, true
	}
	if answered, ok := errors.AsType[*connect.Error](err); ok {
		return answered.Code(), true
	}
	return 0, false
}

// notFound is the error of a command about something that does not exist.
func notFound(format string, parts ...any) error {
	return &flotilla.Error{Code: connect.CodeNotFound, Message: fmt.Sprintf(format, parts...)}
}

// linesOf is the text of an error, in which only the program begins lines: one for each of several errors, and for advice.
func linesOf(err error) string {
	var lines, whole string
	if advised, ok := errors.AsType[advisedError](err); ok {
		lines, whole = linesOf(advised.error)+"\n"+string(forTerminal([]byte(advised.advice))), advised.Error()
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
		return plain(before) + lines + plain(after)
	}
	text := err.Error()
	if told, ok := errors.AsType[*flotilla.Error](err); ok { // the program has said its name already
		text = strings.Replace(text, told.Error(), strings.TrimPrefix(told.Error(), "flotilla: "), 1)
	}
	return plain(text)
}

// describe is an error as a person reads it.
func describe(err error) string {
	text := strings.TrimPrefix(linesOf(err), "flotilla: ")
	if answered, ok := errors.AsType[*connect.Error](err); ok {
		text = strings.TrimPrefix(text, answered.Code().String()+": ")
	}
	if _, answered := codeOf(err); answered && strings.Contains(text, "connection refused") && !strings.HasPrefix(text, notReady) {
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
