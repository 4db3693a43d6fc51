package sqs

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDefaultDeadLetterQueueIsAddressedInSQSWithASuffix(t *testing.T) {
	t.Parallel()
	node, e := start(t)
	u := user{t, e.viaGo()}
	mails := u.createNamed("mails", long())
	deadLetter := func(body string) {
		mails.send(body)
		received := decoded(t, []byte(mustRun(t, node.Home, "queue", "receive", "mails", "-o", "json")))
		mustRun(t, node.Home, "queue", "nack", "mails", text(received, "receipt"), "--dead-letter")
	}
	dead := queue{u, "mails.dead", text(u.must("GetQueueUrl", obj{"QueueName": "mails.dead"}), "QueueUrl")}
	require.Equal(t, mails.url+".dead", dead.url)
	require.Empty(t, dead.poll())

	deadLetter("first")
	require.Equal(t, []any{mails.url, dead.url}, list(u.must("ListQueues", obj{}), "QueueUrls"))
	require.Equal(t, []any{dead.url}, list(u.must("ListQueues", obj{"QueueNamePrefix": dead.name}), "QueueUrls"))
	messages := dead.await(hidden(3600))
	require.Equal(t, []string{"first"}, bodies(messages))
	dead.do("DeleteMessage", handle(messages[0]))
	dead.requireEmpty()

	t.Log("the alias works in ARNs")
	deadLetter("second")
	arn := dead.attribute("QueueArn")
	require.Equal(t, mails.attribute("QueueArn")+".dead", arn)
	u.must("StartMessageMoveTask", obj{"SourceArn": arn})
	require.Equal(t, []string{"second"}, bodies(mails.await()))
	mails.set(deadLettersTo(dead, 5))
	require.Contains(t, mails.attribute("RedrivePolicy"), arn)
	require.Contains(t, mustRun(t, node.Home, "queue", "get", "mails", "-o", "json"), "mails/dead")

	t.Log("no other SQS queue can take the name, and permissions use the native name")
	u.refused("InvalidParameterValue", "CreateQueue", obj{"QueueName": dead.name})
	restricted := func(prefix string) user {
		return user{t, endpoint{e.url, pairOf(t, node.Home, "key", "create", "--aws", "--allow", "queue-receive:default:"+prefix)}.viaJSON()}
	}
	restricted("mails/").must("ReceiveMessage", dead.with())
	restricted("mails.").refused("AccessDenied", "ReceiveMessage", dead.with())
}

func TestPurgingAnUnusedDefaultDeadLetterQueueDoesNotCreateIt(t *testing.T) {
	t.Parallel()
	_, e := start(t)
	u := user{t, e.viaGo()}
	mails := u.createNamed("mails", long())
	u.must("PurgeQueue", obj{"QueueUrl": mails.url + ".dead"})
	require.Equal(t, []any{mails.url}, list(u.must("ListQueues", obj{}), "QueueUrls"))
}

func TestDeadLettersCanBeRedrivenToAFIFOQueueOnlyWhileThatQueueExists(t *testing.T) {
	t.Parallel()
	node, e := start(t)
	u := user{t, e.viaGo()}
	mustRun(t, node.Home, "queue", "set", "mails.fifo", "--fifo")
	mustRun(t, node.Home, "queue", "send", "mails.fifo", "failed")
	mails := queue{u, "mails.fifo", text(u.must("GetQueueUrl", obj{"QueueName": "mails.fifo"}), "QueueUrl")}
	arn := mails.attribute("QueueArn")
	deadLetter := func() {
		received := decoded(t, []byte(mustRun(t, node.Home, "queue", "receive", mails.name, "-o", "json")))
		mustRun(t, node.Home, "queue", "nack", mails.name, text(received, "receipt"), "--dead-letter")
	}
	deadLetter()
	u.must("StartMessageMoveTask", obj{"SourceArn": arn + ".dead", "DestinationArn": arn})
	deadLetter()
	u.must("DeleteQueue", mails.with())
	u.refused("InvalidParameterValue", "StartMessageMoveTask", obj{"SourceArn": arn + ".dead"})
	require.Equal(t, []any{mails.url + ".dead"}, list(u.must("ListQueues", obj{}), "QueueUrls"))
}
