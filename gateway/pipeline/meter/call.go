package meter

import (
	"context"
	"strconv"
	"sync/atomic"
)

// These are the names of the response headers that report the cost of a unary call.
const (
	ReadUnitsHeader  = "Flotilla-Read-Units"
	WriteUnitsHeader = "Flotilla-Write-Units"
)

// A Call is a client's request that may consist of several operations. It counts as one request.
type Call struct {
	state atomic.Uint32
	// deposit is the number of bytes that Meter.Pace has charged in advance for the next part of the response.
	deposit               atomic.Int64
	readUnits, writeUnits atomic.Uint64
}

// These are the states of a Call. They record how its earlier operations were admitted. This keeps a large operation from
// bypassing the byte rate by following a small operation that was admitted through a reserve (see Class).
const (
	callNew uint32 = iota
	// callReading means that a reserve admitted the call, or that its API key has a byte limit, and that it has changed nothing
	// yet. A later operation of the call can therefore still be rejected.
	callReading
	// callWriting means that a reserve admitted the call and that it may have changed data. A later operation of the call
	// therefore waits for tokens instead of being rejected.
	callWriting
	// callAdmitted means that the call was admitted within the tenant's rates. All of its later operations are admitted too.
	callAdmitted
)

// admit updates the call's state after one of its operations was admitted. It does nothing if c is nil.
func (c *Call) admit(class Class, fromReserve bool) {
	switch {
	case c == nil:
	case !fromReserve:
		c.state.Store(callAdmitted)
	case class == Read:
		c.state.Store(callReading)
	default:
		c.state.Store(callWriting)
	}
}

type callKey struct{}

// WithCall returns a context whose operations belong to one Call. If ctx already has a Call, it is reused.
func WithCall(ctx context.Context) (context.Context, *Call) {
	if call := callFrom(ctx); call != nil {
		return ctx, call
	}
	call := &Call{}
	return context.WithValue(ctx, callKey{}, call), call
}

// Within returns a context whose operations belong to a request that was already admitted.
func Within(ctx context.Context) context.Context {
	ctx, call := WithCall(ctx)
	call.state.Store(callAdmitted)
	return ctx
}

func callFrom(ctx context.Context) *Call {
	call, _ := ctx.Value(callKey{}).(*Call)
	return call
}

// Units returns the call's cost so far, formatted for the response headers.
func (c *Call) Units() (read, write string) {
	return strconv.FormatUint(c.readUnits.Load(), 10), strconv.FormatUint(c.writeUnits.Load(), 10)
}
