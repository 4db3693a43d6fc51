// Package linear checks that real nodes are linearizable. It uses the clients and models of ops/clients/verify, and
// adds etcd v3 clients.
//
// A seed selects the faults (see allFaults): kills, pauses, one-way and two-way partitions, slowdowns, stops,
// node replacements and clock changes. `make chaos` runs them for longer. Watches, leases, locks, elections,
// queues, services, configuration and work groups are checked in the same cluster. Locks and elections are
// modeled as a queue of holders and waiters. Another test confirms that the checker detects stale reads and
// writes by former lock holders. See shards/fault.
package linear
