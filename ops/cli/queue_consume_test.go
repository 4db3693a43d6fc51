package cli

import (
	"bytes"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// TestCommandsStartForAnyMessage: no group that somebody has chosen keeps a command from starting, or is taken for
// another one.
func TestCommandsStartForAnyMessage(t *testing.T) {
	t.Parallel()
	for group, want := range map[string]string{"": "", "a=b\n$(c)": "a=b\n$(c)", "a\x00b\x00": "a\uFFFDb\uFFFD"} {
		var out, complaints bytes.Buffer
		m := &flotilla.Message{ID: 7, Deliveries: 2, Group: group, Body: []byte("body\x00"), Attributes: map[string]string{"flotilla-due": "at\x00 noon", "PATH": "/"}}
		command := []string{"sh", "-c", `printf '%s %s %s ' "$FLOTILLA_MESSAGE_ID" "$FLOTILLA_MESSAGE_DELIVERIES" "$FLOTILLA_MESSAGE_GROUP"; cat; echo "$FLOTILLA_MESSAGE_DUE $FLOTILLA_MESSAGE_ATTRIBUTES"`}
		run := &messageCommand{env: &Env{Out: &out, Err: &complaints}, args: command, ending: t.Context(), grace: time.Second}
		require.NoError(t, run.run(t.Context(), m), "%q", group)
		require.Equal(t, "7 2 "+want+" body\x00at\uFFFD noon "+`{"PATH":"/","flotilla-due":"at\u0000 noon"}`+"\n", out.String())
		require.Empty(t, complaints.String())
	}
}

// TestTheTraceAndTheScheduleReachTheCommand as variables of their own.
func TestTheTraceAndTheScheduleReachTheCommand(t *testing.T) {
	t.Parallel()
	const parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	var out bytes.Buffer
	m := &flotilla.Message{Attributes: map[string]string{
		"traceparent": parent, "tracestate": "a=b", "baggage": "c=d", "flotilla-schedule": "nightly", "flotilla-due": "2030-01-31T08:00:00Z",
	}}
	command := []string{"sh", "-c", `echo "$TRACEPARENT $TRACESTATE $BAGGAGE $FLOTILLA_MESSAGE_SCHEDULE $FLOTILLA_MESSAGE_DUE"`}
	run := &messageCommand{env: &Env{Out: &out, Err: io.Discard}, args: command, ending: t.Context(), grace: time.Second}
	require.NoError(t, run.run(t.Context(), m))
	require.Equal(t, parent+" a=b c=d nightly 2030-01-31T08:00:00Z\n", out.String())
}
