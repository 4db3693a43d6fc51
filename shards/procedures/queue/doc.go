// Package queue implements message queues. It is a pure procedure of the state machine.
//
// # How messages are stored
//
// Ready messages are stored in ordered lanes, one per group and priority. Lanes with available messages form
// rings, one per priority and load, where load is roughly the lane's number of messages in flight. A receiver
// gets the first message of the first lane in the first ring, and that lane moves to the end of its ring. Groups
// with fewer messages in flight therefore go first, and equally loaded groups are served round-robin.
//
//	Q1: a message is in its lane, delayed, or in one delivery. It therefore has at most one receipt.
//	Q2: an operation's cost does not depend on the number of messages. A lane's row points to its next message, and
//	    one seek finds the due messages. Only the lookup of an untracked message searches the queue, with a read
//	    outside the log (number.go).
//	Q3: every available message is in the rings, and waiting receivers are signaled when more arrive.
//	Q4: a queue's rows include its generation (Life). A purge starts a new generation, which makes all earlier rows
//	    unreachable at once. They are deleted incrementally.
//	Q5: no operation delivers more than the limits allow (limit.go, group.go). When capacity increases, as many
//	    waiting receivers are signaled as can get a message.
//
// A returned message is rewritten to a second sequence in its lane, which is served first. Messages are therefore
// never inserted between others, except for the few in a run (run.go).
//
// # Pauses and groups
//
// A queue or one of its groups can be paused (pause.go), and a group can have its own limits (override.go). The lanes of a paused or
// limited group wait in separate rings, where peeks and redrives still find them. An index orders the lanes by size (group_index.go),
// from which the largest groups are listed (group_list.go).
//
//	Q9: no response contains a message while it is paused, not even the response to a retry. Retention is measured on clocks that
//	    stop during a pause (retention.go), so neither a pause nor its end touches any message.
//
// # Bounded work
//
// Timers work in slices (work.go). Each slice handles at least one item, stores where it stopped, and sets a timer for the rest.
// The end of a lease (lease.go) and a batch of acknowledgments (settle.go) invalidate all their receipts at once, but may leave
// the messages to a timer.
//
// # Jobs
//
// A tracked message has a record (job.go), which is found by its ID or its handle (job_read.go, job_handle.go).
// job_state.go has its states and transitions. The reasons that the server gives are stored as codes (reason.go), and the gateway
// turns them into text (present.go).
//
//	Q7: while the message exists, its record has its location. writeMessage maintains this, and also the location in the
//	    row of a unique key, through which a send finds the message to replace (replace.go).
//	Q8: the record of a deleted message is exempt from quotas, and is in exactly one batch (job_retention.go, job_share.go).
//
// # Push targets
//
// A push target (push_target.go) is a consumer that the nodes run (gateway/services/push). All decisions about it are
// made here: what to deliver (push_sync.go, push_probe.go), when to retry (push_retry.go), and when to slow down or
// probe (push_health.go). The rules themselves are in shards/procedures/queue/pushrules.
//
//	Q6: while a target could receive a message, its queue has a timer that repeats the signal to the senders
//	    (push_signal.go). Timers survive failovers and moves, so no sender needs to remember or scan targets.
//
// # The life of an operation
//
// A worker receives a message with a long poll. Files without a directory are in this package.
//
//  1. gateway/protocols/connectapi/calls.go passes the call to gateway/pipeline/route/executor.go, as every protocol does.
//  2. gateway/pipeline/route/admit.go checks the rate limits (gateway/pipeline/meter), and reads the operation's declaration in
//     procedure.go for its validation (check.go), permission and feature level. The catalog supplies the shard,
//     and gateway/pipeline/route/call.go builds the command.
//  3. gateway/pipeline/route/router.go sends the command to the shard's leader, through gateway/pipeline/peer if that is another
//     node. There, shards/host/proposer.go batches it with others into a Raft log entry.
//  4. On each replica, shards/machine/machine.go applies the entry. shards/machine/procedures.go looks up the
//     operation by number, and runs it in a transaction (shards/machine/tx.go).
//  5. receive.go opens the queue (queue.go) and takes the first message of the next lane (lane.go). It writes a
//     delivery row with the worker's messages, and sets a timer for their visibility timeout. If the worker gave
//     a lease, the delivery is attached to it. The response contains the message and its receipt.
//  6. The transaction commits all rows, or none after a refusal. Once they are readable, the proposer returns the
//     response along the same path.
//  7. If there was no message, gateway/pipeline/route/await.go waits at the shard's leader (shards/host/waits.go), which
//     costs a few hundred bytes and no goroutine. A send signals the queue (queue.go) and wakes one receiver per
//     new message. The gateway then repeats steps 2 to 6 for each. Usually, the receive is parked with the wait
//     instead, and the leader proposes it in the send's own log entry (parked.go).
//  8. The worker's acknowledgment follows the same path to settle.go, which deletes the message, and the delivery
//     once it is empty. If the visibility timeout or lease expires first (timer.go, lease.go), the message
//     returns to its lane or moves to the dead-letter queue (dead.go).
package queue
