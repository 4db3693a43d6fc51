package sqs

import (
	"crypto/rand"
	"maps"
	"net/http"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// patience is the timeout of each wait for an expected result.
const patience = time.Minute

// user is a wrapper around an SQS client, with helpers that fail the test on an unexpected response.
type user struct {
	t    *testing.T
	call client
}

// The `must` method makes a call, and fails the test on an error.
func (u user) must(action string, params obj) obj {
	u.t.Helper()
	status, answer := u.call(u.t, action, params)
	require.Equal(u.t, http.StatusOK, status, "%s: %v", action, answer)
	return answer
}

// The refused method makes a call that must fail with the given code, and returns the error message.
func (u user) refused(code, action string, params obj) string {
	u.t.Helper()
	_, answer := u.call(u.t, action, params)
	require.Equal(u.t, code, text(answer, "Error", "Code"), "%s: %.300v", action, answer)
	return text(answer, "Error", "Message")
}

// A queue is an SQS queue that belongs to one test.
type queue struct {
	user
	name, url string
}

// create creates a queue with a unique name.
func (u user) create(attributes obj) queue {
	u.t.Helper()
	name := rand.Text()
	if attributes["FifoQueue"] != nil {
		name += ".fifo"
	}
	return u.createNamed(name, attributes)
}

func (u user) createNamed(name string, attributes obj) queue {
	u.t.Helper()
	params := obj{"QueueName": name}
	if len(attributes) > 0 {
		params["Attributes"] = attributes
	}
	return queue{u, name, text(u.must("CreateQueue", params), "QueueUrl")}
}

// fifo creates a FIFO queue with content-based deduplication, unless the attributes override that.
func (u user) fifo(attributes obj) queue {
	u.t.Helper()
	return u.create(merged(obj{"FifoQueue": "true", "ContentBasedDeduplication": "true"}, attributes))
}

func merged(all ...obj) obj {
	one := obj{}
	for _, each := range all {
		maps.Copy(one, each)
	}
	return one
}

// The `with` method adds this queue's URL to the parameters.
func (q queue) with(params ...obj) obj { return merged(obj{"QueueUrl": q.url}, merged(params...)) }

func (q queue) do(action string, params ...obj) obj {
	q.t.Helper()
	return q.must(action, q.with(params...))
}

func (q queue) fails(code, action string, params ...obj) string {
	q.t.Helper()
	return q.refused(code, action, q.with(params...))
}

func (q queue) send(body string, params ...obj) obj {
	q.t.Helper()
	return q.do("SendMessage", obj{"MessageBody": body}, merged(params...))
}

func group(name string) obj { return obj{"MessageGroupId": name} }

// The `everything` function returns the parameters that request all of a message's attributes.
func everything() obj {
	return obj{"AttributeNames": []string{"All"}, "MessageAttributeNames": []string{"All"}}
}

// poll receives up to ten messages, without waiting.
func (q queue) poll(params ...obj) []any {
	q.t.Helper()
	return list(q.do("ReceiveMessage", obj{"MaxNumberOfMessages": 10}, everything(), merged(params...)), "Messages")
}

// await waits for messages.
func (q queue) await(params ...obj) []any {
	q.t.Helper()
	for until := time.Now().Add(patience); time.Now().Before(until); {
		if messages := q.poll(obj{"WaitTimeSeconds": 20}, merged(params...)); len(messages) > 0 {
			return messages
		}
	}
	require.FailNow(q.t, "no message has come")
	return nil
}

func handle(message any) obj { return obj{"ReceiptHandle": text(message, "ReceiptHandle")} }

func hidden(seconds int) obj { return obj{"VisibilityTimeout": seconds} }

// The `long` function returns a visibility timeout that outlasts any test.
func long() obj { return obj{"VisibilityTimeout": "3600"} }

func bodies(messages []any) []string { return texts(messages, "Body") }

func (q queue) attribute(name string) string {
	q.t.Helper()
	return text(q.do("GetQueueAttributes", obj{"AttributeNames": []string{name}}), "Attributes", name)
}

func (q queue) set(attributes obj) {
	q.t.Helper()
	q.do("SetQueueAttributes", obj{"Attributes": attributes})
}

// awaitVisible waits until count messages are visible, without receiving them.
func (q queue) awaitVisible(count int) {
	q.t.Helper()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for until := time.Now().Add(patience); q.attribute("ApproximateNumberOfMessages") != strconv.Itoa(count); <-tick.C {
		require.True(q.t, time.Now().Before(until), "there are never %d messages", count)
	}
}

// requireEmpty requires that there is no message in any state.
func (q queue) requireEmpty() {
	q.t.Helper()
	for _, state := range []string{"", "NotVisible", "Delayed"} {
		require.Equal(q.t, "0", q.attribute("ApproximateNumberOfMessages"+state), state)
	}
}

// deadLettersTo returns a redrive policy that moves messages to the given dead-letter queue after the given number of receives.
func deadLettersTo(letters queue, receives int) obj {
	return obj{"RedrivePolicy": `{"deadLetterTargetArn":"` + letters.attribute("QueueArn") + `","maxReceiveCount":"` + strconv.Itoa(receives) + `"}`}
}

func stringValue(value string) obj { return obj{"DataType": "String", "StringValue": value} }

// The entries function builds a batch request. Each entry without an ID gets its index as its ID.
func entries(members ...obj) obj {
	all := make([]obj, len(members))
	for i, member := range members {
		all[i] = merged(obj{"Id": strconv.Itoa(i)}, member)
	}
	return obj{"Entries": all}
}

func body(text string) obj { return obj{"MessageBody": text} }
