package lock

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
)

func acquire(tx procedure.Tx, req *flotillav1.AcquireLockRequest) (*flotillav1.AcquireLockResponse, error) {
	w := wish{
		lease: req.GetLease(), permits: req.GetPermits(), shared: req.GetShared() || req.GetPermits() > 0,
		waits: req.GetLineUp() || waitOf(req) > 0, wait: waitOf(req), process: req.GetProcess(),
	}
	p, err := w.claim(tx, req.GetName(), ErrHeld)
	return &flotillav1.AcquireLockResponse{Token: p.token, Waiting: p.waiting, Ahead: p.ahead}, err
}

// awaitAfter returns the request that waits for the lock, or nil if the caller of AcquireLock does not wait.
func awaitAfter(req *flotillav1.AcquireLockRequest, answer *flotillav1.AcquireLockResponse) proto.Message {
	if !answer.GetWaiting() || req.GetLineUp() {
		return nil
	}
	return &flotillav1.AwaitLockRequest{Namespace: req.GetNamespace(), Name: req.GetName(), Token: answer.GetToken(), Wait: req.GetWait()}
}

// acquireAgain handles a retried acquire request, for example after a disconnect. The claim keeps its position in the wait
// queue, and its timeout is restarted.
func acquireAgain(tx procedure.Tx, req *flotillav1.AcquireLockRequest, answer *flotillav1.AcquireLockResponse) error {
	return waitOn(tx, req.GetName(), answer.GetToken(), waitOf(req), ErrHeld)
}

// releaseAfter returns the request that removes a claim from the wait queue when its caller stops waiting.
func releaseAfter(req *flotillav1.AcquireLockRequest, answer *flotillav1.AcquireLockResponse) proto.Message {
	return &flotillav1.ReleaseLockRequest{
		Namespace: req.GetNamespace(), RequestId: leaveID(answer.GetToken()), Name: req.GetName(), Token: answer.GetToken(),
	}
}

// leaveID returns the request ID for the request that removes a claim from its wait queue. With an ID, that request can safely be
// retried until it succeeds. The ID is unique because it contains the claim's unique token.
func leaveID(token uint64) string { return fmt.Sprintf("leave the line: %d", token) }

// await waits until a claim holds the lock. It returns the same response as an acquire that succeeded immediately.
func await(rows procedure.Rows, req *flotillav1.AwaitLockRequest) (answer *flotillav1.AcquireLockResponse, ready bool, err error) {
	held, err := holds(rows, req)
	return &flotillav1.AcquireLockResponse{Token: req.GetToken(), Waiting: !held}, held && !req.GetUntilLost(), err
}

// ofClaim is a request that names one claim by its fencing token.
type ofClaim interface {
	awaiting
	GetToken() uint64
}

// claimOf returns the name of the signal that is sent when the request's claim is granted or removed.
func claimOf[R ofClaim](req R) []byte { return attachmentName(req.GetName(), req.GetToken()) }

// holds reports whether a claim holds the lock. It returns ErrNoClaim if the claim no longer exists. Callers that wait to be
// notified when they lose the lock learn of the loss through this error.
func holds(rows procedure.Reader, req ofClaim) (bool, error) {
	c := validClaim(rows, req.GetName(), req.GetToken())
	if c == nil {
		return false, ErrNoClaim
	}
	return c.GetHolds(), nil
}

func releaseLock(tx procedure.Tx, req *flotillav1.ReleaseLockRequest) (*flotillav1.ReleaseLockResponse, error) {
	return &flotillav1.ReleaseLockResponse{}, release(tx, req.GetName(), req.GetToken(), false)
}

// forceRelease removes all holders, or only the claim with the given token. It grants the lock to waiters only afterwards,
// because the loop would otherwise remove the new holders too.
func forceRelease(tx procedure.Tx, req *flotillav1.ForceReleaseLockRequest) (*flotillav1.ForceReleaseLockResponse, error) {
	response := &flotillav1.ForceReleaseLockResponse{}
	l := openQueue(tx, req.GetName())
	if l.GetFirst() == 0 {
		return response, nil
	}
	token, left := l.GetFirst(), l.GetHolders()
	if req.GetToken() != 0 {
		token, left = req.GetToken(), 1
	}
	for ; left > 0; left-- {
		c := readClaim(tx, req.GetName(), token)
		if c == nil { // the holders always exist, so this happens only if the request named an unknown token
			return response, nil
		}
		tx.DetachFromLease(c.GetLease(), attachmentName(req.GetName(), token))
		l.leave(token, c)
		response.Released = append(response.Released, claimProto(l.LockLine, token, c))
		token = c.GetBehind()
	}
	l.settle()
	return response, nil
}

// forced returns the audit log entry for a forced release. Both results are empty if nothing was released. The response is nil
// if the request is a retry whose original response was too large to store.
func forced(req *flotillav1.ForceReleaseLockRequest, answer proto.Message) (subject, detail string) {
	response, known := answer.(*flotillav1.ForceReleaseLockResponse)
	if !known {
		return req.GetName(), "lock force-released for all holders"
	}
	if len(response.GetReleased()) == 0 {
		return "", ""
	}
	if first := response.GetReleased()[0]; first.GetWaiting() {
		return req.GetName(), fmt.Sprintf("waiter with fencing token %d removed from the lock's queue", first.GetToken())
	}
	return req.GetName(), fmt.Sprintf("lock force-released (holders: %d, first fencing token: %d)",
		len(response.GetReleased()), response.GetReleased()[0].GetToken())
}

// CheckFence returns mvcc.ErrFencingTokenStale unless the token holds the lock or leadership.
func CheckFence(rows procedure.Reader, f *flotillav1.Fence) error {
	if len(f.GetLock()) > nameBytesMax || !validClaim(rows, f.GetLock(), f.GetToken()).GetHolds() {
		return mvcc.ErrFencingTokenStale
	}
	return nil
}

// claimProto converts a stored claim to its API form.
func claimProto(l *internalv1.LockLine, token uint64, c *internalv1.LockClaim) *flotillav1.LockClaim {
	return &flotillav1.LockClaim{
		Token: token, Lease: c.GetLease(), Shared: c.GetShared() && l.GetPermits() == 0, Since: procedure.Time(c.GetSinceMs()), Waiting: !c.GetHolds(),
		Process: c.GetProcess(), Credential: c.GetCredential(),
	}
}
