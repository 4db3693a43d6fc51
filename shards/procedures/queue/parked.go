package queue

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// A waiting receive is parked at the shard's leader, which proposes it right behind a send (shards/host/waits_parked.go).

// These are the numbers of fields in SendMessagesRequest.
const (
	sendQueueField    = 3
	sendMessagesField = 4
)

// Supplied returns the signal that the receivers of an encoded SendMessagesRequest wait for, and its number of messages. It does
// not decode the request, because the leader calls it for every send while any receive is parked.
func Supplied(send []byte) (signal []byte, messages int) {
	for len(send) > 0 {
		number, _, size := protowire.ConsumeField(send)
		if size < 0 {
			return nil, 0
		}
		switch int(number) {
		case sendQueueField:
			name, _ := protowire.ConsumeBytes(send[protowire.SizeTag(number):])
			signal = stateKey(string(name))
		case sendMessagesField:
			messages++
		}
		send = send[size:]
	}
	return signal, messages
}

// undoReceive returns the request that returns the messages of a response without counting an attempt, or nil if it has none. The
// caller may have retried on another node and be working on them, in which case that request does nothing.
func undoReceive(req *flotillav1.ReceiveMessagesRequest, response *flotillav1.ReceiveMessagesResponse) proto.Message {
	if len(response.GetMessages()) == 0 {
		return nil
	}
	undo := &flotillav1.NackMessagesRequest{Namespace: req.GetNamespace(), Queue: req.GetQueue(), Untried: true, UnlessRetried: true}
	for _, m := range response.GetMessages() {
		undo.Receipts = append(undo.Receipts, m.GetReceipt())
	}
	return undo
}
