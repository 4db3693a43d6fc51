package rest

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"net/http"
	"strconv"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/lock"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// A lock that is taken here has a lease of its own, which callers never see: they name the lock and their fencing token.

// lockTTLDefault leaves a script time to do something before it has to renew.
const lockTTLDefault = time.Minute

// errRetryDiffers keeps a caller who asks for a lock alone from getting a token that shares it.
var errRetryDiffers = &refusal.Error{
	Reason: flotillav1.Reason_REASON_REQUEST_ID_REUSED, Code: codes.FailedPrecondition, HTTPStatus: http.StatusUnprocessableEntity,
	What:   "this Idempotency-Key holds the lock with another value of shared or permits",
	Advice: "repeat the first request as it was, or use a new key",
}

// heldLock is the answer to taking or renewing a lock.
type heldLock struct {
	Fence      string  `json:"fence" doc:"The lock and the token, as the parameter fence takes them."`
	Token      uint64  `json:"token,string" doc:"The fencing token."`
	TTLSeconds float64 `json:"ttl_seconds" doc:"How long the lock lasts unless it is renewed."`
}

// lockState is the answer to looking at a lock.
type lockState struct {
	Holders []lockHolder `json:"holders" doc:"Empty if the lock is free."`
	Waiting uint32       `json:"waiting" doc:"How many callers wait for it."`
}

type lockHolder struct {
	Shared bool      `json:"shared" doc:"It shares the lock with others."`
	Since  time.Time `json:"since" doc:"When it got the lock."`
	Token  uint64    `json:"token,string" doc:"Its fencing token."`
}

// takeLock serves POST /v1/locks/{lock}.
func (h *Handler) takeLock(w http.ResponseWriter, r *http.Request, t target) error {
	ctx, namespace, name, retried := r.Context(), t.namespace, t.name, r.Header.Get("Idempotency-Key")
	query := t.query
	ttl := query.duration("ttl")
	if ttl == nil {
		ttl = durationpb.New(lockTTLDefault)
	}
	req := &flotillav1.AcquireLockRequest{
		Namespace: namespace, Name: name, Lease: leaseOfLock(name, retried),
		Wait: query.wait(), Shared: query.bool("shared"), Permits: uint32(min(query.uint("permits"), 1<<31)), // a greater one is refused
	}
	if query.err != nil {
		return query.err
	}
	lease := req.GetLease()
	token, err := h.takenBefore(r, t, req)
	if err != nil {
		return err
	}
	if err := h.grantOrRenew(ctx, &flotillav1.GrantLeaseRequest{Namespace: namespace, Id: lease, Ttl: ttl}); err != nil {
		return err
	}
	if token != 0 {
		return h.renew(w, r, t, token)
	}
	taken, err := h.acquire(ctx, req, ttl.AsDuration())
	if err == nil {
		return h.renew(w, r, t, taken.GetToken()) // its time begins now
	}
	if token, differs := h.takenBefore(r, t, req); differs != nil {
		return differs
	} else if token != 0 { // it has waited behind an earlier attempt
		return h.renew(w, r, t, token)
	}
	if retried == "" { // else another attempt may be about to use the lease, which is left to end by itself
		h.dropLease(ctx, namespace, lease)
	}
	return err
}

// takenBefore is the token under which an attempt with the same Idempotency-Key holds the lock; 0 if none is known to. Retries are known by their
// lease and not by a request id: with one, the shard would keep a place in the line for a caller that has gone, and repeat a refusal once the lock is free.
func (h *Handler) takenBefore(r *http.Request, t target, req *flotillav1.AcquireLockRequest) (uint64, error) {
	if r.Header.Get("Idempotency-Key") == "" {
		return 0, nil
	}
	held, _ := h.lockOf(r.Context(), t) // taking the lock fails in the same way
	for _, holder := range held.GetHolders() {
		if holder.GetLease() != req.GetLease() {
			continue
		}
		if holder.GetShared() != req.GetShared() || held.GetPermits() != req.GetPermits() {
			return 0, errRetryDiffers
		}
		return holder.GetToken(), nil
	}
	return 0, nil
}

// acquire keeps the lease alive while it waits, which may be for longer than the lease lasts.
func (h *Handler) acquire(ctx context.Context, req *flotillav1.AcquireLockRequest, ttl time.Duration) (*flotillav1.AcquireLockResponse, error) {
	if req.GetWait().AsDuration() > 0 {
		waiting, end := context.WithCancel(ctx)
		var keeper sync.WaitGroup
		defer keeper.Wait()
		defer end()
		namespace, lease := req.GetNamespace(), req.GetLease()
		keeper.Go(func() {
			for tick := time.Tick(max(ttl, time.Second) / 3); ; {
				select {
				case <-waiting.Done():
					return
				case <-tick:
					_, _ = h.keepAlive(waiting, namespace, lease) // if the lease ends, the wait says so
				}
			}
		})
	}
	return route.Do[*flotillav1.AcquireLockResponse](ctx, h.exec, req)
}

// renewLock serves POST /v1/locks/{lock}/{token}/renew.
func (h *Handler) renewLock(w http.ResponseWriter, r *http.Request, t target) error {
	token, err := tokenOf(t)
	if err != nil {
		return err
	}
	return h.renew(w, r, t, token)
}

// renew begins the time of a lock anew, and answers with what its holder needs.
func (h *Handler) renew(w http.ResponseWriter, r *http.Request, t target, token uint64) error {
	lease, err := h.leaseOfHolder(r, t, token)
	if err != nil {
		return err
	}
	if lease == 0 {
		return lock.ErrNoClaim
	}
	left, err := h.keepAlive(r.Context(), t.namespace, lease)
	if err != nil {
		return err
	}
	if left == 0 {
		return lock.ErrNoClaim
	}
	spelled := strconv.FormatUint(token, 10)
	w.Header().Set("Flotilla-Token", spelled)
	return writeJSON(w, heldLock{Fence: t.name + ":" + spelled, Token: token, TTLSeconds: left.Seconds()})
}

// releaseLock serves DELETE /v1/locks/{lock}/{token}.
func (h *Handler) releaseLock(w http.ResponseWriter, r *http.Request, t target) error {
	namespace, name := t.namespace, t.name
	token, err := tokenOf(t)
	if err != nil {
		return err
	}
	lease, err := h.leaseOfHolder(r, t, token)
	if err != nil {
		return err
	}
	_, err = route.Do[*flotillav1.ReleaseLockResponse](r.Context(), h.exec, &flotillav1.ReleaseLockRequest{
		Namespace: namespace, RequestId: r.Header.Get("Idempotency-Key"), Name: name, Token: token,
	})
	if err != nil {
		return err
	}
	if lease>>leaseOwnBits == leaseOfLock(name, "")>>leaseOwnBits { // another program's lease may hold much else
		h.dropLease(r.Context(), namespace, lease)
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// showLock serves GET /v1/locks/{lock}.
func (h *Handler) showLock(w http.ResponseWriter, r *http.Request, t target) error {
	if t.query.err != nil {
		return t.query.err
	}
	held, err := h.lockOf(r.Context(), t)
	if err != nil {
		return err
	}
	holders := []lockHolder{}
	for _, holder := range held.GetHolders() {
		holders = append(holders, lockHolder{Shared: holder.GetShared(), Since: holder.GetSince().AsTime(), Token: holder.GetToken()})
	}
	return writeJSON(w, lockState{Holders: holders, Waiting: held.GetWaiterCount()})
}

// lockOf is nil if nobody holds it.
func (h *Handler) lockOf(ctx context.Context, t target) (*flotillav1.Lock, error) {
	got, err := route.Do[*flotillav1.GetLockResponse](ctx, h.exec, &flotillav1.GetLockRequest{Namespace: t.namespace, Name: t.name})
	return got.GetLock(), err
}

// leaseOfHolder is 0 if the token does not hold the lock.
func (h *Handler) leaseOfHolder(r *http.Request, t target, token uint64) (int64, error) {
	held, err := h.lockOf(r.Context(), t)
	for _, holder := range held.GetHolders() {
		if holder.GetToken() == token {
			return holder.GetLease(), nil
		}
	}
	return 0, err
}

// tokenOf reads the token of a request that takes no parameters.
func tokenOf(t target) (uint64, error) {
	token, err := strconv.ParseUint(t.id, 10, 64)
	if err != nil {
		return 0, &mvcc.InvalidError{Field: "token", Message: "must be the number that taking the lock has returned; write a slash in the lock's name as %2F"}
	}
	return token, t.query.err
}

// keepAlive returns how long a lease lasts from now on, 0 if it has ended.
func (h *Handler) keepAlive(ctx context.Context, namespace string, lease int64) (time.Duration, error) {
	kept, err := route.Do[*flotillav1.KeepAliveResponse](ctx, h.exec, &flotillav1.KeepAliveRequest{Namespace: namespace, Ids: []int64{lease}})
	if err != nil {
		return 0, err
	}
	return kept.GetLeases()[0].GetTtl().AsDuration(), nil
}

// dropLease ends a lease, also for a caller that has gone. If that fails, the lease ends by itself.
func (h *Handler) dropLease(ctx context.Context, namespace string, lease int64) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_, _ = route.Do[*flotillav1.RevokeLeaseResponse](ctx, h.exec, &flotillav1.RevokeLeaseRequest{Namespace: namespace, Id: lease})
}

// leaseOwnBits are the low bits of a lock's lease, which tell one taker from another. The high ones come from the lock's name, so any
// node recognizes a lease that was made for it.
const leaseOwnBits = 32

// leaseOfLock is the same for retries with one key, and otherwise chosen by chance.
func leaseOfLock(name, idempotencyKey string) int64 {
	if idempotencyKey == "" {
		idempotencyKey = rand.Text()
	}
	ofName, own := sha256.Sum256([]byte("lock\x00"+name)), sha256.Sum256([]byte(idempotencyKey))
	return int64(binary.BigEndian.Uint32(ofName[:])>>1|1)<<leaseOwnBits | int64(binary.BigEndian.Uint32(own[:]))
}
