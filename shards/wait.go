package shards

import (
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// A Wait is a blocking read: a call to an operation that was declared with procedure.Wait. It can be submitted only once.
type Wait struct {
	Tenant    tenancy.TenantID
	Namespace tenancy.NamespaceID
	Call      *internalv1.Call
	// Since is when the caller started waiting, possibly at a previous leader. The zero value means now.
	Since time.Time
	// Parked, if set, is the write that the caller would send once the wait is ready. The leader may propose it instead of
	// responding. Done then receives that command's response, marked with OfParked. If that is not available, it receives a
	// response marked as Withheld, and the caller must repeat the command to learn its outcome.
	Parked *internalv1.PeerParked
	// Done is called exactly once, unless Cancel returns true. It receives the response, a refusal or one of this package's
	// errors. It runs on a shared goroutine and must not block.
	Done func(*internalv1.CallAnswer, error)

	holder WaitHolder
	id     uint64
}

// A WaitHolder keeps track of pending waits and can cancel them.
type WaitHolder interface {
	// CancelWait cancels a pending wait, given the ID from HeldBy. It returns false if Done was or will be called.
	CancelWait(w *Wait, id uint64) bool
}

// HeldBy records which WaitHolder tracks the wait, and under which ID, so that Cancel can find the wait. The component that
// accepts or forwards the wait calls HeldBy.
func (w *Wait) HeldBy(holder WaitHolder, id uint64) { w.holder, w.id = holder, id }

// Cancel cancels a submitted wait that is still pending. It returns false if Done was or will be called. That is always
// the case if another node has a parked command, because only that node knows whether it is too late.
func (w *Wait) Cancel() bool { return w.holder.CancelWait(w, w.id) }
