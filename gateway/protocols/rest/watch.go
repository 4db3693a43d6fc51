package rest

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
)

// asksToWatch reports whether a request is for a stream of server-sent events.
func asksToWatch(r *http.Request, _ target) (bool, error) {
	if r.Method != http.MethodGet {
		return false, nil
	}
	query, err := QueryOf(r)
	if err != nil {
		return false, err
	}
	p := &params{Values: query}
	return p.bool("watch") || strings.Contains(r.Header.Get("Accept"), "text/event-stream"), p.err
}

// tokenParam carries a stream's token (RFC 6750, 2.3), because EventSource cannot send Authorization.
const tokenParam = "access_token"

// eventsToken is the token in the URL of an event stream; empty for other requests.
func eventsToken(r *http.Request) string {
	if watching, err := asksToWatch(r, target{}); !watching || err != nil {
		return ""
	}
	query, _ := QueryOf(r) // it was read just now
	return query.Get(tokenParam)
}

// watch serves GET /v1/kv/{key}?watch=true and GET /v1/kv?watch=true&prefix=&start=&end= as server-sent events:
//
//	id: 7
//	event: put
//	data: {"key":"greeting","value":"hello","create_revision":"7","mod_revision":"7","version":"1"}
//
// The last event of each revision has the revision as its ID. An ID without data is a progress notification. A
// reconnecting browser sends Last-Event-ID and resumes after it. A first connection can use `start_revision`. If
// the server cancels the watch, it sends an "error" event in the API's error format.
func (h *Handler) watch(w http.ResponseWriter, r *http.Request, t target) error {
	request, err := watchOf(r, t)
	if err != nil {
		return err
	}
	watches := h.exec.NewWatches(r.Context(), watch.StreamConfig{SilenceMax: h.silenceMax, StillValid: h.middleware.Authenticator.StillValid})
	defer watches.Close()
	defer h.open.Add(watches.Watches)()
	if err := watches.CreateOne(r.Context(), request); err != nil {
		return err
	}
	// The response confirms that the start revision is not compacted. It follows the first events, if any.
	watches.Progress(1)
	answers, err := firstResponses(r.Context(), watches)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("X-Accel-Buffering", "no") // stops proxies from buffering events
	setRevision(w, uint64(answers[0].Latest))
	w.WriteHeader(http.StatusOK)
	return h.stream(w, r, watches, answers)
}

// watchOf parses a watch request.
func watchOf(r *http.Request, t target) (*flotillav1.WatchCreate, error) {
	query := t.query
	from, prevKV, resumes := query.uint("start_revision"), query.bool("prev_kv"), false
	if query.err != nil {
		return nil, query.err
	}
	if last := r.Header.Get("Last-Event-ID"); last != "" {
		seen, err := strconv.ParseUint(last, 10, 63)
		if err != nil {
			return nil, &mvcc.InvalidError{Field: "Last-Event-ID", Message: "must be an event ID from an earlier watch"}
		}
		from, resumes = seen+1, true
	}
	request := &flotillav1.WatchCreate{Namespace: t.namespace, StartRevision: from, PrevKv: prevKV, Fragment: true, ProgressNotify: true, Resumes: resumes}
	if t.key != nil {
		request.Target = &flotillav1.WatchCreate_Key{Key: t.key}
		return request, nil
	}
	request.Target = &flotillav1.WatchCreate_Range{Range: &flotillav1.KeyRange{
		Prefix: []byte(query.Get("prefix")), Start: []byte(query.Get("start")), End: []byte(query.Get("end")),
	}}
	return request, nil
}

// firstResponses waits for the watch's creation and the next response. It returns a cancellation as an error.
func firstResponses(ctx context.Context, watches *route.Watches) ([]watch.Answer, error) {
	var answers []watch.Answer
	for len(answers) < 2 {
		var err error
		if answers, err = watches.Next(ctx, answers); err != nil {
			return nil, err
		}
	}
	if answers[1].Canceled {
		return nil, answers[1].Err
	}
	return answers, nil
}

// stream sends events until the watch ends or the client disconnects.
func (h *Handler) stream(w http.ResponseWriter, r *http.Request, watches *route.Watches, answers []watch.Answer) error {
	controller := http.NewResponseController(w)
	stall := intercept.NewStall(intercept.WithResponse(r.Context(), w), h.stallMax)
	defer stall.Close()
	var text bytes.Buffer
	for {
		ended := false
		text.Reset()
		for i := range answers {
			if err := writeWatchResponse(&text, &answers[i], intercept.RequestID(r.Context())); err != nil {
				return err
			}
			ended = ended || answers[i].Canceled
		}
		err := stall.Send(func() error {
			if _, err := w.Write(text.Bytes()); err != nil {
				return err
			}
			return controller.Flush()
		})
		if err != nil {
			return endedError{err}
		}
		if ended {
			return nil
		}
		clear(answers)
		if answers, err = watches.Next(r.Context(), answers[:0]); err != nil {
			return endedError{err}
		}
	}
}

// shouldReconnect reports whether an EventSource should retry after err. Browsers reconnect when a stream ends, but
// never after a status such as 503.
func shouldReconnect(r *http.Request, err error) bool {
	if !strings.Contains(r.Header.Get("Accept"), "text/event-stream") {
		return false
	}
	switch apierr.ToConnect(err, "").Code() {
	case connect.CodeUnavailable, connect.CodeResourceExhausted, connect.CodeDeadlineExceeded, connect.CodeUnknown, connect.CodeInternal:
		return true
	default:
		return false
	}
}

// returnAfter is the minimum reconnection delay of an EventSource.
const returnAfter = time.Second

// writeReconnect responds with a stream that contains only an error and a retry delay.
func writeReconnect(w http.ResponseWriter, id string, err error) {
	apiErr := apierr.ToProto(err, id)
	encoded, encodeErr := protojson.Marshal(apiErr)
	if encodeErr != nil {
		encoded = []byte("{}") // it does not fail, as in apierr
	}
	var text bytes.Buffer
	fmt.Fprintf(&text, "retry: %d\n", max(apiErr.GetInfo().GetRetryAfter().AsDuration(), returnAfter).Milliseconds())
	_ = writeEvent(&text, "error", json.RawMessage(encoded)) // valid JSON always encodes
	w.Header().Set("Content-Type", "text/event-stream")
	w.WriteHeader(http.StatusOK)
	_, _ = w.Write(text.Bytes()) // fails only if the client disconnected
}

// endedError is a stream error that occurred after the status was sent, too late for an error response.
type endedError struct{ error }

// Unwrap returns the underlying error.
func (e endedError) Unwrap() error { return e.error }

// putEvent describes a write. Data that is not valid UTF-8 uses the base64 fields.
type putEvent struct {
	listKey
	PrevKV *listKey `json:"prev_kv,omitempty" doc:"The previous version, if there was one and prev_kv is set."`
}

// deleteEvent describes a deletion.
type deleteEvent struct {
	Key         string   `json:"key,omitempty" doc:"The key, if it is UTF-8."`
	KeyBase64   []byte   `json:"key_base64,omitempty" doc:"The key, if it is not UTF-8."`
	ModRevision string   `json:"mod_revision" doc:"The revision of the deletion."`
	Expired     bool     `json:"expired,omitempty" doc:"True if the key was deleted because its TTL or lease expired."`
	PrevKV      *listKey `json:"prev_kv,omitempty" doc:"The previous version, if there was one and prev_kv is set."`
}

func writeWatchResponse(out *bytes.Buffer, a *watch.Answer, requestID string) error {
	for i, e := range a.Events {
		last := i == len(a.Events)-1 && !a.Fragment || i < len(a.Events)-1 && a.Events[i+1].Revision != e.Revision
		if last {
			writeID(out, e.Revision)
		}
		var prev *listKey
		if kv := e.PrevKV(); a.PrevKV && kv != nil {
			prev = new(listKeyOf(kv))
		}
		var err error
		if e.IsDelete() {
			d := deleteEvent{ModRevision: strconv.FormatUint(uint64(e.Revision), 10), Expired: e.Version.Expired, PrevKV: prev}
			d.Key, d.KeyBase64 = text(e.Key)
			err = writeEvent(out, "delete", d)
		} else {
			err = writeEvent(out, "put", putEvent{listKey: listKeyOf(e.KeyValue()), PrevKV: prev})
		}
		if err != nil {
			return err
		}
	}
	switch {
	case a.Canceled && a.Err != nil:
		encoded, err := protojson.Marshal(apierr.ToProto(a.Err, requestID))
		if err != nil {
			return err
		}
		return writeEvent(out, "error", json.RawMessage(encoded))
	case a.IsProgress():
		writeID(out, a.Revision)
		out.WriteByte('\n')
	}
	return nil
}

func writeID(out *bytes.Buffer, revision mvcc.Revision) {
	out.WriteString("id: ")
	out.WriteString(strconv.FormatUint(uint64(revision), 10))
	out.WriteByte('\n')
}

// writeEvent writes an event; JSON has no line breaks.
func writeEvent(out *bytes.Buffer, name string, data any) error {
	encoded, err := json.Marshal(data)
	if err != nil {
		return err
	}
	out.WriteString("event: " + name + "\ndata: ")
	out.Write(encoded)
	out.WriteString("\n\n")
	return nil
}
