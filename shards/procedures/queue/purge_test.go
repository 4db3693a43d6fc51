package queue_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func TestPurgeWithTheIfEmptyOptionRejectsANonEmptyQueue(t *testing.T) {
	t.Parallel()
	n, req := newNamespace(t, nil), &flotillav1.PurgeQueueRequest{Queue: "q", Remove: true, IfEmpty: true}
	rejected := func() {
		t.Helper()
		_, err := n.Do(t, req)
		requireReason(t, err, flotillav1.Reason_REASON_WRONG_STATE)
	}
	n.send(&flotillav1.NewMessage{Delay: durationpb.New(time.Second)})
	rejected()
	n.pass(time.Second)
	rejected()
	received := n.receive("q", 1)
	rejected()
	require.Zero(t, n.ack(received...))
	do[*flotillav1.PurgeQueueResponse](n, req)
	require.Zero(t, do[*flotillav1.GetQueueResponse](n, &flotillav1.GetQueueRequest{Queue: "q"}).GetVersion())
}
