package rest

import (
	"net/http"
	"strconv"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

func (h *Handler) get(w http.ResponseWriter, r *http.Request, t target) error {
	query := t.query
	request := &flotillav1.GetRequest{
		Namespace: t.namespace, Key: t.key, Revision: query.uint("revision"), Serializable: query.bool("serializable"),
	}
	if query.err != nil {
		return query.err
	}
	response, err := route.Do[*flotillav1.GetResponse](r.Context(), h.exec, request)
	if err != nil {
		return err
	}
	return writeValue(w, r, response.GetRevision(), response.GetKv())
}

// writeValue responds with a key that was read at a revision. kv is nil if the key does not exist.
func writeValue(w http.ResponseWriter, r *http.Request, revision uint64, kv *flotillav1.KeyValue) error {
	setRevision(w, revision)
	if kv == nil {
		return mvcc.ErrKeyNotFound
	}
	if err := intercept.ReserveResponse(r.Context(), len(kv.GetValue())); err != nil {
		return err
	}
	w.Header().Set("Flotilla-Create-Revision", strconv.FormatUint(kv.GetCreateRevision(), 10))
	w.Header().Set("Flotilla-Version", strconv.FormatUint(kv.GetVersion(), 10))
	if ended, err := notModified(w, r, kv.GetModRevision(), &mvcc.RevisionMismatchError{Actual: mvcc.Revision(kv.GetModRevision())}); ended || err != nil {
		return err
	}
	// Values are untrusted, so browsers must not execute them.
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Content-Length", strconv.Itoa(len(kv.GetValue())))
	if r.Method == http.MethodHead {
		return nil
	}
	_, _ = w.Write(kv.GetValue()) // fails only if the client disconnected
	return nil
}

// written is the response to a put.
type written struct {
	Revision uint64 `json:"revision,string" doc:"The revision of the write."`
}

func (h *Handler) put(w http.ResponseWriter, r *http.Request, t target) error {
	query := t.query
	fence, ttl := query.fence(), query.duration("ttl")
	if query.err != nil {
		return query.err
	}
	condition, err := conditionOf(r)
	if err != nil {
		return err
	}
	if err := checkContent(r); err != nil {
		return err
	}
	value, err := h.readBody(w, r, t.limits)
	if err != nil {
		return err
	}
	return h.putIf(w, r, t, condition, fence, &flotillav1.PutRequest{Key: t.key, Value: value, Ttl: ttl})
}

// putIf runs a put with its condition and fence, and responds with the revision.
func (h *Handler) putIf(w http.ResponseWriter, r *http.Request, t target, condition condition, fence *flotillav1.Fence, request *flotillav1.PutRequest) (err error) {
	var response *flotillav1.PutResponse
	if precondition, ok := condition.precondition(); ok {
		request.Namespace, request.RequestId, request.Precondition, request.Fence = t.namespace, r.Header.Get("Idempotency-Key"), precondition, fence
		response, err = route.Do[*flotillav1.PutResponse](r.Context(), h.exec, request)
	} else {
		var done *flotillav1.TxnOperationResponse
		done, err = h.write(r, t, condition, fence, &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Put{Put: request}})
		response = done.GetPut()
	}
	if err != nil {
		return condition.refused(err)
	}
	setRevision(w, response.GetRevision())
	w.Header().Set("ETag", etag(response.GetRevision()))
	return writeJSON(w, written{Revision: response.GetRevision()})
}

func setRevision(w http.ResponseWriter, revision uint64) {
	w.Header().Set("Flotilla-Revision", strconv.FormatUint(revision, 10))
}
