package queue

import (
	"encoding/binary"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// issued implements procedure.Rewind.Issued. For a queue's state row, it returns the queue's version. For a delivery row, it
// returns the numbers of the messages whose receipts are still valid.
func issued(rows procedure.Reader, key []byte) (numbers []uint64, skipTo []byte) {
	if key[0] == stateRows {
		return []uint64{openQueue(rows, string(key[1:])).version()}, nil
	}
	if key[0] != contentRows {
		return nil, []byte{key[0] + 1}
	}
	name, life, rest := procedure.SplitNumbered(key[1:])
	if rest[0] < deliveryRows {
		return nil, append(procedure.NumberedKey(contentRows, name, life, 1), deliveryRows)
	}
	q := openQueue(rows, name)
	if rest[0] > deliveryRows || q.GetLife() != life {
		return nil, procedure.NumberedKey(contentRows, name, life+1, 0)
	}
	_, receipted := q.receipted(binary.BigEndian.Uint64(rest[1:]))
	for _, given := range receipted {
		numbers = append(numbers, uint64(given.GetNumber()))
	}
	return numbers, nil
}

// unissuedNumber is the message number that is assigned to an after_lease message in order to invalidate its receipt. No receipt
// matches it, because leaveBehind only issues receipts with the number 0.
const unissuedNumber = 1

// reconcile implements procedure.Rewind.Reconcile. If the queue's version has changed since the point to which the namespace is
// rewound, the queue gets a new version. If a message's receipt has become invalid since that point, the message returns to its
// queue, and the delivery does not count toward deliveries_max.
func reconcile(tx procedure.Tx, key []byte, live []uint64) {
	s := &session{tx: tx}
	if key[0] == stateRows {
		if q := s.open(string(key[1:])); q.GetLife() != 0 {
			q.Version = tx.NextToken()
			q.change()
			s.save()
		}
		return
	}

	name, life, rest := procedure.SplitNumbered(key[1:])
	q := s.open(name)
	d := q.delivery(binary.BigEndian.Uint64(rest[1:]))
	if d == nil || q.GetLife() != life {
		return
	}

	var stale []string
	for _, given := range d.GetMessages() {
		switch {
		case slices.Contains(live, uint64(given.GetNumber())):
		case given.GetPlace() >= leftPlaces: // an after_lease message keeps waiting for its lease, but its receipt becomes invalid
			given.Number = unissuedNumber
			procedure.WriteRow(tx, key, d.QueueDelivery)
		default:
			stale = append(stale, receiptOf(d.number, given))
		}
	}
	// settleEach cannot fail here, because the receipts are still valid in the rewound copy of the namespace.
	req := &flotillav1.NackMessagesRequest{Queue: name, Receipts: stale}
	_, _ = settleEach(tx, req, true, func(q *queue, _ int, given *internalv1.QueueDelivered) { q.redeliver(given, redelivery{untried: true}) })
}

// restored implements procedure.Procedure.RestoredRow. It is a rewind in which every receipt has become stale.
func restored(tx procedure.Tx, key []byte) (skipTo []byte) {
	if key[0] == stateRows { // a queue's version is a token, so it is never reused
		return []byte{stateRows + 1}
	}
	receipts, skipTo := issued(tx, key)
	if len(receipts) > 0 {
		reconcile(tx, key, nil)
	}
	return skipTo
}
