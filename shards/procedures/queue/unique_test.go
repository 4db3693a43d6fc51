package queue_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

const (
	untilBegun = flotillav1.UniqueUntil_UNIQUE_UNTIL_BEGUN
	untilDone  = flotillav1.UniqueUntil_UNIQUE_UNTIL_DONE
)

// only is a helper that returns a new message with the unique key "k". The key blocks duplicates until the given event.
func only(body string, until flotillav1.UniqueUntil) *flotillav1.NewMessage {
	return &flotillav1.NewMessage{Body: []byte(body), UniqueKey: "k", UniqueUntil: until}
}

// keptOut sends another message with the unique key "k". If the message is dropped as a duplicate, it returns the ID of the existing
// message with that key. Otherwise, it returns 0.
func (n *namespace) keptOut(until flotillav1.UniqueUntil) uint64 {
	n.t.Helper()
	sent := n.send(only("another", until))[0]
	require.Nil(n.t, sent.GetError())
	if !sent.GetDuplicate() {
		return 0
	}
	return sent.GetId()
}

func TestUniqueKeyBlocksDuplicatesUntilTheMessageIsReceived(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	first := n.send(only("first", untilBegun))[0].GetId()
	require.Equal(t, first, n.keptOut(untilBegun))
	require.Equal(t, first, n.keptOut(untilDone))
	got := n.receive("q", 9)
	require.Equal(t, "first", bodies(got), "nothing was added")
	n.nack(time.Second, false, got...)
	require.Equal(t, first, n.keptOut(untilBegun), "the returned message holds the key again")
	n.pass(time.Second)
	got = n.receive("q", 9)
	require.Zero(t, n.keptOut(untilBegun))
	n.nack(0, false, got...)
	require.Equal(t, "first another", bodies(n.receive("q", 9)), "a returned message is never treated as a duplicate")
	require.Zero(t, n.keptOut(untilBegun))
}

func TestUniqueKeyBlocksDuplicatesUntilTheMessageLeavesTheQueue(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{DeliveriesMax: 2, DeadLetterQueue: "dead", Retention: durationpb.New(time.Hour)})
	first := n.send(only("first", untilDone))[0].GetId()
	got := n.receive("q", 1)
	require.Equal(t, first, n.keptOut(untilDone))

	n.nack(0, false, got...)
	require.Equal(t, first, n.keptOut(untilBegun))
	require.Zero(t, n.ack(n.receive("q", 1)...))
	require.Zero(t, n.keptOut(untilDone), "the acknowledgment frees the key")
	n.pass(time.Hour)
	require.Zero(t, n.keptOut(untilDone), "expiry frees the key")

	do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: "q"})
	require.Zero(t, n.keptOut(untilDone), "a purge frees the key")
	n.nack(0, false, n.receive("q", 1)...)
	n.nack(0, false, n.receive("q", 1)...)
	require.Zero(t, n.keptOut(untilDone), "dead letters do not hold the key")

	redrive := &flotillav1.RedriveMessagesRequest{Queue: "dead"}
	require.EqualValues(t, 1, do[*flotillav1.RedriveMessagesResponse](n, redrive).GetMoved(), "a redriven message is never treated as a duplicate")
	got = n.receive("q", 9)
	require.Len(t, got, 2)
	require.NotZero(t, n.keptOut(untilDone), "one of them has the key")
	require.Zero(t, n.ack(got...))

	n.send(only("dies", untilDone))
	n.nack(0, false, n.receive("q", 1)...)
	n.nack(0, false, n.receive("q", 1)...)
	do[*flotillav1.RedriveMessagesResponse](n, redrive)
	require.NotZero(t, n.keptOut(untilDone), "the redriven message holds the key again")
	require.Zero(t, n.ack(n.receive("q", 9)...))
	n.pass(2 * time.Hour)
	require.Len(t, n.Rows, 1, "no key is left")
}

func TestMessageWaitingForALeaseToEndReservesItsUniqueKey(t *testing.T) {
	t.Parallel()
	for _, until := range []flotillav1.UniqueUntil{untilBegun, untilDone} {
		n := newNamespace(t, nil)
		left := only("left behind", until)
		left.AfterLease = 1
		sent := n.send(left)[0]
		require.Equal(t, sent.GetId(), n.keptOut(until))
		require.Zero(t, n.ack(&flotillav1.Message{Receipt: sent.GetReceipt()}))
		require.Zero(t, n.keptOut(until), "withdrawing the message frees the key")
	}
}

func TestInvalidUniqueKeysAreRejected(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	for want, message := range map[string]*flotillav1.NewMessage{
		"unique_until: must be set with unique_key: begun": {UniqueKey: "k"},
		"unique_key: must be set with unique_until":        {UniqueUntil: untilDone},
		"unique_until: must":                               {UniqueKey: "k", UniqueUntil: 3},
		"message_unique_key_bytes_max":                     {UniqueKey: strings.Repeat("k", 129), UniqueUntil: untilDone},
	} {
		require.Contains(t, n.send(message)[0].GetError().GetMessage(), want)
	}
	require.Empty(t, n.Rows)
	n.OldLevel = 8 // at this level, unique keys are ignored
	require.Nil(t, n.send(&flotillav1.NewMessage{UniqueKey: "k"})[0].GetError())
	require.Zero(t, n.keptOut(untilDone))
	require.Zero(t, n.keptOut(untilDone))
}
