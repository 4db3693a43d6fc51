package queue_test

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// The state machine stores each response under its request ID, including the errors for individual messages and receipts. Changing one of
// these error texts would therefore make replicas of different versions diverge (invariant R4).
func TestStoredErrorsNeverChange(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	fifo := newNamespace(t, &flotillav1.QueueSettings{Fifo: true})
	type message = flotillav1.NewMessage
	send := func(n *namespace, m *message) string { return n.send(m)[0].GetError().GetMessage() }
	format := func(err error) string {
		described, _ := refusal.Of(err)
		return described.Proto().GetMessage()
	}

	long, second := strings.Repeat("x", 129), durationpb.New(time.Second)
	many := make(map[string]string)
	for i := range 33 {
		many[long[:i+1]] = ""
	}

	acked := do[*flotillav1.AckMessagesResponse](n, &flotillav1.AckMessagesRequest{Queue: "q", Receipts: []string{"?"}})
	// The texts that match this pattern are shown to clients exactly as they are stored. Every other text must have a replacement
	// in refusal.Reword.
	plain := regexp.MustCompile(`must (have names|be 0|be within|be set with unique_until)|grant a new lease`)
	for _, test := range []struct{ got, want string }{
		{send(n, &message{Attributes: map[string]string{"": ""}}), "attributes: must have names of 1 to 128 bytes"},
		{send(n, &message{Attributes: many}), "33 is more than the limit message_attributes_max of 32: put some of them into the body"},
		{send(n, &message{Attributes: map[string]string{"a": strings.Repeat("x", 16384)}}), "16385 is more than the limit message_attributes_bytes_max of 16384: put some of them into the body"},
		{send(n, &message{Body: make([]byte, 262145)}), "262145 is more than the limit message_body_bytes_max of 262144: put it under a key, and let the message name that"},
		{send(n, &message{Group: long}), "129 is more than the limit message_group_bytes_max of 128: take a shorter one"},
		{send(n, &message{DedupId: long}), "129 is more than the limit message_dedup_id_bytes_max of 128: take a shorter one, such as a hash"},
		{send(n, &message{UniqueKey: long}), "129 is more than the limit message_unique_key_bytes_max of 128: take a shorter one, such as a hash"},
		{send(n, &message{UniqueKey: "k"}), "unique_until: must be set with unique_key: begun lets the next message in once somebody has received this one, done once it is acknowledged"},
		{send(n, &message{UniqueUntil: flotillav1.UniqueUntil_UNIQUE_UNTIL_DONE}), "unique_key: must be set with unique_until"},
		{send(n, &message{Delay: durationpb.New(-time.Second)}), "delay: must be 0 s to 365 d"},
		{send(n, &message{AfterLease: -1}), "after_lease: must be the id of a lease, or 0 for none"},
		{send(n, &message{AfterLease: 1, Delay: second}), "after_lease: and a delay do not go together: leave one out"},
		{send(n, &message{AfterLease: 99}), "the lease does not exist or has expired: grant a new lease"},
		{send(n, &message{Priority: 10}), "priority: must be 0 to 9"},
		{send(n, &message{At: &timestamppb.Timestamp{}, Delay: second}), "at: and delay are two ways to say one thing: leave one out"},
		{send(n, &message{At: &timestamppb.Timestamp{Nanos: -1}}), "at: must be a moment"},
		{send(n, &message{At: &timestamppb.Timestamp{Seconds: 1 << 33}}), "at: must be within 365 d"},
		{send(fifo, &message{Priority: 1}), "priority: is not for a queue that is first in, first out"},
		{send(fifo, &message{Delay: second}), "delay: is not for single messages of a queue that is first in, first out: give the queue one"},
		{acked.GetResults()[0].GetError().GetMessage(), "receipt: is none that comes with a message when it is received"},
		{format(queue.ErrReceiptStale), "the receipt names no delivery that is under way: the message was acknowledged or given back, or its time was over: " +
			"what was done for the message may be done again by whoever has it now; take longer to deal with messages (visibility), or extend them"},
		{format(&tenancy.QuotaError{Limit: "messages_max", Value: 1}), "the limit messages_max of 1 is reached: use less, or ask the operator for a higher limit"},
		{format(&mvcc.TooLargeError{Limit: "lease_keys_max", Value: 2, Max: 1}), "2 is more than the limit lease_keys_max of 1: split it, or have the operator raise the limit"},
		{format(&tenancy.LeaseKeysError{Action: tenancy.ActionWrite}), `the credential lacks the permission "write" for something that the lease has: use another key, or a lease of your own`},
	} {
		require.Equal(t, test.want, test.got)
		shown := refusal.Reword(test.got)
		require.Equal(t, plain.MatchString(test.got), shown == test.got, shown)
		require.Equal(t, shown, refusal.Reword(shown), "forwarded errors are reworded twice")
	}
}
