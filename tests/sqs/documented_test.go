package sqs

import (
	"crypto/rand"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	invalidValue = "InvalidParameterValue"
	noSuchQueue  = "AWS.SimpleQueueService.NonExistentQueue"
)

// The `each` helper runs all cases concurrently regardless of the CPU count, because they mostly wait.
func each(t *testing.T, cases map[string]func(*testing.T)) {
	t.Helper()
	var running sync.WaitGroup
	for name, run := range cases {
		running.Go(func() { t.Run(name, run) })
	}
	running.Wait()
}

func TestDocumentedSQSBehavior(t *testing.T) {
	t.Parallel()
	_, e := start(t)
	for name, via := range map[string]client{"Go": e.viaGo(), "JavaScript": e.viaJavaScript(t), "botocore": e.viaBotocore(t)} {
		cases := make(map[string]func(*testing.T))
		for _, c := range documented() {
			if !c.recent || name != "botocore" {
				cases[name+"/"+c.name] = func(t *testing.T) { c.run(t, user{t, via}) } //nolint:thelper // it is the test
			}
		}
		each(t, cases)
	}
}

type documentedCase struct {
	name string
	// The recent flag is set if the case uses SQS actions that Debian's botocore is too old to support.
	recent bool
	run    func(*testing.T, user)
}

//nolint:thelper // the functions are the tests
func documented() []documentedCase {
	return []documentedCase{
		{name: "a message is hidden until it is deleted", run: func(t *testing.T, u user) {
			q := u.create(long())
			sent := q.send("hello")
			require.Regexp(t, `^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$`, sent["MessageId"])
			m := q.poll()[0]
			require.Equal(t, sent["MessageId"], at(m, "MessageId"))
			require.Equal(t, "5d41402abc4b2a76b9719d911017c592", at(m, "MD5OfBody"))
			require.Empty(t, q.poll())
			require.Equal(t, "1", q.attribute("ApproximateNumberOfMessagesNotVisible"))
			q.do("DeleteMessage", handle(m))
			q.do("DeleteMessage", handle(m))
			q.requireEmpty()
			require.Contains(t, q.fails(invalidValue, "ChangeMessageVisibility", handle(m), hidden(5)), "Message does not exist")
		}},
		{name: "a redelivery increments the receive count", run: func(t *testing.T, u user) {
			q := u.create(obj{"VisibilityTimeout": "1"})
			q.send("again")
			begin := time.Now()
			first, second := q.poll()[0], q.await(hidden(3600))[0]
			require.GreaterOrEqual(t, time.Since(begin), 900*time.Millisecond)
			require.Equal(t, []string{"1", "2"}, texts([]any{first, second}, "Attributes", "ApproximateReceiveCount"))
			for _, same := range []string{"ApproximateFirstReceiveTimestamp", "SentTimestamp", "SenderId"} {
				require.NotEmpty(t, at(first, "Attributes", same))
				require.Equal(t, at(first, "Attributes", same), at(second, "Attributes", same))
			}
			q.do("DeleteMessage", handle(first)) // a stale receipt handle succeeds, but does not delete the redelivered message
			require.Equal(t, "1", q.attribute("ApproximateNumberOfMessagesNotVisible"))
		}},
		{name: "visibility is changed", run: func(t *testing.T, u user) {
			q := u.create(long())
			q.send("m")
			q.do("ChangeMessageVisibility", handle(q.poll()[0]), hidden(0))
			q.do("ChangeMessageVisibility", handle(q.poll()[0]), hidden(1))
			m := q.await()[0]
			require.Equal(t, "3", at(m, "Attributes", "ApproximateReceiveCount"))
			q.fails(invalidValue, "ChangeMessageVisibility", handle(m), hidden(43_201))
		}},
		{name: "a receipt handle still works after the visibility timeout", run: func(t *testing.T, u user) {
			q := u.create(obj{"VisibilityTimeout": "1"})
			q.do("SendMessageBatch", entries(merged(body("a"), group("with.group")), body("b")))
			got := q.poll()
			q.awaitVisible(2)
			q.do("DeleteMessage", handle(got[0]))
			q.do("ChangeMessageVisibility", handle(got[1]), hidden(3600))
			require.Empty(t, q.poll())
			q.do("DeleteMessage", handle(got[1]))
			q.requireEmpty()
		}},
		{name: "a zero visibility timeout redelivers on every receive", run: func(t *testing.T, u user) {
			q := u.create(obj{"VisibilityTimeout": "0"})
			q.send("m")
			require.Len(t, q.poll(), 1)
			q.do("DeleteMessage", handle(q.poll()[0]))
			q.requireEmpty()
		}},
		{name: "delays", run: func(t *testing.T, u user) {
			q := u.create(merged(long(), obj{"DelaySeconds": "900"}))
			q.send("by the queue")
			begin := time.Now()
			q.send("by itself", obj{"DelaySeconds": 1})
			require.Equal(t, []string{"by itself"}, bodies(q.await()))
			require.GreaterOrEqual(t, time.Since(begin), 900*time.Millisecond)
			require.Equal(t, "1", q.attribute("ApproximateNumberOfMessagesDelayed"))
			q.fails(invalidValue, "SendMessage", body("m"), obj{"DelaySeconds": 901})
		}},
		{name: "a long poll uses the queue's default wait time", run: func(t *testing.T, u user) {
			q := u.create(obj{"ReceiveMessageWaitTimeSeconds": "1"})
			begin := time.Now()
			require.Empty(t, q.poll())
			require.GreaterOrEqual(t, time.Since(begin), 900*time.Millisecond)
		}},
		{name: "attributes keep their types", run: func(t *testing.T, u user) {
			q := u.create(long())
			given := obj{
				"größe.1": stringValue("a <b> & \"c\"\r\n😀"), "count": obj{"DataType": "Number.int", "StringValue": "-1.5e3"},
				"picture": obj{"DataType": "Binary.png", "BinaryValue": "AP/+gA=="}, strings.Repeat("n", 256): stringValue(strings.Repeat("v", 50_000)),
			}
			sent := q.send("m", obj{"MessageAttributes": given})
			m := q.poll()[0]
			require.Equal(t, given, at(m, "MessageAttributes"))
			require.Len(t, sent["MD5OfMessageAttributes"], 32)
			require.Equal(t, sent["MD5OfMessageAttributes"], at(m, "MD5OfMessageAttributes"))
		}},
		{name: "invalid message attributes are rejected", run: func(_ *testing.T, u user) {
			q, eleven := u.create(nil), obj{}
			for i := range 11 {
				eleven["a"+strconv.Itoa(i)] = stringValue("v")
			}
			for _, given := range []obj{
				eleven,
				{"AWS.own": stringValue("v")},
				{"aws.types": stringValue("v")},
				{"a..b": stringValue("v")},
				{"a.": stringValue("v")},
				{"a b": stringValue("v")},
				{strings.Repeat("n", 257): stringValue("v")},
				{"a": stringValue("\x00")},
				{"a": obj{"DataType": "Number", "StringValue": "NaN"}},
				{"a": obj{"DataType": "Number", "StringValue": "1e127"}},
				{"a": obj{"DataType": "Number", "StringValue": strings.Repeat("1", 39)}},
				{"a": obj{"DataType": "Text", "StringValue": "v"}},
				{"a": obj{"DataType": "Binary", "StringValue": "v"}},
			} {
				q.fails(invalidValue, "SendMessage", body("m"), obj{"MessageAttributes": given})
			}
			q.requireEmpty()
		}},
		{name: "bodies are preserved, and forbidden characters are rejected", run: func(t *testing.T, u user) {
			q := u.create(long())
			const odd = " \t<a href=\"x\">&amp;]]> +%20=&\\ud800\r\n\r\u0085\ufeff\ufffd😀 "
			q.send(odd)
			require.Equal(t, []string{odd}, bodies(q.poll()))
			for _, forbidden := range []string{"\x00", "\x1b", "\ufffe", "\uffff"} {
				q.fails("InvalidMessageContents", "SendMessage", body("a"+forbidden))
			}
		}},
		{name: "the largest message", run: func(t *testing.T, u user) {
			q, largest := u.create(long()), strings.Repeat("x", 1<<20)
			q.send(largest)
			require.Len(t, bodies(q.poll())[0], len(largest))
			q.fails(invalidValue, "SendMessage", body(largest), obj{"MessageAttributes": obj{"a": stringValue("b")}})
			q.set(obj{"MaximumMessageSize": "1024"})
			require.Contains(t, q.fails(invalidValue, "SendMessage", body(largest[:1025])), "1024 bytes")
			q.set(obj{"MaximumMessageSize": "2048"})
			q.send(largest[:1025])
		}},
		{name: "an invalid batch entry does not fail the other entries", run: func(t *testing.T, u user) {
			q := u.create(long())
			sent := q.do("SendMessageBatch", entries(body("a"), body("\x00"), merged(body("late"), obj{"DelaySeconds": 901}), body("b")))
			require.Equal(t, []string{"0", "3"}, texts(list(sent, "Successful"), "Id"))
			require.Equal(t, []string{"InvalidMessageContents", invalidValue}, texts(list(sent, "Failed"), "Code"))
			require.Equal(t, true, at(list(sent, "Failed")[0], "SenderFault"))
			got, wrong := q.poll(), obj{"ReceiptHandle": "wrong"}
			changed := q.do("ChangeMessageVisibilityBatch", entries(merged(handle(got[0]), hidden(0)), merged(wrong, hidden(5)), merged(handle(got[1]), hidden(600))))
			require.Equal(t, []string{"0", "2"}, texts(list(changed, "Successful"), "Id"))
			deleted := q.do("DeleteMessageBatch", entries(wrong, handle(q.poll()[0]), handle(got[1])))
			require.Equal(t, []string{"ReceiptHandleIsInvalid"}, texts(list(deleted, "Failed"), "Code"))
			q.requireEmpty()
			q.fails("AWS.SimpleQueueService.EmptyBatchRequest", "DeleteMessageBatch", entries())
			q.fails("AWS.SimpleQueueService.BatchEntryIdsNotDistinct", "SendMessageBatch", entries(body("a"), merged(body("b"), obj{"Id": "0"})))
		}},
		{name: "a receipt handle is invalid for another queue", run: func(_ *testing.T, u user) {
			q, other := u.create(long()), u.create(nil)
			q.send("m")
			other.fails("ReceiptHandleIsInvalid", "DeleteMessage", handle(q.poll()[0]))
		}},
		{name: "groups keep their order", run: func(t *testing.T, u user) {
			q := u.fifo(long())
			var numbers []string
			for _, m := range []string{"a1", "a2", "b1", "a3", "a4"} {
				numbers = append(numbers, text(q.send(m, group(m[:1])), "SequenceNumber"))
			}
			require.True(t, slices.IsSorted(numbers), numbers)
			got := q.poll(obj{"MaxNumberOfMessages": 3})
			require.Equal(t, []string{"a1", "a2", "a3"}, bodies(got))
			require.Equal(t, []string{"b1"}, bodies(q.poll()), "a group is blocked while any of its messages is in flight")
			for _, i := range []int{2, 0, 1} {
				q.do("ChangeMessageVisibility", handle(got[i]), hidden(0))
			}
			q.do("ChangeMessageVisibility", handle(q.poll(obj{"MaxNumberOfMessages": 1})[0]), hidden(1))
			require.Equal(t, []string{"a1", "a2", "a3", "a4"}, bodies(q.await()))
		}},
		{name: "duplicates", run: func(t *testing.T, u user) {
			q := u.fifo(long())
			first, second := q.send("same", group("g")), q.send("same", group("g"), obj{"MessageAttributes": obj{"a": stringValue("b")}})
			require.Equal(t, first["MessageId"], second["MessageId"])
			q.send("same", group("g"), obj{"MessageDeduplicationId": "own"})
			q.send("other", group("g"), obj{"MessageDeduplicationId": "own"})
			got := q.poll()
			require.Equal(t, []string{"same", "same"}, bodies(got))
			require.Equal(t, []string{"0967115f2813a3541eaef77de9d9d5773f1c0c04314b0bbfe4ff3b3b1c55b5d5", "own"}, texts(got, "Attributes", "MessageDeduplicationId"))
			q.set(obj{"ContentBasedDeduplication": "false"})
			q.fails(invalidValue, "SendMessage", body("m"), group("g"))
			u.create(nil).fails(invalidValue, "SendMessage", body("m"), obj{"MessageDeduplicationId": "own"})
		}},
		{name: "a receive with the same attempt ID returns the same messages", run: func(t *testing.T, u user) {
			q, attempt := u.fifo(long()), obj{"ReceiveRequestAttemptId": rand.Text()}
			q.send("a", group("g"))
			got := q.poll(attempt)
			require.Equal(t, got, q.poll(attempt, obj{"WaitTimeSeconds": 20}))
			q.do("DeleteMessage", handle(got[0]))
			q.do("DeleteMessage", handle(got[0]))
			require.Empty(t, q.poll(attempt, obj{"WaitTimeSeconds": 1}))
			q.send("b", group("g"))
			require.Equal(t, []string{"b"}, bodies(q.poll(attempt)))
		}},
		{name: "dead letters", run: func(t *testing.T, u user) {
			letters := u.create(long())
			q := u.create(merged(long(), deadLettersTo(letters, 2)))
			require.JSONEq(t, `{"deadLetterTargetArn":"`+letters.attribute("QueueArn")+`","maxReceiveCount":2}`, q.attribute("RedrivePolicy"))
			sources := letters.do("ListDeadLetterSourceQueues")
			require.Equal(t, []any{q.url}, append(list(sources, "queueUrls"), list(sources, "QueueUrls")...))
			sent := q.send("poison")
			for range 2 {
				q.do("ChangeMessageVisibility", handle(q.poll()[0]), hidden(0))
			}
			require.Empty(t, q.poll())
			m := letters.poll()[0]
			require.Equal(t, sent["MessageId"], at(m, "MessageId"))
			require.Equal(t, "3", at(m, "Attributes", "ApproximateReceiveCount"))
			q.set(obj{"RedrivePolicy": ""})
			require.Empty(t, q.attribute("RedrivePolicy"))
		}},
		{name: "a late delete keeps a message from becoming a dead letter", run: func(t *testing.T, u user) {
			letters := u.create(nil)
			q := u.create(merged(obj{"VisibilityTimeout": "0"}, deadLettersTo(letters, 1)))
			q.send("slow")
			q.do("DeleteMessage", handle(q.poll()[0]))
			require.Empty(t, q.poll())
			letters.requireEmpty()
		}},
		{name: "a FIFO dead letter can be resent with its deduplication ID", run: func(t *testing.T, u user) {
			letters := u.fifo(long())
			q := u.fifo(merged(obj{"VisibilityTimeout": "0"}, deadLettersTo(letters, 1)))
			sent := q.send("m", group("g"))
			require.Len(t, q.poll(), 1)
			require.Empty(t, q.poll())
			id := at(letters.poll()[0], "Attributes", "MessageDeduplicationId")
			require.Equal(t, sent["MessageId"], id)
			q.send("m", group("g"), obj{"MessageDeduplicationId": id})
			require.Len(t, q.poll(), 1)
		}},
		{name: "duplicates are still detected after the deduplication scope changes", run: func(t *testing.T, u user) {
			q := u.fifo(long())
			send := func(body, to string) any { return q.send(body, group(to))["MessageId"] }
			first := send("a", "g")
			q.set(obj{"DeduplicationScope": "messageGroup"})
			require.Equal(t, []any{first, first}, []any{send("a", "g"), send("a", "h")})
			second := send("b", "g")
			require.NotEqual(t, second, send("b", "h"))
			q.set(obj{"DeduplicationScope": "queue"})
			require.Equal(t, []any{first, second}, []any{send("a", "g"), send("b", "g")})
			require.Equal(t, send("c", "g"), send("c", "h"))
		}},
		{name: "a visible FIFO message does not wait for the rest of its batch", run: func(t *testing.T, u user) {
			q := u.fifo(long())
			q.do("SendMessageBatch", entries(merged(body("a"), group("g")), merged(body("b"), group("g")), merged(body("c"), group("g"))))
			q.do("ChangeMessageVisibility", handle(q.poll(obj{"MaxNumberOfMessages": 2})[0]), hidden(0))
			require.Equal(t, []string{"a"}, bodies(q.poll()))
		}},
		{name: "a redrive policy reads back as it was written", run: func(t *testing.T, u user) {
			letters := u.create(nil)
			policy := `{"deadLetterTargetArn":"arn:aws:sqs:eu-west-1:000000000000:` + letters.name + `","maxReceiveCount":3}`
			q := u.create(obj{"RedrivePolicy": policy})
			u.createNamed(q.name, deadLettersTo(letters, 3))
			require.JSONEq(t, policy, q.attribute("RedrivePolicy"))
			q.set(deadLettersTo(letters, 3))
			require.Contains(t, q.attribute("RedrivePolicy"), letters.attribute("QueueArn"))
		}},
		{name: "invalid redrive policies are rejected", run: func(_ *testing.T, u user) {
			q, letters := u.create(nil), u.create(nil)
			closed := u.create(obj{"RedriveAllowPolicy": `{"redrivePermission":"denyAll"}`})
			for _, given := range []obj{
				deadLettersTo(letters, 0), deadLettersTo(letters, 1001), deadLettersTo(u.fifo(nil), 1), deadLettersTo(closed, 1), deadLettersTo(q, 1),
				{"RedrivePolicy": "{"},
				{"RedrivePolicy": `{"deadLetterTargetArn":"arn:aws:sqs:us-east-1:123456789012:none","maxReceiveCount":1}`},
				{"RedrivePolicy": `{"deadLetterTargetArn":"x","maxReceiveCount":1}`},
			} {
				q.fails(invalidValue, "SetQueueAttributes", obj{"Attributes": given})
			}
		}},
		{name: "dead letters are moved back", recent: true, run: func(t *testing.T, u user) {
			letters, elsewhere := u.create(long()), u.create(long())
			q, source := u.create(merged(obj{"VisibilityTimeout": "0"}, deadLettersTo(letters, 1))), obj{"SourceArn": letters.attribute("QueueArn")}
			q.do("SendMessageBatch", entries(body("a"), body("b")))
			require.Len(t, q.poll(), 2)
			require.Empty(t, q.poll())
			task := u.must("StartMessageMoveTask", source)
			letters.requireEmpty()
			require.Equal(t, []string{"1", "1"}, texts(q.poll(), "Attributes", "ApproximateReceiveCount"))
			require.Empty(t, q.poll())
			u.must("StartMessageMoveTask", merged(source, obj{"DestinationArn": elsewhere.attribute("QueueArn")}))
			require.Equal(t, []string{"a", "b"}, bodies(elsewhere.poll()))
			moves := list(u.must("ListMessageMoveTasks", merged(source, obj{"MaxResults": 10})), "Results")
			require.Equal(t, []string{"COMPLETED", "COMPLETED"}, texts(moves, "Status"))
			require.EqualValues(t, 2, at(moves[0], "ApproximateNumberOfMessagesMoved"))
			u.refused("ResourceNotFoundException", "CancelMessageMoveTask", task)
			u.refused(invalidValue, "CancelMessageMoveTask", obj{"TaskHandle": "wrong"})
			u.refused(invalidValue, "StartMessageMoveTask", obj{"SourceArn": elsewhere.attribute("QueueArn")})
			u.refused("AWS.SimpleQueueService.UnsupportedOperation", "StartMessageMoveTask", merged(source, obj{"MaxNumberOfMessagesPerSecond": 5}))
		}},
		{name: "a move task does not recreate a deleted queue", recent: true, run: func(t *testing.T, u user) {
			letters := u.fifo(long())
			q, source := u.fifo(merged(long(), deadLettersTo(letters, 1))), obj{"SourceArn": letters.attribute("QueueArn")}
			u.fifo(deadLettersTo(letters, 1))
			q.do("SendMessageBatch", entries(merged(body("a"), group("g")), merged(body("b"), group("g"))))
			got := q.poll()
			q.do("ChangeMessageVisibility", handle(got[1]), hidden(0))
			q.do("ChangeMessageVisibility", handle(got[0]), hidden(0))
			require.Empty(t, q.poll())
			q.do("DeleteQueue")
			u.must("StartMessageMoveTask", source)
			require.Equal(t, []string{noSuchQueue}, texts(list(u.must("ListMessageMoveTasks", source), "Results"), "FailureReason"))
			q.fails(noSuchQueue, "ListQueueTags")
			require.Equal(t, []string{"a", "b"}, bodies(letters.poll()))
		}},
		{name: "queue lifecycle", run: func(t *testing.T, u user) {
			q := u.create(obj{"DelaySeconds": "0"})
			require.Equal(t, q.url, u.createNamed(q.name, obj{"VisibilityTimeout": "30"}).url)
			require.Equal(t, q.url, u.must("GetQueueUrl", obj{"QueueName": q.name})["QueueUrl"])
			require.Equal(t, []any{q.url}, u.must("ListQueues", obj{"QueueNamePrefix": q.name})["QueueUrls"])
			q.do("TagQueue", obj{"Tags": obj{"team": "a & b", "empty": "", "old": "x"}})
			q.do("UntagQueue", obj{"TagKeys": []string{"old", "never"}})
			q.send("m")
			begin := time.Now()
			q.do("PurgeQueue")
			if _, again := q.call(t, "PurgeQueue", q.with()); time.Since(begin) < 50*time.Second {
				require.Equal(t, "AWS.SimpleQueueService.PurgeQueueInProgress", text(again, "Error", "Code"))
			}
			u.refused("QueueAlreadyExists", "CreateQueue", obj{"QueueName": q.name, "tags": obj{"team": "other"}})
			q.requireEmpty()
			require.Equal(t, obj{"team": "a & b", "empty": ""}, q.do("ListQueueTags")["Tags"])
			q.send("m")
			m := q.poll()[0]
			q.do("DeleteQueue")
			for action, params := range map[string]obj{"SendMessage": body("m"), "ReceiveMessage": nil, "DeleteMessage": handle(m), "DeleteQueue": nil, "PurgeQueue": nil, "ListQueueTags": nil} {
				q.fails(noSuchQueue, action, params)
			}
			again := u.createNamed(q.name, nil)
			again.requireEmpty()
			require.Empty(t, again.do("ListQueueTags")["Tags"])
		}},
		{name: "invalid queue names and attributes are rejected", run: func(_ *testing.T, u user) {
			for _, name := range []string{"a/b", "a.fifo", "ä", strings.Repeat("a", 81)} {
				u.refused(invalidValue, "CreateQueue", obj{"QueueName": name})
			}
			u.refused(invalidValue, "CreateQueue", obj{"QueueName": "plain", "Attributes": obj{"FifoQueue": "true"}})
			q := u.create(nil)
			for name, value := range map[string]string{
				"DelaySeconds": "901", "VisibilityTimeout": "-1", "MessageRetentionPeriod": "59", "MaximumMessageSize": "1023", "ReceiveMessageWaitTimeSeconds": "1.5", "Policy": "{",
			} {
				q.fails("InvalidAttributeValue", "SetQueueAttributes", obj{"Attributes": obj{name: value}})
			}
			u.fifo(nil).fails("InvalidAttributeValue", "SetQueueAttributes", obj{"Attributes": obj{"FifoQueue": "false"}})
			q.fails("InvalidAttributeName", "SetQueueAttributes", obj{"Attributes": obj{"QueueArn": "x"}})
			q.fails("InvalidAttributeName", "GetQueueAttributes", obj{"AttributeNames": []string{"Color"}})
		}},
	}
}
