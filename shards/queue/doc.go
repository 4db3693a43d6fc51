// Package queue is queues of messages by name: what sending, receiving and acknowledging mean.
// It is a procedure of the state machine, and pure.
//
// # How messages are kept
//
// Waiting messages lie in lanes, one for each group and priority, each in order. Lanes with
// something to receive stand in rings, one for each priority and load; the load is roughly how many
// of the lane's messages are with receivers. A receiver gets the first message of the first lane of the first
// ring, and the lane goes to the end of its ring. So a group waits behind those that have fewer messages
// under way, and groups of the same load take turns.
//
//	Q1: a message is in one place: its lane, the delayed ones, or a delivery. So it has one
//	    receipt at most.
//	Q2: an operation costs the same however many messages there are: a lane's row has the place of the
//	    next message, and those that are due are found by one step to the first of them. Only who names one message by
//	    its number has the queue searched for it, by a read outside of the log (number.go).
//	Q3: everything that can be received is in the rings, and waiting receivers are signalled when more comes.
//	Q4: rows of a queue carry its life. Purging begins another life, which puts all earlier rows out
//	    of reach at once, whatever names them; they are removed bit by bit.
//	Q5: no operation delivers more than the limits leave room for (limit.go, group.go). When there is more room than
//	    before, as many waiting receivers are signalled as can have a message.
//
// A message that comes back is written anew, in a second row of places of its lane that is served
// before the first. So nothing has to be put between two waiting messages, but for the few of a run (run.go).
//
// # The life of an operation
//
// A worker asks for a message, and is ready to wait for it. The files are in the order in which the
// request passes them; those without a directory are in this package.
//
//  1. gateway/calls.go takes the call and hands it to gateway/route/kv.go, as all front doors do.
//  2. gateway/route/admit.go asks gateway/meter whether the tenant's rates allow it, and reads the operation's row in the
//     table of procedure.go. The table says how the request is checked (check.go), which permission it takes on the name of
//     the queue, and from which feature level on there are queues. The catalog names the shard, and
//     gateway/route/call.go makes a command of the request.
//  3. gateway/route/router.go brings the command to the node that leads the shard, through gateway/peer if that is
//     another one. There shards/host/proposer.go writes it to the Raft log, in one entry with others.
//  4. On each replica shards/machine/machine.go applies the entry. shards/machine/procedures.go finds the operation by the
//     numbers in the command, and runs it in a transaction (shards/machine/tx.go).
//  5. receive.go opens the queue (queue.go) and takes the first message of the lane whose turn it is (lane.go). It writes a
//     delivery: a row that says which messages the worker has and until when, with a timer for that
//     moment. If the worker named a lease, the delivery hangs on it. The answer has the message and its receipt.
//  6. The transaction commits all rows together, or none if anything was refused. Once they are readable, the
//     proposer answers the worker, on the way that the command came.
//  7. If there was no message, gateway/route/await.go has the worker wait at the shard's leader (shards/host/waits.go), where
//     that takes some hundred bytes and no goroutine. Whoever sends a message signals the queue's name (queue.go). Then as many
//     waiting receivers as there are new messages are told, and the gateway runs steps 2 to 6 for them again.
//  8. The worker acknowledges by the receipt, which takes the same way and ends in settle.go: the message
//     is deleted, and the delivery with its last message. If the time is over or the lease ends before that, the machine wakes the
//     queue (timer.go, settle.go), and the message goes back to its lane, or to the dead letters (dead.go).
package queue
