// Package peer forwards shard operations between nodes on the peer port, so that any gateway can serve any
// namespace.
//
//	node A                                              node B
//	Pool → link: tenant queues → sender ───┐        ┌─ Server → host.Host
//	                                       ├ stream ┤
//	callers ←──────────────── receiver ────┘        └─ batched responses
//
// All callers share one stream to each node. Operations that arrive while a message is being written go into the next message.
// Messages therefore grow with the load, but a caller never waits for a message to fill. Tenants get fair shares of the stream
// and of the operations in flight (see invariant L1 in the file flight.go).
//
//	E1: an operation that fails with *shards.UnreachableError was never sent, so it was not applied. A command that
//	    was sent but gets no response fails with shards.ErrOutcomeUnknown.
//	E2: a tenant's commands reach a node's shards in submission order while the stream lasts. When the stream ends,
//	    all pending commands fail.
//
// If operations are pending and the other node sends nothing for PoolConfig.SilenceMax, the connection to that node is closed.
// This limits how long a frozen node can block callers. The connection is closed sooner if the pending commands belong to shards
// that other nodes lead. Watches use one stream per caller, so that a caller that reads slowly delays only its own watches.
package peer
