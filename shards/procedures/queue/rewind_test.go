package queue_test

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// This test simulates rewinding a namespace, which restores it to an earlier time, after its queue was deleted by mistake. The deletion
// has invalidated all receipts, and they must stay invalid after the rewind. The rewound queue must still keep its messages.
func TestRestoringANamespaceKeepsMessagesWhoseReceiptsAreStale(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(text("received")...)
	received := n.receive("q", 1)[0]
	left := n.send(&flotillav1.NewMessage{Body: []byte("left"), AfterLease: 1})[0]

	// A real rewind (a restore to an earlier time) also calls Reconcile twice: before and during the switch to the restored data.
	for range 2 {
		n.Reconcile(t, slices.DeleteFunc(slices.Sorted(maps.Keys(n.Rows)), func(key string) bool { return len(n.Issued(t, key)) == 0 })...)
	}
	require.Equal(t, 2, n.ack(received, &flotillav1.Message{Receipt: left.GetReceipt()}), "both receipts are rejected")
	require.Equal(t, "received", bodies(n.receive("q", 10)))
	n.EndLease(t, 1)
	require.Equal(t, "left", bodies(n.receive("q", 10)))
}
