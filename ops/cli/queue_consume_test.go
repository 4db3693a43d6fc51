package cli

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// `queue consume` must start its child command even if the message's group or attributes contain NUL bytes, which environment variables
// cannot hold. Each NUL is replaced with U+FFFD.
func TestChildCommandStartsEvenIfTheMessageContainsNULBytes(t *testing.T) {
	t.Parallel()
	for group, want := range map[string]string{"": "", "a=b\n$(c)": "a=b\n$(c)", "a\x00b\x00": "a\uFFFDb\uFFFD"} {
		m := &flotillav1.Message{Id: 7, Deliveries: 2, Group: group, Body: []byte("body\x00"), Attributes: map[string]string{"flotilla-due": "at\x00 noon", "PATH": "/"}}
		command := []string{"sh", "-c", `printf '%s %s %s ' "$FLOTILLA_MESSAGE_ID" "$FLOTILLA_MESSAGE_DELIVERIES" "$FLOTILLA_MESSAGE_GROUP"; cat; echo "$FLOTILLA_MESSAGE_DUE $FLOTILLA_MESSAGE_ATTRIBUTES"`}
		require.Equal(t, "7 2 "+want+" body\x00at\uFFFD noon "+`{"PATH":"/","flotilla-due":"at\u0000 noon"}`+"\n", consumeOne(t, m, command))
	}
}

// A message's trace context, and the name of the schedule that sent it, are passed to the child command in their own environment
// variables.
func TestChildCommandReceivesTheTraceContextAndScheduleName(t *testing.T) {
	t.Parallel()
	const parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	m := &flotillav1.Message{Attributes: map[string]string{
		"traceparent": parent, "tracestate": "a=b", "baggage": "c=d", "flotilla-schedule": "nightly", "flotilla-due": "2030-01-31T08:00:00Z",
	}}
	command := []string{"sh", "-c", `echo "$TRACEPARENT $TRACESTATE $BAGGAGE $FLOTILLA_MESSAGE_SCHEDULE $FLOTILLA_MESSAGE_DUE"`}
	require.Equal(t, parent+" a=b c=d nightly 2030-01-31T08:00:00Z\n", consumeOne(t, m, command))
}

// consumeOne runs `queue consume` until it acknowledges the given message, and returns the output of the child command.
func consumeOne(t *testing.T, m *flotillav1.Message, command []string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	m.Receipt = "receipt"
	var delivered atomic.Bool
	mux := http.NewServeMux()
	mux.Handle(flotillav1connect.NewKVServiceHandler(keysOf{choose: func(op *flotillav1.Operation) answers {
		if op.GetCall().MessageIs(&flotillav1.AckMessagesRequest{}) {
			cancel()
			return answers{"flotilla.v1.AckMessagesResponse": &flotillav1.AckMessagesResponse{Results: []*flotillav1.ReceiptResult{{}}}}
		}
		if delivered.Swap(true) {
			return nil
		}
		return answers{"flotilla.v1.ReceiveMessagesResponse": &flotillav1.ReceiveMessagesResponse{Messages: []*flotillav1.Message{m}}}
	}}))
	mux.HandleFunc(flotillav1connect.QueueServiceAwaitMessagesProcedure, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	mux.Handle(flotillav1connect.NewWaitServiceHandler(flotillav1connect.UnimplementedWaitServiceHandler{}))
	var stdout, stderr transcript
	env := &Env{Out: &stdout, Err: &stderr, LookupEnv: func(string) (string, bool) { return "", false }}
	code := Main(ctx, env, append([]string{"queue", "consume", "q", "--api-url", serveFake(t, mux), "--api-key", "k", "--"}, command...))
	require.Empty(t, stderr.String())
	require.Zero(t, code)
	return stdout.String()
}
