package rest

import (
	"net/http"
	"strconv"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// sum is the response to an add.
type sum struct {
	Revision uint64 `json:"revision,string" doc:"The revision of the write."`
	Value    int64  `json:"value,string" doc:"The key's new value."`
}

// add serves POST /v1/kv/{key}?add=1.
func (h *Handler) add(w http.ResponseWriter, r *http.Request, t target) error {
	query := t.query
	fence, ttl := query.fence(), query.duration("ttl")
	if query.err != nil {
		return query.err
	}
	delta, err := strconv.ParseInt(query.Get("add"), 10, 64)
	if err != nil {
		return &mvcc.InvalidError{Field: "add", Message: "must be a 64-bit integer, such as 1 or -5"}
	}
	condition, err := conditionOf(r)
	if err != nil {
		return err
	}
	precondition, ok := condition.precondition()
	if !ok {
		return &mvcc.InvalidError{Field: "If-Match", Message: "with add, If-Match and If-None-Match accept only one ETag or *"}
	}
	response, err := route.Do[*flotillav1.AddResponse](r.Context(), h.exec, &flotillav1.AddRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Key: t.key, Delta: delta, Ttl: ttl, Precondition: precondition, Fence: fence,
	})
	if err != nil {
		return condition.refused(err)
	}
	setRevision(w, response.GetRevision())
	w.Header().Set("ETag", etag(response.GetRevision()))
	return writeJSON(w, sum{Revision: response.GetRevision(), Value: response.GetValue()})
}
