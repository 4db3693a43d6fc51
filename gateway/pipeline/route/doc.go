// Package route runs requests on the shard that owns their namespace. All protocols use it, so they share the same limits,
// permissions and retries. [Executor] admits a tenant's request, and converts it to a command or a query. [Router] sends that to
// a replica, on this node or another.
//
// # The life of a request
//
// A protocol has authenticated the caller (gateway/pipeline/intercept), and calls [Do]. Files without a directory are in this package.
//
//  1. admit.go checks the rate limits (gateway/pipeline/meter), validates the request and checks its permissions (allow.go). The
//     operation table (shards/machine/operations.go) supplies the rules. A request that is rejected here changes nothing.
//  2. The catalog supplies the route: the namespace's number, shard and epoch. admit.go checks the feature level, and adds
//     the tenant's limits to a command, so that all replicas reach the same decision. call.go prepares procedure operations.
//  3. executor.go passes the command or query to router.go. A command goes to the shard's leader (leaders.go), through
//     gateway/pipeline/peer if that is another node. A query runs on the local replica if possible.
//  4. The router retries after a leader change. gateway/pipeline/retry decides whether a write is safe to repeat. If the namespace has
//     moved, the shard rejects the epoch, and reroute.go repeats step 3 with a new route.
//  5. executor.go bills the operation, logs it if it was slow (timing.go) and samples it for `flotilla top` (top.go).
//     audit.go writes its audit log entries, if it has any.
//
// # Pipelines and batches
//
// A [Pipeline] (pipeline.go) admits and finishes each operation in the same way, but runs many concurrently. Single-key
// operations on the same key keep their order, even across retries (order.go). Reads are grouped to share a view of the store
// (pipeline_read.go). leader_hints.go reports the leaders to the SDK, which can then call them directly.
//
// # Waits and watches
//
// A long poll waits at the shard's leader, across leader changes (await.go). [Waits] holds the waits of one stream, and [Watches]
// holds its watches. reach.go detects that this node is cut off from a leader, so that waiting clients can move to another node.
// A blocking lock or election request joins a wait queue, waits, and leaves the queue if it gives up (wait_queue.go).
//
// # Special cases
//
//	lease_keepalive.go  combines concurrent lease renewals into one command
//	pages.go            reads a range of any size at one revision
//	throttle.go         delays a large read until the tenant's byte rate allows it
//	own_writes.go       keeps a serializable read from missing its connection's last write
//	unknown_fields.go   keeps fields that this version does not know out of the log
package route
