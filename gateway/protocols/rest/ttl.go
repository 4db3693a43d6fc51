package rest

import (
	"io"
	"net/http"
	"strconv"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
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
