package queue_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func TestAgeExcludesDelays(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{})
	age := func(name string) time.Duration {
		oldest := do[*flotillav1.GetQueueResponse](n, &flotillav1.GetQueueRequest{Queue: name}).GetQueue().GetOldestAt()
		return time.UnixMilli(int64(n.Time)).Sub(oldest.AsTime())
	}
	hour := durationpb.New(time.Hour)
	n.send(&flotillav1.NewMessage{Delay: hour}, &flotillav1.NewMessage{Delay: hour})
	n.pass(time.Hour)
	n.pass(time.Minute)
	require.Equal(t, time.Minute, age("q"))

	first := n.receive("q", 1)
	require.Equal(t, time.Minute, age("q"), "the second message")
	do[*flotillav1.AckMessagesResponse](n, &flotillav1.AckMessagesRequest{Queue: "q", Receipts: receipts(n.receive("q", 1)...)})
	do[*flotillav1.NackMessagesResponse](n, &flotillav1.NackMessagesRequest{Queue: "q", Receipts: receipts(first...), Delay: hour})
	n.pass(time.Hour)
	n.pass(time.Second)
	require.Equal(t, time.Second, age("q"), "a retry")

	do[*flotillav1.NackMessagesResponse](n, &flotillav1.NackMessagesRequest{Queue: "q", Receipts: receipts(n.receive("q", 1)...), DeadLetter: true})
	n.pass(24 * time.Hour)
	do[*flotillav1.RedriveMessagesResponse](n, &flotillav1.RedriveMessagesRequest{Queue: "q/dead"})
	require.Zero(t, age("q"), "a redriven message")
}
