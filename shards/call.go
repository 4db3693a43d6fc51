package shards

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/scheduling/cork"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/wire"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// Call is a command submitted to a shard. It can be submitted only once.
type Call struct {
	// Tenant is the tenant that makes the call. Each tenant's calls wait in a separate queue.
	Tenant tenancy.TenantID
	// Weight is the tenant's relative share of a busy shard, up to fair.WeightMax. 0 keeps the current weight.
	Weight int
	// Command is the encoded internal.v1.Command.
	Command []byte
	// Deadline limits how long the call may wait in the queue. If it passes, the call fails with context.DeadlineExceeded and is
	// not applied. The default is the proposal timeout.
	Deadline time.Time
	// FreesSpace lets the call through when the node's disk is nearly full.
	FreesSpace bool
	// Done is called exactly once, unless Cancel returns true. It runs on a shared goroutine and must not block. If the result
	// has an error, that error is a refusal (see package refusal) or one of this package's errors.
	Done func(machine.Result)
	// TellsSlow is true if the submitter logs the call itself when the call is slow. If it is false, the host logs a slow call,
	// with less detail.
	TellsSlow bool
	// RewriteRate is the tenant's limit on bytes per second if the command may write stored values again, and otherwise 0.
	RewriteRate uint64
	// Delay is set by the host if the call must stay in its queue for that long, because its tenant is being slowed.
	Delay time.Duration
	// SubmitCork, if set, lets the calls that are submitted together share a log entry. It is valid only during the submission.
	SubmitCork *cork.Cork
	// DoneCork is set by the host if it completes several calls together. It is valid only while Done runs.
	DoneCork *cork.Cork

	state atomic.Uint32
	units atomic.Int32
	// submitted is when the call was queued. entry holds the timings of its log entry, once it has one.
	submitted Moment
	entry     atomic.Pointer[EntryTimes]
	rewritten atomic.Int64
}

// These are the states of a call.
const (
	callWaiting uint32 = iota
	callTaken          // the call is part of a log entry, so Done will be called
	callCanceled
)

// Cancel removes a call from its queue. It returns false if the call is already in flight. In that case, Done will still be
// called, and the command may be applied.
func (c *Call) Cancel() bool { return c.state.CompareAndSwap(callWaiting, callCanceled) }

// Take marks a queued call as in flight. If it returns false, the call was canceled and Done must not be called.
func (c *Call) Take() bool { return c.state.CompareAndSwap(callWaiting, callTaken) }

// Requeue reverses Take, for a call that was not applied and waits in its queue again.
func (c *Call) Requeue() { c.state.CompareAndSwap(callTaken, callWaiting) }

// Complete completes a call with the result of its command.
func (c *Call) Complete(r machine.Result) {
	if r.RewrittenBytes > 0 {
		c.rewritten.Store(int64(r.RewrittenBytes))
	}
	c.units.Store(int32(r.Units))
	c.Done(r)
}

// RewrittenBytes returns the size of the stored values that the command wrote again. It is 0 until the call is complete.
func (c *Call) RewrittenBytes() int { return int(c.rewritten.Load()) }

// Units returns the command's work. It is 0 until the call is complete, or if an older node ran the command.
func (c *Call) Units() int { return int(c.units.Load()) }

// Fail completes a call with an error.
func (c *Call) Fail(err error) { c.Done(machine.Result{Err: err}) }

// callOverheadBytes is added to each call's cost, so that many small commands also fill a queue.
const callOverheadBytes = 128

// Cost returns the call's size in its tenant's queue, in bytes.
func (c *Call) Cost() int { return len(c.Command) + callOverheadBytes }

// Encode encodes a command deterministically, even if the command contains maps. This is necessary because a retry is compared
// with the original request byte by byte.
func Encode(command *internalv1.Command) ([]byte, error) {
	encoded, err := wire.Marshal(command)
	if err != nil {
		return nil, fmt.Errorf("encode a command: %w", err)
	}
	return encoded, nil
}

// Await submits a command with the deadline of ctx, and waits for its response. If ctx ends while the call is still queued, the
// command is not applied. If ctx ends after the call has left the queue, Await returns ErrOutcomeUnknown.
func Await(ctx context.Context, tenant tenancy.TenantID, command *internalv1.Command, submit func(*Call) error) (proto.Message, error) {
	encoded, err := Encode(command)
	if err != nil {
		return nil, err
	}
	answered := make(chan machine.Result, 1)
	call := &Call{
		Tenant: tenant, Command: encoded, FreesSpace: FreesSpace(command),
		Done: func(r machine.Result) { answered <- r },
	}

	if deadline, ok := ctx.Deadline(); ok {
		call.Deadline = deadline
	}
	if err := submit(call); err != nil {
		return nil, err
	}

	select {
	case r := <-answered:
		return r.Response, r.Err
	case <-ctx.Done():
		if call.Cancel() {
			return nil, fmt.Errorf("wait in the queue: %w", ctx.Err())
		}
		return nil, fmt.Errorf("wait for the response: %w", ErrOutcomeUnknown)
	}
}

// FreesSpace reports whether a command is accepted on a nearly full disk.
//
// Commands that delete data are accepted, and so is lease maintenance. Lease renewal and lease expiry only overwrite or remove
// rows. If renewals were rejected, all leases would expire, and if expiry were rejected, no lease would ever expire. The command
// that raises the feature level is accepted because other maintenance waits for it.
func FreesSpace(c *internalv1.Command) bool {
	switch op := c.GetOperation().(type) {
	case *internalv1.Command_CompactAged, *internalv1.Command_PurgeSlice, *internalv1.Command_ExpireLeases,
		*internalv1.Command_DropNamespaceSlice, *internalv1.Command_RaiseLevel:
		return true
	case *internalv1.Command_Put: // puts are the most frequent command, so they skip the lookup below
		return false
	case *internalv1.Command_Call:
		return machine.CallFreesSpace(op.Call)
	default:
		asked := machine.OpOf(mvcc.Chosen(c))
		return asked != nil && asked.FreesSpace
	}
}
