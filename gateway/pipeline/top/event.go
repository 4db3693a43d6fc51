package top

import (
	"errors"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/tenancy"
)

// An Event is a finished or rejected operation. Record copies the names that it keeps.
type Event struct {
	Principal *tenancy.Principal
	// Address and Namespace are zero if they are unknown.
	Address   netip.Addr
	Namespace string
	// Operation must come from a fixed set.
	Operation string
	// Requests is 0 for the later operations of a client's call. The list of operations counts Operations instead.
	Requests, Operations int
	Bytes, Work          int
	// Latency counts only if Timed is set.
	Latency time.Duration
	Timed   bool
	// Limit names the limit that rejected the operation, if any. It must come from a fixed set.
	Limit string
	// Failure is the result of FailureOf. It counts only if Limit is empty.
	Failure string
}

// unsuccessful reports whether the operation was rejected or has failed.
func (e *Event) unsuccessful() bool { return e.Limit != "" || e.Failure != "" }

// FailureOf returns the reason of an operation's error. It is "" if there is none, or if the client has canceled the operation.
func FailureOf(err error) string {
	if err == nil || apierr.CodeOf(err) == connect.CodeCanceled {
		return ""
	}
	return strings.TrimPrefix(apierr.ReasonOf(err).String(), "REASON_")
}

// A Target is a key or queue that an operation accesses.
type Target struct {
	// Key applies if Queue is empty. If Range is set, it is the start of a range.
	Key   []byte
	Range bool
	Queue string
}

// A Call remembers what was recorded for a client's call, so that the layers that handle it count nothing twice. A nil Call
// remembers nothing.
type Call struct {
	counted   atomic.Bool
	rejection atomic.Pointer[tenancy.QuotaError]
}

// First reports whether the call has not been counted yet, and marks it as counted.
func (c *Call) First() bool { return c == nil || !c.counted.Swap(true) }

// Rejected returns the limit that caused an operation's error, or "" if there is none. It marks the error as counted.
func (c *Call) Rejected(err error) string {
	rejection, ok := errors.AsType[*tenancy.QuotaError](err)
	if !ok {
		return ""
	}
	if c != nil {
		c.rejection.Store(rejection)
	}
	return rejection.Limit
}

// Failed returns the limit that caused the error of the whole call, unless Rejected has counted that error.
func (c *Call) Failed(err error) string {
	if rejection, ok := errors.AsType[*tenancy.QuotaError](err); ok && rejection != c.rejection.Load() {
		return rejection.Limit
	}
	return ""
}
