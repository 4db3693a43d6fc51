package sqs

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRedrivingDeadLettersDoesNotRecreateADeletedSourceQueue(t *testing.T) {
	t.Parallel()
	node, e := start(t)
	u := user{t, e.viaGo()}
	mails := u.createNamed("mails", long())
	arn := mails.attribute("QueueArn")
	mails.send("failed")
	received := decoded(t, []byte(mustRun(t, node.Home, "queue", "receive", "mails", "-o", "json")))
	mustRun(t, node.Home, "queue", "nack", "mails", text(received, "receipt"), "--dead-letter")
	u.must("DeleteQueue", mails.with())

	redrive := obj{"SourceArn": arn + ".dead"}
	u.refused("InvalidParameterValue", "StartMessageMoveTask", obj{"SourceArn": arn + "-typo.dead"})
	u.refused("InvalidParameterValue", "StartMessageMoveTask", redrive)

	t.Log("if another queue uses the alias, the task starts and fails")
	dead := queue{u, "mails.dead", mails.url + ".dead"}
	other := u.createNamed("other", long())
	other.set(deadLettersTo(dead, 5))
	u.must("StartMessageMoveTask", redrive)
	require.Equal(t, []any{dead.url, other.url}, list(u.must("ListQueues", obj{}), "QueueUrls"))

	mails = u.createNamed("mails", long())
	u.must("StartMessageMoveTask", redrive)
	require.Equal(t, []string{"failed"}, bodies(mails.await()))
}

func TestListQueuesFindsTheDefaultDeadLetterQueueByAPrefixThatEndsInADot(t *testing.T) {
	t.Parallel()
	node, e := start(t)
	u := user{t, e.viaGo()}
	url := u.createNamed("a", long()).url
	mustRun(t, node.Home, "queue", "set", "a.fifo", "--fifo")
	prefix := obj{"QueueNamePrefix": "a."}
	require.Equal(t, []any{url + ".fifo"}, list(u.must("ListQueues", prefix), "QueueUrls"))
	mustRun(t, node.Home, "queue", "send", "a/dead", "failed")
	require.Equal(t, []any{url + ".fifo", url + ".dead"}, list(u.must("ListQueues", prefix), "QueueUrls"))

	first := u.must("ListQueues", obj{"QueueNamePrefix": "a.", "MaxResults": 1})
	second := u.must("ListQueues", obj{"QueueNamePrefix": "a.", "MaxResults": 1, "NextToken": text(first, "NextToken")})
	require.Equal(t, []any{url + ".dead"}, list(second, "QueueUrls"))

	restricted := user{t, endpoint{e.url, pairOf(t, node.Home, "key", "create", "--aws", "--allow", "queue-receive:default:a.")}.viaJSON()}
	require.Equal(t, []any{url + ".fifo"}, list(restricted.must("ListQueues", prefix), "QueueUrls"))
}
