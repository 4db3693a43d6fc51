package gateway_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func TestQueueErrorsAreRewordedForClientsEvenOnARetry(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{})
	ctx, queues := t.Context(), s.queues()
	const badLease = "after_lease: must be a lease ID, or 0 for none"
	messages := []*flotillav1.NewMessage{{}, {AfterLease: -1}}
	for range 2 { // the retry returns the stored response
		sent, err := queues.SendMessages(ctx, &flotillav1.SendMessagesRequest{Queue: "q", RequestId: "once", Messages: messages})
		require.NoError(t, err)
		require.Nil(t, sent.GetResults()[0].GetError())
		require.Equal(t, badLease, sent.GetResults()[1].GetError().GetMessage())
	}
	_, err := s.kv().Txn(ctx, &flotillav1.TxnRequest{Success: []*flotillav1.TxnOperation{
		{Operation: &flotillav1.TxnOperation_SendMessages{SendMessages: &flotillav1.SendMessagesRequest{Queue: "q", Messages: messages}}},
	}})
	require.ErrorContains(t, err, badLease)

	receipts := []string{"?"}
	acked, err := queues.AckMessages(ctx, &flotillav1.AckMessagesRequest{Queue: "q", Receipts: receipts})
	require.NoError(t, err)
	nacked, err := queues.NackMessages(ctx, &flotillav1.NackMessagesRequest{Queue: "q", Receipts: receipts})
	require.NoError(t, err)
	extended, err := queues.ExtendMessages(ctx, &flotillav1.ExtendMessagesRequest{Queue: "q", Receipts: receipts})
	require.NoError(t, err)
	for _, results := range [][]*flotillav1.ReceiptResult{acked.GetResults(), nacked.GetResults(), extended.GetResults()} {
		require.Equal(t, "receipt: must be the receipt of a received message", results[0].GetError().GetMessage())
	}
}
