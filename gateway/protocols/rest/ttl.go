package rest

import (
	"context"
	"io"
	"net/http"
	"strconv"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// ttlHeader contains a key's remaining time, in seconds.
const ttlHeader = "Flotilla-TTL"

// getWithTTL serves GET /v1/ttl/{key}.
func (h *Handler) getWithTTL(w http.ResponseWriter, r *http.Request, t target) error {
	response, err := execute[*flotillav1.GetWithTTLResponse](h, r, t, &flotillav1.GetWithTTLRequest{Namespace: t.namespace, Key: t.key})
	if err != nil {
		return err
	}
	setRemainingTTL(w, response.GetRemainingTtl())
	return writeValue(w, r, response.GetRevision(), response.GetKv())
}

// extendTTL serves POST /v1/ttl/{key}.
func (h *Handler) extendTTL(w http.ResponseWriter, r *http.Request, t target) error {
	t.query.rejectBody(r, useQuery)
	response, err := executeUnconditional[*flotillav1.ExtendTTLResponse](h, r, t, &flotillav1.ExtendTTLRequest{
		Namespace: t.namespace, Key: t.key, Ttl: t.query.duration("ttl"), Fence: t.query.fence(),
	})
	if err != nil {
		return err
	}
	setRemainingTTL(w, response.GetRemainingTtl())
	return writeValue(w, r, response.GetRevision(), response.GetKv())
}

// replaceTTL serves PUT and DELETE /v1/ttl/{key}.
func (h *Handler) replaceTTL(w http.ResponseWriter, r *http.Request, t target) error {
	fence, ttl := t.query.fence(), t.query.duration("ttl")
	if r.Method == http.MethodPut && ttl.AsDuration() <= 0 {
		t.query.refuse(&mvcc.InvalidError{Field: "ttl", Message: "must be a positive duration: to remove a TTL, use DELETE"})
	}
	t.query.rejectBody(r, "to write a value, use PUT /v1/kv/{key}")
	if t.query.err != nil {
		return t.query.err
	}
	condition, err := conditionOf(r)
	if err != nil {
		return err
	}
	return h.putIf(w, r, t, condition, fence, &flotillav1.PutRequest{Key: t.key, IgnoreValue: true, Ttl: ttl})
}

const useQuery = "pass the options as query parameters"

// rejectBody rejects a request that has a body, which would otherwise be ignored.
func (p *params) rejectBody(r *http.Request, advice string) {
	if n, _ := io.ReadFull(r.Body, make([]byte, 1)); n > 0 {
		p.refuse(&mvcc.InvalidError{Field: "body", Message: "must be empty: " + advice})
	}
}

func setRemainingTTL(w http.ResponseWriter, remaining *durationpb.Duration) {
	if remaining != nil {
		w.Header().Set(ttlHeader, strconv.FormatInt(remaining.GetSeconds(), 10))
	}
}

// leaseAttemptsMax limits the attempts when a lease expires between a failed grant and its renewal.
const leaseAttemptsMax = 3

// setTTL gives a put its TTL. Below machine.LevelKeyTTLs, it grants or renews a lease first, as the SDKs do. If the
// write then fails, that lease is left to expire, because another client may be using it.
func (h *Handler) setTTL(ctx context.Context, namespace string, put *flotillav1.PutRequest, ttl *durationpb.Duration, fence *flotillav1.Fence) error {
	if ttl == nil || h.exec.SupportsTTLs() {
		put.Ttl = ttl
		return nil
	}
	put.Lease = machine.LegacyTTLLease(put.GetKey(), ttl)
	return h.grantOrRenew(ctx, &flotillav1.GrantLeaseRequest{Namespace: namespace, Id: put.GetLease(), Ttl: ttl, Fence: fence})
}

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
