package webhook

import (
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

const (
	// NoRetryHeader dead-letters the message if it is "true" on a failure response.
	NoRetryHeader = "Flotilla-No-Retry"
	// DeferHeader on a 2xx response is the number of seconds that the receiver needs to acknowledge through the API.
	DeferHeader = "Flotilla-Defer-Ack"
	// ResultHeader makes the body of a 2xx response the job's result if it is "body". Without the header, a tenant could read
	// the responses of any server that a target can reach.
	ResultHeader = "Flotilla-Result"
	// resultBytesMax equals queue.ResultBytesMax, which this layer cannot import.
	resultBytesMax = 16 << 10
	// DelayMax caps DeferHeader and Retry-After.
	DelayMax = 12 * time.Hour
)

// Outcome classifies an attempt.
type Outcome string

const (
	// Acked is a complete 2xx response.
	Acked Outcome = "acked"
	// Deferred is a 2xx response with DeferHeader.
	Deferred Outcome = "deferred"
	// Rejected is a failure response with NoRetryHeader.
	Rejected Outcome = "rejected"
	// Throttled is a 429, 502, 503 or 504 response.
	Throttled Outcome = "throttled"
	// Gone is a 410 response.
	Gone Outcome = "gone"
	// Failed is any other response.
	Failed Outcome = "failed"
	// Unreachable means that there was no connection, so the message cannot be the cause.
	Unreachable Outcome = "unreachable"
	// NoResponse means that the request timed out or its connection broke. The receiver may have processed it.
	NoResponse Outcome = "no_response"
	// Canceled means that the caller's context ended. The receiver may have processed the request.
	Canceled Outcome = "canceled"
)

// Result describes an attempt.
type Result struct {
	Outcome Outcome
	// Status is the HTTP status, or 0 without a response.
	Status int
	// RetryAfter is the delay that a failure response requested, or 0.
	RetryAfter time.Duration
	// Defer is the visibility timeout that a Deferred response requested.
	Defer time.Duration
	// Remaining is the rest of the timeout of a Canceled request that the receiver may still be processing.
	Remaining time.Duration
	// Duration is how long the attempt took.
	Duration time.Duration
	// Reason explains a failure in one line of UTF-8 under 1 KiB. It is empty for Acked and Deferred.
	Reason string
	// JobResult is the body of an Acked response with ResultHeader. JobResultError says why such a response has none. The work
	// is done in that case too, so it is not a failure.
	JobResult      []byte
	JobResultError string
}

func classify(status int, header http.Header, now time.Time) Result {
	if status/100 == 2 {
		return classifySuccess(status, header)
	}
	result := Result{
		Outcome: Failed, Status: status, RetryAfter: retryAfter(header.Get("Retry-After"), now), Reason: "HTTP " + strconv.Itoa(status),
	}
	switch {
	case strings.EqualFold(header.Get(NoRetryHeader), "true"):
		result.Outcome = Rejected
	case status == http.StatusGone:
		result.Outcome = Gone
	case status == http.StatusTooManyRequests, status >= http.StatusBadGateway && status <= http.StatusGatewayTimeout:
		result.Outcome = Throttled
	case status/100 == 3:
		result.Reason += " (redirects are not followed)"
	}
	return result
}

func classifySuccess(status int, header http.Header) Result {
	values := header[DeferHeader]
	if len(values) == 0 {
		return Result{Outcome: Acked, Status: status}
	}
	if delay := seconds(values[0]); delay > 0 {
		return Result{Outcome: Deferred, Status: status, Defer: delay}
	}
	// The work is not finished, so an acknowledgement could lose the message.
	return Result{Outcome: Failed, Status: status, Reason: "HTTP " + strconv.Itoa(status) + " (" + DeferHeader + " must be a positive number of seconds)"}
}

// readJobResult reads the body of an Acked response if it is a job's result.
func (r *Result) readJobResult(response *http.Response) (err error) {
	switch value, coding := response.Header.Get(ResultHeader), response.Header.Get("Content-Encoding"); {
	case r.Outcome != Acked || value == "":
	case !strings.EqualFold(value, "body"):
		r.JobResultError = "the result was not stored, because " + ResultHeader + ` must be "body"`
	case coding != "" && !strings.EqualFold(coding, "identity"):
		r.JobResultError = "the result was not stored, because the response has a Content-Encoding"
	default:
		if r.JobResult, err = io.ReadAll(io.LimitReader(response.Body, resultBytesMax+1)); len(r.JobResult) > resultBytesMax {
			r.JobResult, r.JobResultError = nil, "the result was not stored, because it is larger than 16 KiB"
		}
	}
	return err
}

func retryAfter(value string, now time.Time) time.Duration {
	if at, err := http.ParseTime(value); err == nil {
		return min(max(at.Sub(now), 0), DelayMax)
	}
	return seconds(value)
}

// seconds returns 0 for an invalid value.
func seconds(value string) time.Duration {
	n, err := strconv.ParseUint(value, 10, 32)
	if err != nil && !errors.Is(err, strconv.ErrRange) {
		return 0
	}
	return min(time.Duration(n)*time.Second, DelayMax)
}
