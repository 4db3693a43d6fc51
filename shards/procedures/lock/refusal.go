package lock

import (
	"google.golang.org/grpc/codes"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

var (
	// ErrHeld means that the lock is already held.
	ErrHeld = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_LOCK_HELD, Code: codes.FailedPrecondition, HTTPStatus: 409,
		Message: "the lock is held", Advice: "nothing was changed; wait longer (`wait`) or try again later; `flotilla lock get` shows the holder",
	})
	// ErrLed means that the election has a leader.
	ErrLed = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_LOCK_HELD, Code: codes.FailedPrecondition, HTTPStatus: 409,
		Message: "another candidate is the leader", Advice: "nothing was changed; wait longer (`wait`) or try again later; `flotilla election get` shows the leader",
	})
	// ErrDiffers means that the name is in use by another kind of lock.
	ErrDiffers = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_LOCK_DIFFERS, Code: codes.FailedPrecondition, HTTPStatus: 409,
		Message: "the name is in use by another kind of lock",
		Advice:  "nothing was changed; use another name, or the kind and number of permits in the error's metadata",
	})
	// ErrOfLeader rejects a request to release a lock if the token belongs to a leader or a candidate in an election.
	ErrOfLeader = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_LOCK_DIFFERS, Code: codes.FailedPrecondition, HTTPStatus: 409,
		Message: "the fencing token belongs to an election, not a lock", Advice: "nothing was changed; resign instead",
		Metadata: refusal.Metadata{"kind": "election"},
	})
	// ErrOfLock rejects a request to resign from an election if the token belongs to a lock.
	ErrOfLock = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_LOCK_DIFFERS, Code: codes.FailedPrecondition, HTTPStatus: 409,
		Message: "the fencing token belongs to a lock, not an election", Advice: "nothing was changed; release the lock instead",
		Metadata: refusal.Metadata{"kind": "lock"},
	})
	// ErrNoClaim means that a fencing token neither holds a lock nor waits for it.
	ErrNoClaim = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_FENCING_TOKEN_STALE, Code: codes.FailedPrecondition, HTTPStatus: 412,
		Message: "the fencing token neither holds the lock nor waits for it: its lease has ended, it was released, or it was never issued for this name",
		Advice:  "stop acting as the holder, and acquire the lock again if it is still needed",
	})
)

// differs returns ErrDiffers with metadata about the kind of lock that uses the name.
func differs(l *internalv1.LockLine) error {
	facts := refusal.Metadata{"kind": "lock"}
	switch {
	case l.GetElection():
		facts["kind"] = "election"
	case l.GetPermits() > 0:
		facts["kind"], facts["permits"] = "counted", l.GetPermits()
	}
	return ErrDiffers.With(facts)
}
