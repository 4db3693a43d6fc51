package sqs

import (
	"testing"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/stretchr/testify/require"
)

func TestRetryingTheFirstSendToADefaultDeadLetterQueueAddsNoDuplicate(t *testing.T) {
	t.Parallel()
	_, e := start(t)
	u, lossy := user{t, e.viaJSON()}, &losesFirstAnswer{}
	dead := queue{u, "mails.dead", text(u.must("GetQueueUrl", obj{"QueueName": "mails.dead"}), "QueueUrl")}
	client := e.sdk(func(o *awssqs.Options) { o.HTTPClient = lossy })

	_, err := client.SendMessage(t.Context(), &awssqs.SendMessageInput{QueueUrl: &dead.url, MessageBody: new("once")})
	require.NoError(t, err)
	require.EqualValues(t, 2, lossy.requests.Load())
	require.Equal(t, "1", dead.attribute("ApproximateNumberOfMessages"))
}
