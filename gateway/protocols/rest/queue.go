package rest

import (
	"cmp"
	"net/http"
	"strconv"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// sentMessage is the response to a send.
type sentMessage struct {
	Duplicate bool   `json:"duplicate" doc:"The message is a duplicate, so it was not enqueued."`
	ID        uint64 `json:"id,string" doc:"The message ID."`
	Handle    string `json:"handle,omitempty" doc:"If the queue tracks jobs, the handle with which the sender can get the job."`
}

func (h *Handler) send(w http.ResponseWriter, r *http.Request, t target) error {
	query := t.query
	message := &flotillav1.NewMessage{
		Group: query.text("group"), DedupId: query.text("dedup_id"), Delay: query.duration("delay"),
		Priority:  query.uint32("priority"),
		UniqueKey: query.text("unique_key"), UniqueUntil: query.uniqueUntil(),
		Replace: query.bool("replace"), MaxWait: query.duration("max_wait"),
	}
	if message.GetReplace() {
		message.UniqueUntil = cmp.Or(message.GetUniqueUntil(), flotillav1.UniqueUntil_UNIQUE_UNTIL_BEGUN)
	}
	fence := query.fence()
	if query.err != nil {
		return query.err
	}
	err := checkContent(r)
	if err != nil {
		return err
	}
	if message.Attributes, err = attributesOf(r); err != nil {
		return err
	}
	if message.Body, err = h.readBody(w, r, t.limits); err != nil {
		return err
	}
	response, err := route.Do[*flotillav1.SendMessagesResponse](r.Context(), h.exec, &flotillav1.SendMessagesRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Queue: t.name, Messages: []*flotillav1.NewMessage{message}, Fence: fence,
	})
	if err != nil {
		return err
	}
	sent := response.GetResults()[0]
	if refused := sent.GetError(); refused != nil {
		return apierr.FromProto(refused)
	}
	return writeJSON(w, sentMessage{Duplicate: sent.GetDuplicate(), ID: sent.GetId(), Handle: sent.GetHandle()})
}

// receive responds with one message's raw body, and its metadata in headers.
func (h *Handler) receive(w http.ResponseWriter, r *http.Request, t target) error {
	query := t.query
	req := &flotillav1.ReceiveMessagesRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Queue: t.name,
		Wait: query.wait(), Visibility: query.duration("visibility"),
	}
	if query.err != nil {
		return query.err
	}
	response, err := route.Do[*flotillav1.ReceiveMessagesResponse](r.Context(), h.exec, req)
	if err != nil {
		return err
	}
	if len(response.GetMessages()) == 0 {
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
	m := response.GetMessages()[0]
	if intercept.ReserveResponse(r.Context(), proto.Size(m)) != nil {
		return intercept.ErrResponseDropped
	}
	w.Header().Set("Flotilla-Receipt", m.GetReceipt())
	writeMessage(w, m)
	return nil
}

// writeMessage writes a message as the response.
func writeMessage(w http.ResponseWriter, m *flotillav1.Message) {
	header := w.Header()
	header.Set("Flotilla-Message-Id", strconv.FormatUint(m.GetId(), 10))
	header.Set("Flotilla-Deliveries", strconv.FormatUint(uint64(m.GetDeliveries()), 10))
	showAttributes(header, m.GetAttributes())
	// Messages are untrusted, so browsers must not execute them.
	header.Set("Content-Type", "application/octet-stream")
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Content-Length", strconv.Itoa(len(m.GetBody())))
	_, _ = w.Write(m.GetBody()) // if this fails, the message is redelivered
}

// errNoMessage means that the requested message does not exist.
var errNoMessage = &refusal.Error{Reason: flotillav1.Reason_REASON_MESSAGE_NOT_FOUND, Code: codes.NotFound, Message: "the queue has no message with this ID"}

// getMessage responds with one message without receiving it, and reports its state in a header.
func (h *Handler) getMessage(w http.ResponseWriter, r *http.Request, t target) error {
	id, _ := strconv.ParseUint(t.id, 10, 64) // see isNumbered
	if t.query.err != nil {
		return t.query.err
	}
	response, err := route.Do[*flotillav1.GetMessageResponse](r.Context(), h.exec, &flotillav1.GetMessageRequest{Namespace: t.namespace, Queue: t.name, Id: id})
	if err != nil {
		return err
	}
	if response.GetMessage() == nil {
		return errNoMessage
	}
	if err := intercept.ReserveResponse(r.Context(), proto.Size(response)); err != nil {
		return err
	}
	w.Header().Set("Flotilla-Message-State", map[flotillav1.MessageState]string{
		flotillav1.MessageState_MESSAGE_STATE_READY:     "ready",
		flotillav1.MessageState_MESSAGE_STATE_DELAYED:   "delayed",
		flotillav1.MessageState_MESSAGE_STATE_IN_FLIGHT: "in-flight",
	}[response.GetState()])
	writeMessage(w, response.GetMessage())
	return nil
}

// deleteMessage cancels a message by ID, or acknowledges it by receipt.
func (h *Handler) deleteMessage(w http.ResponseWriter, r *http.Request, t target) error {
	id, err := strconv.ParseUint(t.id, 10, 64)
	if err != nil {
		return h.ack(w, r, t)
	}
	query := t.query
	fence, running := query.fence(), query.bool("running")
	if query.err != nil {
		return query.err
	}
	_, err = route.Do[*flotillav1.CancelMessageResponse](r.Context(), h.exec, &flotillav1.CancelMessageRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Queue: t.name, Id: id, Fence: fence, Running: running,
	})
	if err == nil {
		w.WriteHeader(http.StatusNoContent)
	}
	return err
}

// uniqueUntil parses how long a message holds its unique key.
func (p *params) uniqueUntil() flotillav1.UniqueUntil {
	switch p.Get("unique_until") {
	case "":
		return flotillav1.UniqueUntil_UNIQUE_UNTIL_UNSPECIFIED // rejected if unique_key is set
	case "begun":
		return flotillav1.UniqueUntil_UNIQUE_UNTIL_BEGUN
	case "done":
		return flotillav1.UniqueUntil_UNIQUE_UNTIL_DONE
	}
	p.refuse(&mvcc.InvalidError{Field: "unique_until", Message: "must be begun or done"})
	return flotillav1.UniqueUntil_UNIQUE_UNTIL_UNSPECIFIED
}
