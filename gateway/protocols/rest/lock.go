package rest

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedures/lock"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// Each lock acquired here has its own hidden lease. Clients use only the lock's name and their fencing token.

// lockTTLDefault leaves a script time to do something before it has to renew.
const lockTTLDefault = time.Minute

// errRetryDiffers prevents a request for an exclusive lock from getting the token of a shared one.
var errRetryDiffers = &refusal.Error{
	Reason: flotillav1.Reason_REASON_REQUEST_ID_REUSED, Code: codes.FailedPrecondition, HTTPStatus: http.StatusUnprocessableEntity,
	Message: "this Idempotency-Key holds the lock with another value of shared or permits",
	Advice:  "repeat the original request unchanged, or use a new key",
}

// heldLock is the response to acquiring or renewing a lock.
type heldLock struct {
	Fence      string  `json:"fence" doc:"The lock and token, in the format of the fence parameter."`
	Token      uint64  `json:"token,string" doc:"The fencing token."`
	TTLSeconds float64 `json:"ttl_seconds" doc:"How long the lock lasts unless it is renewed."`
}

// lockState is the response to reading a lock.
type lockState struct {
	Holders []lockHolder `json:"holders" doc:"Empty if the lock is free."`
	Waiting uint32       `json:"waiting" doc:"The number of waiters."`
}

type lockHolder struct {
	Shared bool      `json:"shared" doc:"Whether the lock is held in shared mode."`
	Since  time.Time `json:"since" doc:"When the lock was acquired."`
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
		Wait: query.wait(), Shared: query.bool("shared"), Permits: query.uint32("permits"),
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
		return h.renewAcquired(w, r, t, token)
	}
	taken, err := h.acquire(ctx, req, ttl.AsDuration())
	if err == nil {
		if err = h.renewAcquired(w, r, t, taken.GetToken()); err == nil {
			return nil
		}
	} else if token, differs := h.takenBefore(r, t, req); differs != nil {
		return differs
	} else if token != 0 { // an earlier attempt acquired the lock
		return h.renewAcquired(w, r, t, token)
	}
	if retried == "" { // otherwise a retry may need the lease, so let it expire
		h.dropLease(ctx, namespace, lease)
	}
	return err
}

// renewAcquired starts the TTL of a lock that this request or an earlier attempt has acquired, and writes the response. If that
// fails, the lock may still be held, so the error must not say that nothing was applied.
func (h *Handler) renewAcquired(w http.ResponseWriter, r *http.Request, t target, token uint64) error {
	err := h.renew(w, r, t, token)
	if err == nil || errors.Is(err, lock.ErrNoClaim) {
		return err
	}
	return fmt.Errorf("%w: renew the lock after acquiring it: %w", shards.ErrOutcomeUnknown, err)
}

// takenBefore returns the token of an earlier attempt with the same Idempotency-Key that holds the lock, or 0.
// Retries are identified by lease. With a request ID, the shard would keep a disconnected caller queued, and
// repeat an error once the lock is free.
func (h *Handler) takenBefore(r *http.Request, t target, req *flotillav1.AcquireLockRequest) (uint64, error) {
	if r.Header.Get("Idempotency-Key") == "" {
		return 0, nil
	}
	held, _ := h.lockOf(r.Context(), t) // acquire reports the same error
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

// acquire renews the lease while it waits, because the wait may exceed the TTL.
func (h *Handler) acquire(ctx context.Context, req *flotillav1.AcquireLockRequest, ttl time.Duration) (*flotillav1.AcquireLockResponse, error) {
	if req.GetWait().AsDuration() > 0 {
		waiting, end := context.WithCancel(ctx)
		var renewer sync.WaitGroup
		defer renewer.Wait()
		defer end()
		namespace, lease := req.GetNamespace(), req.GetLease()
		renewer.Go(func() {
			for tick := time.Tick(max(ttl, time.Second) / 3); ; {
				select {
				case <-waiting.Done():
					return
				case <-tick:
					_, _ = h.keepAlive(waiting, namespace, lease) // the wait reports an expired lease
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
	if err := h.exec.AdmitAs(r.Context(), meter.Renewal); err != nil {
		return err
	}
	return h.renew(w, r, t, token)
}

// renew resets a lock's TTL and writes the response.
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
	if err := h.exec.AdmitAs(r.Context(), meter.Release); err != nil {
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
	if lease>>leaseOwnBits == leaseOfLock(name, "")>>leaseOwnBits { // a lease granted elsewhere may have other uses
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

// lockOf returns nil if the lock is free.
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

// tokenOf parses the token of a request that has no parameters.
func tokenOf(t target) (uint64, error) {
	token, err := strconv.ParseUint(t.id, 10, 64)
	if err != nil {
		return 0, &mvcc.InvalidError{Field: "token", Message: "must be the fencing token returned when the lock was acquired; write a slash in the lock's name as %2F"}
	}
	return token, t.query.err
}

// keepAlive renews a lease and returns its TTL, or 0 if it has expired.
func (h *Handler) keepAlive(ctx context.Context, namespace string, lease int64) (time.Duration, error) {
	kept, err := route.Do[*flotillav1.KeepAliveResponse](ctx, h.exec, &flotillav1.KeepAliveRequest{Namespace: namespace, Ids: []int64{lease}})
	if err != nil {
		return 0, err
	}
	return kept.GetLeases()[0].GetTtl().AsDuration(), nil
}

// dropLease revokes a lease, even if the client has disconnected. If that fails, the lease expires.
func (h *Handler) dropLease(ctx context.Context, namespace string, lease int64) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_, _ = route.Do[*flotillav1.RevokeLeaseResponse](ctx, h.exec, &flotillav1.RevokeLeaseRequest{Namespace: namespace, Id: lease})
}

// leaseOwnBits is the number of low bits in a lock's lease ID that identify the caller. The high bits derive from
// the lock's name, so that any node can recognize the lock's leases.
const leaseOwnBits = 32

// leaseOfLock derives a lease ID from the idempotency key. Without a key, the ID is random.
func leaseOfLock(name, idempotencyKey string) int64 {
	if idempotencyKey == "" {
		idempotencyKey = rand.Text()
	}
	ofName, own := sha256.Sum256([]byte("lock\x00"+name)), sha256.Sum256([]byte(idempotencyKey))
	return int64(binary.BigEndian.Uint32(ofName[:])>>1|1)<<leaseOwnBits | int64(binary.BigEndian.Uint32(own[:]))
}

// leaseAttemptsMax limits the attempts when a lease expires between a failed grant and its renewal.
const leaseAttemptsMax = 3

// grantOrRenew grants a lease with the given ID, or renews it if it exists.
func (h *Handler) grantOrRenew(ctx context.Context, grant *flotillav1.GrantLeaseRequest) error {
	for n := 1; ; n++ {
		_, err := route.Do[*flotillav1.GrantLeaseResponse](ctx, h.exec, proto.CloneOf(grant)) // Do modifies the request
		if apierr.ReasonOf(err) != flotillav1.Reason_REASON_LEASE_EXISTS {
			return err
		}
		if left, err := h.keepAlive(ctx, grant.GetNamespace(), grant.GetId()); err != nil || left > 0 || n == leaseAttemptsMax {
			return err // the next use reports an expired lease
		}
	}
}
