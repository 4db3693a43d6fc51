package rest

import (
	"net/http"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// deletion is the response to a delete.
type deletion struct {
	Deleted  uint64 `json:"deleted,string" doc:"How many keys were removed."`
	Revision uint64 `json:"revision,string" doc:"The namespace's revision afterwards."`
}

func (h *Handler) delete(w http.ResponseWriter, r *http.Request, t target) error {
	query := t.query
	fence := query.fence()
	if query.err != nil {
		return query.err
	}
	condition, err := conditionOf(r)
	if err != nil {
		return err
	}
	request := &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: t.key}}
	var response *flotillav1.DeleteResponse
	if precondition, ok := condition.precondition(); ok {
		request.Namespace, request.RequestId, request.Precondition, request.Fence = t.namespace, r.Header.Get("Idempotency-Key"), precondition, fence
		response, err = route.Do[*flotillav1.DeleteResponse](r.Context(), h.exec, request)
	} else {
		var done *flotillav1.TxnOperationResponse
		done, err = h.write(r, t, condition, fence, &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Delete{Delete: request}})
		response = done.GetDelete()
	}
	if err != nil {
		return condition.refused(err)
	}
	return writeDeleted(w, response)
}

// deleteRange serves DELETE /v1/kv?prefix=&start=&end=. Deleting everything requires all=true, because an unset
// shell variable produces an empty prefix.
func (h *Handler) deleteRange(w http.ResponseWriter, r *http.Request, t target) error {
	query := t.query
	all, fence := query.bool("all"), query.fence()
	if query.err != nil {
		return query.err
	}
	bounded := query.Get("prefix")+query.Get("start")+query.Get("end") != ""
	switch {
	case all && bounded:
		return &mvcc.InvalidError{Field: "all", Message: "cannot be combined with prefix, start or end"}
	case !all && !bounded:
		return &mvcc.InvalidError{Field: "query", Message: "must select the keys to delete with prefix, start or end, or with all=true"}
	case len(r.Header.Values("If-Match"))+len(r.Header.Values("If-None-Match")) > 0:
		return &mvcc.InvalidError{Field: "If-Match", Message: "If-Match and If-None-Match apply only to single keys: put the key in the path"}
	}
	response, err := route.Do[*flotillav1.DeleteResponse](r.Context(), h.exec, &flotillav1.DeleteRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Fence: fence,
		Target: &flotillav1.DeleteRequest_Range{Range: query.keys()},
	})
	if err != nil {
		return err
	}
	return writeDeleted(w, response)
}

func writeDeleted(w http.ResponseWriter, response *flotillav1.DeleteResponse) error {
	setRevision(w, response.GetRevision())
	return writeJSON(w, deletion{Deleted: response.GetDeleted(), Revision: response.GetRevision()})
}
