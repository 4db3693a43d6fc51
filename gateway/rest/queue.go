package rest

import (
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"unicode/utf8"

	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/gateway/apierr"
	"github.com/flotillakv/flotilla/gateway/intercept"
	"github.com/flotillakv/flotilla/gateway/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// queueTarget is what a path under /v1/queues names.
type queueTarget struct {
	namespace, name, verb, receipt string
}

// queueOf reads a path of a queue. It is false for other paths.
func queueOf(r *http.Request) (queueTarget, bool) {
	var t queueTarget
	rest := strings.TrimPrefix(r.URL.EscapedPath(), "/v1/")
	if after, ok := strings.CutPrefix(rest, "ns/"); ok {
		t.namespace, rest, _ = strings.Cut(after, "/")
	}
	rest, ok := strings.CutPrefix(rest, "queues/")
	if !ok {
		return t, false
	}
	name, rest, _ := strings.Cut(rest, "/")
	t.verb, t.receipt, _ = strings.Cut(rest, "/")
	var err error
	t.name, err = url.PathUnescape(name) // names with slashes have them as %2F
	return t, err == nil
}

func (h *Handler) serveQueue(w http.ResponseWriter, r *http.Request, t queueTarget, limits tenancy.Limits) error {
	allow := "POST"
	if !utf8.ValidString(t.name) {
		return &mvcc.InvalidError{Field: "queue", Message: "must be UTF-8"}
	}
	switch {
	case t.verb == "messages" && t.receipt != "":
		id, err := strconv.ParseUint(t.receipt, 10, 64)
		numbered := err == nil // a receipt has hyphens
		switch {
		case numbered && (r.Method == http.MethodGet || r.Method == http.MethodHead):
			return h.lookAt(w, r, t, id)
		case numbered && r.Method == http.MethodDelete:
			return h.cancel(w, r, t, id)
		case r.Method == http.MethodDelete:
			return h.ack(w, r, t)
		}
		if allow = "DELETE"; numbered {
			allow = "GET, HEAD, DELETE"
		}
	case t.verb == "messages" && r.Method == http.MethodPost:
		return h.send(w, r, t, limits)
	case t.verb == "receive" && r.Method == http.MethodPost && t.receipt == "":
		return h.receive(w, r, t)
	case t.verb != "messages" && t.verb != "receive" || t.receipt != "":
		return apierr.ErrNoSuchPath
	}
	return &apierr.MethodError{Allow: allow}
}

func (h *Handler) send(w http.ResponseWriter, r *http.Request, t queueTarget, limits tenancy.Limits) error {
	query := onlyParams(r, "delay", "priority", "group", "dedup_id", "unique_key", "unique_until", "fence")
	message := &flotillav1.NewMessage{
		Group: query.text("group"), DedupId: query.text("dedup_id"), Delay: query.duration("delay"),
		Priority:  uint32(min(query.uint("priority"), 1<<31)), // a greater one is refused
		UniqueKey: query.text("unique_key"), UniqueUntil: query.uniqueUntil(),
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
	if message.Body, err = readBody(w, r, limits); err != nil {
		return err
	}
	response, err := route.Do[*flotillav1.SendMessagesResponse](r.Context(), h.kv, &flotillav1.SendMessagesRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Queue: t.name, Messages: []*flotillav1.NewMessage{message}, Fence: fence,
	})
	if err != nil {
		return err
	}
	sent := response.GetResults()[0]
	if refused := sent.GetError(); refused != nil {
		return apierr.FromProto(refused)
	}
	return writeJSON(w, map[string]any{"id": strconv.FormatUint(sent.GetId(), 10), "duplicate": sent.GetDuplicate()})
}

// receive answers with the body of one message, as it was sent, and all else in headers.
func (h *Handler) receive(w http.ResponseWriter, r *http.Request, t queueTarget) error {
	query := onlyParams(r, "wait", "visibility")
	req := &flotillav1.ReceiveMessagesRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Queue: t.name,
		Wait: query.wait(), Visibility: query.duration("visibility"),
	}
	if query.err != nil {
		return query.err
	}
	if req.GetWait().AsDuration() > 0 {
		if err := intercept.HoldOf(r.Context()).Resize(intercept.CallBytes); err != nil {
			return err
		}
	}
	response, err := route.Do[*flotillav1.ReceiveMessagesResponse](r.Context(), h.kv, req)
	if err != nil {
		return err
	}
	if len(response.GetMessages()) == 0 {
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
	m := response.GetMessages()[0]
	w.Header().Set("Flotilla-Receipt", m.GetReceipt())
	writeMessage(w, m)
	return nil
}

// writeMessage answers with the body of a message.
func writeMessage(w http.ResponseWriter, m *flotillav1.Message) {
	header := w.Header()
	header.Set("Flotilla-Message-Id", strconv.FormatUint(m.GetId(), 10))
	header.Set("Flotilla-Deliveries", strconv.FormatUint(uint64(m.GetDeliveries()), 10))
	showAttributes(header, m.GetAttributes())
	// A message is whatever somebody has sent; a browser must not run it.
	header.Set("Content-Type", "application/octet-stream")
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Content-Length", strconv.Itoa(len(m.GetBody())))
	_, _ = w.Write(m.GetBody()) // a caller that went away does not acknowledge it
}

// errNoMessage refuses to show a message that is not there.
var errNoMessage = &refusal.Error{Reason: flotillav1.Reason_REASON_MESSAGE_NOT_FOUND, Code: codes.NotFound, What: "the queue has no message of this number, or none any more"}

// lookAt answers with one message, and says in a header what it waits for.
func (h *Handler) lookAt(w http.ResponseWriter, r *http.Request, t queueTarget, id uint64) error {
	if query := onlyParams(r); query.err != nil {
		return query.err
	}
	response, err := route.Do[*flotillav1.GetMessageResponse](r.Context(), h.kv, &flotillav1.GetMessageRequest{Namespace: t.namespace, Queue: t.name, Id: id})
	if err != nil {
		return err
	}
	if response.GetMessage() == nil {
		return errNoMessage
	}
	w.Header().Set("Flotilla-Message-State", map[flotillav1.MessageState]string{
		flotillav1.MessageState_MESSAGE_STATE_READY:     "ready",
		flotillav1.MessageState_MESSAGE_STATE_DELAYED:   "delayed",
		flotillav1.MessageState_MESSAGE_STATE_IN_FLIGHT: "in-flight",
	}[response.GetState()])
	writeMessage(w, response.GetMessage())
	return nil
}

func (h *Handler) cancel(w http.ResponseWriter, r *http.Request, t queueTarget, id uint64) error {
	query := onlyParams(r, "fence")
	fence := query.fence()
	if query.err != nil {
		return query.err
	}
	_, err := route.Do[*flotillav1.CancelMessageResponse](r.Context(), h.kv, &flotillav1.CancelMessageRequest{
		Namespace: t.namespace, RequestId: r.Header.Get("Idempotency-Key"), Queue: t.name, Id: id, Fence: fence,
	})
	if err == nil {
		w.WriteHeader(http.StatusNoContent)
	}
	return err
}

// uniqueUntil is for how long a message keeps others with its unique key out.
func (p *params) uniqueUntil() flotillav1.UniqueUntil {
	switch p.Get("unique_until") {
	case "":
		return flotillav1.UniqueUntil_UNIQUE_UNTIL_UNSPECIFIED // which is refused if there is a key
	case "begun":
		return flotillav1.UniqueUntil_UNIQUE_UNTIL_BEGUN
	case "done":
		return flotillav1.UniqueUntil_UNIQUE_UNTIL_DONE
	}
	p.refuse(&mvcc.InvalidError{Field: "unique_until", Message: "must be begun or done"})
	return flotillav1.UniqueUntil_UNIQUE_UNTIL_UNSPECIFIED
}
