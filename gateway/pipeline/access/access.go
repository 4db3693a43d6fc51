// Package access writes the access log, with one JSON line per call in any protocol. A line has the caller,
// procedure, time and outcome, but never keys, values, credentials or URLs.
package access

import (
	"context"
	"encoding/json"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// logInterval is the minimum time between lines for an active stream, which can last weeks.
	logInterval = time.Minute
	// namespacesMax bounds the namespaces that a line names.
	namespacesMax = 8
)

// A Log writes the lines. A nil one writes nothing, and costs nothing.
type Log struct{ to io.Writer }

// New returns a Log that writes whole lines to a writer, which must not block. A nil writer gives a nil
// Log.
func New(to io.Writer) *Log {
	if to == nil {
		return nil
	}
	return &Log{to}
}

// Line is a call's log entry. It is exported for log readers.
type Line struct {
	// Time is when the line was written.
	Time      time.Time `json:"time"`
	RequestID string    `json:"request_id,omitempty"`
	// Tenant is empty for unauthenticated callers and operators.
	Tenant tenancy.TenantID `json:"tenant,omitempty"`
	// Credential is whose it was, as in the audit log.
	Credential string `json:"credential,omitempty"`
	// Namespace lists the requested namespaces, separated by commas.
	Namespace string `json:"namespace,omitempty"`
	// Procedure is the RPC name, the method and route for plain HTTP, or "other" if unknown.
	Procedure string `json:"procedure"`
	// Code is the outcome, as in metrics. It is empty for a running call.
	Code       string  `json:"code,omitempty"`
	HTTPStatus int     `json:"http_status,omitempty"`
	Duration   float64 `json:"duration_seconds"`
	// BytesIn and BytesOut count body or message bytes.
	BytesIn  int64 `json:"bytes_in"`
	BytesOut int64 `json:"bytes_out"`
	// Operations counts the operations of a pipeline or batch, and Failed counts their errors.
	Operations int64 `json:"operations,omitempty"`
	Failed     int64 `json:"failed,omitempty"`
	// Peer is the caller's address.
	Peer string `json:"peer"`
	// Open marks a running call, whose counts are partial.
	Open bool `json:"open,omitempty"`
}

// A Call tracks a running call. A nil Call is a no-op. Safe for concurrent use.
type Call struct {
	log                *Log
	began              time.Time
	in, out            atomic.Int64
	operations, failed atomic.Int64
	loggedAt           atomic.Int64 // when the last line was written, in nanoseconds since began

	mu         sync.Mutex // guards the fields below
	line       Line
	namespaces []string
}

func (l *Log) begin(peer string) *Call {
	return &Call{log: l, began: time.Now(), line: Line{Procedure: "other", Peer: peer}}
}

type callKey struct{}

// From returns the call that a context is of; nil if it is not logged.
func From(ctx context.Context) *Call {
	c, _ := ctx.Value(callKey{}).(*Call)
	return c
}

func (c *Call) set(set func(*Line)) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	set(&c.line)
}

// By records the caller's audit log actor and its tenant, if any.
func (c *Call) By(tenant tenancy.TenantID, actor string) {
	c.set(func(l *Line) { l.Tenant, l.Credential = tenant, actor })
}

// At records the client address that a proxy reported.
func (c *Call) At(peer string) { c.set(func(l *Line) { l.Peer = peer }) }

// Is notes which call it is.
func (c *Call) Is(procedure, requestID string) {
	c.set(func(l *Line) { l.Procedure, l.RequestID = procedure, requestID })
}

// Ended notes the outcome.
func (c *Call) Ended(code string) { c.set(func(l *Line) { l.Code = code }) }

// Asks notes a namespace that the call is about.
func (c *Call) Asks(namespace string) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case slices.Contains(c.namespaces, namespace):
	case len(c.namespaces) < namespacesMax:
		c.namespaces = append(c.namespaces, namespace)
	case len(c.namespaces) == namespacesMax:
		c.namespaces = append(c.namespaces, "...")
	}
}

// Answered counts a completed operation of the call.
func (c *Call) Answered(failed bool) {
	if c == nil {
		return
	}
	c.operations.Add(1)
	if failed {
		c.failed.Add(1)
	}
}

// moved counts bytes, and writes a line of a call that has lasted for long.
func (c *Call) moved(bytes *atomic.Int64, n int) {
	bytes.Add(int64(n))
	now, last := int64(time.Since(c.began)), c.loggedAt.Load()
	if now-last >= int64(logInterval) && c.loggedAt.CompareAndSwap(last, now) {
		c.write(true)
	}
}

// write writes a line. The writer counts dropped lines.
func (c *Call) write(open bool) {
	c.mu.Lock()
	line := c.line
	line.Namespace = strings.Join(c.namespaces, ",")
	c.mu.Unlock()
	line.Time, line.Duration, line.Open = time.Now().UTC(), time.Since(c.began).Seconds(), open
	line.BytesIn, line.BytesOut = c.in.Load(), c.out.Load()
	line.Operations, line.Failed = c.operations.Load(), c.failed.Load()
	if text, err := json.Marshal(line); err == nil { // it has nothing that could not be encoded
		_, _ = c.log.to.Write(append(text, '\n'))
	}
}
