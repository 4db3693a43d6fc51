package rest

import (
	"net/http"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// ack serves DELETE /v1/queues/{queue}/messages/{receipt}.
func (h *Handler) ack(w http.ResponseWriter, r *http.Request, t target) error {
	query := t.query
	fence := query.fence()
	if query.err != nil {
		return query.err
	}
	return settle[*flotillav1.AckMessagesResponse](h, w, r, &flotillav1.AckMessagesRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Queue: t.name, Receipts: []string{t.id}, Fence: fence,
	})
}

// extend serves POST /v1/queues/{queue}/messages/{receipt}/extend.
func (h *Handler) extend(w http.ResponseWriter, r *http.Request, t target) error {
	query := t.query
	req := &flotillav1.ExtendMessagesRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Queue: t.name, Receipts: []string{t.id},
		Visibility: query.duration("visibility"), Fence: query.fence(),
	}
	if query.err != nil {
		return query.err
	}
	return settle[*flotillav1.ExtendMessagesResponse](h, w, r, req)
}

// nack serves POST /v1/queues/{queue}/messages/{receipt}/nack.
func (h *Handler) nack(w http.ResponseWriter, r *http.Request, t target) error {
	query := t.query
	req := &flotillav1.NackMessagesRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Queue: t.name, Receipts: []string{t.id},
		Delay: query.duration("delay"), Reason: query.text("reason"), DeadLetter: query.bool("dead_letter"), Untried: query.bool("untried"), Fence: query.fence(),
	}
	if query.err != nil {
		return query.err
	}
	return settle[*flotillav1.NackMessagesResponse](h, w, r, req)
}

// settle runs a request with one receipt, and responds with that receipt's result.
func settle[A interface {
	proto.Message
	GetResults() []*flotillav1.ReceiptResult
}](h *Handler, w http.ResponseWriter, r *http.Request, req route.Request) error {
	response, err := route.Do[A](r.Context(), h.exec, req)
	if err != nil {
		return err
	}
	if refused := response.GetResults()[0].GetError(); refused != nil {
		return apierr.FromProto(refused)
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}
