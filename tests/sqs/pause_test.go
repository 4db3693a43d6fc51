package sqs

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPausedQueueDeliversNothingOverSQS(t *testing.T) {
	t.Parallel()
	node, e := start(t)
	orders := user{t, e.viaGo()}.createNamed("orders.fifo", merged(long(), obj{"FifoQueue": "true", "ContentBasedDeduplication": "true"}))
	mustRun(t, node.Home, "queue", "pause", "orders.fifo")
	mustRun(t, node.Home, "queue", "pause", "orders.fifo", "held")
	orders.set(long())
	orders.do("PurgeQueue")
	orders.send("a", group("held"))
	orders.send("b", group("other"))
	require.Empty(t, orders.poll(obj{"WaitTimeSeconds": 1}))
	require.Equal(t, "2", orders.attribute("ApproximateNumberOfMessages"))

	mustRun(t, node.Home, "queue", "unpause", "orders.fifo")
	require.Equal(t, []string{"b"}, bodies(orders.await()))
	mustRun(t, node.Home, "queue", "unpause", "orders.fifo", "held")
	require.Equal(t, []string{"a"}, bodies(orders.await()))
}
