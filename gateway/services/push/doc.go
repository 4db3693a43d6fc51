// Package push delivers queue messages to push targets, and serves flotilla.v1.PushService.
//
// The state machine (shards/procedures/queue) stores the targets and makes all decisions about them. A node keeps no durable
// state, and several nodes can serve the same target without exceeding its limits.
//
// # The life of a delivery
//
//  1. A queue signals that its target has deliverable messages. The shard's leader calls Sender.Notify, and passes
//     the signal to another node if it does not send requests itself (forward.go).
//  2. The sender starts a worker for the queue (worker.go), which reserves capacity (limiter.go) and receives messages.
//  3. The worker checks the target's credential (owner.go), decrypts its secrets (target.go), and starts a request
//     for each message (gateway/outbound/webhook).
//  4. One operation reports the finished requests, extends the others and receives more messages. It is routed like
//     a client's, so leader changes and moves do not interrupt requests.
//  5. The worker exits after an idle second.
//
// # Triggers
//
// Triggers depend on a credential and a location in the same way, so this package also serves flotilla.v1.TriggerService
// (trigger_service.go), and proposes their batches (trigger_worker.go). See shards/procedures/trigger.
package push
