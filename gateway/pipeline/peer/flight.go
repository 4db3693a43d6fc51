package peer

import (
	"github.com/flotillakv/flotilla/shards/fair"
	"github.com/flotillakv/flotilla/tenancy"
)

// flight counts, per tenant, the operations in flight on one session (a stream to another node) and the size of their requests.
//
//	L1: an operation is counted from when it is dequeued until it finishes, whether or not it was written. A tenant's
//	    queue is paused while its next operation exceeds the limits, so no tenant waits for another tenant's responses.
//	L2: when an operation finishes, its tenant's queue is resumed. So is the first paused queue, whose next operation
//	    may now fit. A paused queue therefore cannot get stuck: while any queue is paused, either an operation is in
//	    flight or another queue is ready.
//
// A flight is guarded by its link's mu.
type flight struct {
	operations, bytes *fair.Budget[tenancy.TenantID]
}

func newFlight(cfg *PoolConfig) *flight {
	return &flight{
		operations: fair.NewBudget(cfg.InFlightMax, tenancy.SystemTenant),
		bytes:      fair.NewBudget(cfg.InFlightBytesMax, tenancy.SystemTenant),
	}
}

// begin counts an operation as in flight. It returns false if the operation would exceed the limits.
func (f *flight) begin(op *operation) bool {
	if !f.operations.Fits(op.tenant, op.count()) || !f.bytes.Fits(op.tenant, op.bytes) {
		return false
	}
	f.operations.Take(op.tenant, op.count())
	f.bytes.Take(op.tenant, op.bytes)
	op.flight = f
	return true
}

// end releases the capacity that begin reserved for an operation.
func (f *flight) end(op *operation) {
	f.operations.GiveBack(op.tenant, op.count())
	f.bytes.GiveBack(op.tenant, op.bytes)
}

// landed releases the in-flight capacity of operations that completed, failed or were dropped, and resumes paused queues
// (L2).
func (l *link) landed(ops []*operation) {
	if len(ops) == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, op := range ops {
		op.flight.end(op)
		l.queue.Resume(op.tenant)
		l.queue.ResumeFirst()
	}
	if l.queue.Ready() {
		l.changed.Signal()
	}
}

// forsake detaches the current session from the link and returns it, or returns nil if there is none. It resets the in-flight
// counts for the next session. The caller must hold mu.
func (l *link) forsake() *session {
	s := l.session
	if s != nil {
		l.session, l.flight = nil, newFlight(l.cfg)
		l.resumeAll()
	}
	return s
}

// resumeAll resumes every paused tenant queue. The caller must hold mu.
func (l *link) resumeAll() {
	for l.queue.ResumeFirst() {
	}
}
