// Package linear checks that what concurrent callers of real nodes see could have
// happened one call after the other, each between its start and its end. The
// callers and the models are those of ops/verify; this package adds callers of the etcd v3 API.
//
// Meanwhile clusters have faults, chosen by a seed (see allFaults): nodes are killed,
// paused, cut off one way or both, slowed down, stopped, replaced, and their clocks
// are set. `make chaos` does it for longer. Watches, leases, locks,
// elections, queues, services, configuration and work groups are checked in the same cluster. Locks and elections have a
// model of their own, the line of holders and waiters. Another test makes sure that the checker notices
// nodes that serve stale reads, or let old holders write: see
// shards/fault.
package linear
