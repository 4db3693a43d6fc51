// Package placement manages cluster membership, and places replicas and namespaces. It has these parts:
//
//   - Membership handles discovery and join requests.
//   - Life maintains the node's liveness lease.
//   - Agent runs on each node that hosts replicas. It starts and drops them, and changes the Raft groups that the
//     node leads.
//   - Loop reads the records, runs placement/plan and writes the resulting steps. It is active only on the system
//     shard's leader, as are Mover and Reaper.
//   - Mover moves namespaces between shards, on request and to relieve hot shards.
//   - Reaper removes deleted tenants and namespaces.
//
// The parts communicate only through catalog records. Each state transition of a replica belongs to one part (see
// ReplicaState in proto/flotilla/internal/v1/record.proto), and is an idempotent compare-and-set. Any part can
// therefore stop at any time, and another node can continue.
//
// # A placement step
//
// In this example, two nodes join a single-node cluster with a replication factor of three.
//
//  1. loop.go runs after each record change, and once per second. It reads the records (placement/catalog/cluster/cluster.go).
//     observe.go builds a view of live nodes and replicas, and load.go adds their load.
//  2. plan/plan.go computes the next steps and their reasons. plan/replica.go finds that the shard has one of
//     three replicas, and plan/spread.go chooses a node.
//  3. loop.go adds a replica in the state ADDING to the shard's record (plan/step.go), in one transaction with an
//     entry in the placement history. After a conflict, it plans again.
//  4. On every node, the catalog watch (placement/catalog/follower.go) updates the directory (placement/catalog/cluster/directory.go), which
//     wakes the agent (agent.go). action.go determines the agent's next action.
//  5. On the shard's leader, act.go reads the record again, adds a non-voting member to the Raft group
//     (shards/host/members.go), and sets the state to CATCHING_UP.
//  6. The new node's agent starts the replica (shards/host/shard.go), waits for it to catch up with the leader,
//     and sets CAUGHT_UP.
//  7. When both new replicas have caught up, the loop promotes them one after the other. It sets PROMOTING, and
//     the leader's agent changes the group and sets VOTER.
//  8. plan/leader.go balances leadership across the three nodes. The loop records the preferred leader, and the
//     current leader's agent transfers leadership (act.go).
//
// # Replica lifecycle
//
// The catalog is the only source of truth for each shard's replicas, their nodes and their states. The loop (P)
// decides, the agent on the shard's leader (L) changes the Raft group, and the agent on the replica's node (N)
// runs the replica.
//
//	     P           L              N            P            L         P, or N          L        N
//	add ──→ ADDING ──→ CATCHING_UP ──→ CAUGHT_UP ──→ PROMOTING ──→ VOTER ──→ REMOVING ──→ gone ──→ dropped
//	                  non-voting                                             if its log is lost
//
// An agent changes the Raft group first and the record second, and does not repeat a change that the group has already made. If
// the leader crashes between the two steps, the next leader can therefore complete them, and concurrent loops are harmless. A
// replica without a record is removed from its group and dropped from its node.
//
// placement/plan documents the rules for adding and replacing voters, and has readable scenarios in testdata.
// Replicas are spread across regions first, zones second and nodes third, and leaders across nodes. Counts that differ
// by only one are considered balanced, so the moves eventually stop.
//
// An operator can list preferred regions for the leaders. The planner follows that list (plan.LeaderRank), and so does
// every transfer that a node decides by itself, such as the one before a shutdown (successor.go).
//
// Nodes measure the load of their replicas (shards/host/load.go) and their own free capacity. The loop polls all
// nodes every ten seconds, as does a node that serves an operator's request (Loads). The figures are not stored.
// They are used to balance leaders, and to move replicas off nodes that are low on disk or memory. A node with a
// nearly full disk gives up leadership by itself. ops/data/datadir/disk.go has the thresholds.
//
// The reports also list each shard's busiest namespaces. The mover uses them to move namespaces off hot shards (relieve.go and
// plan/relief.go). The time of a namespace's last move is stored in its record, so a new leader does not move it again too soon.
//
// The reports also count the calls that arrive at each node. origins.go finds the shards whose calls mostly arrive at one node,
// and plan/origin.go moves their leaders to that node. To keep the balance, it moves the leaders of idle shards in the opposite
// direction.
//
// # Node lifecycle
//
// Each node holds a liveness key with a 10 s lease. Once the key has been missing for 5 s, the node is marked as dead.
// Other nodes then lead its shards, and requests are routed to it only as a last resort. Its replicas are replaced
// after --replace-after. A node that joins with the name of a dead or wiped node replaces it immediately. If a copied
// data directory gives two processes one identity, the second process cannot join as long as the first one responds. If
// the second process does join, the first one stops as soon as it finds out.
//
// A node may be started from an outdated copy of its data directory. Each start of a node gets a new boot ID, which is stored in
// the data directory and in the node's catalog record. The node therefore knows that its directory is outdated if the directory
// does not contain the boot ID in the record. The replicas in such a copy have forgotten votes and log entries, so they stay out
// of their Raft groups and are replaced, unless most of the shard's voters are such copies (see ops/data/rollback). The node cannot trust
// its own copy of the record for this check, because that may be outdated too. Replicas that have voters on other nodes therefore
// stay isolated until another node reports the recorded boot ID. If the copy was taken while the node kept running, the boot ID
// matches. Such a copy is detected only when a Raft heartbeat refers to entries that the replica had acknowledged but no longer
// has.
//
// Permanent quorum loss is repaired offline (ops/data/recovery). The surviving replica uses a stand-in for the other
// members (shards/host/outlive.go) to commit its whole log and remove them. The cluster gets a new ID, which locks
// the lost nodes out on all ports.
//
// Each node watches the catalog to update its directory and its cache of routes and API keys. It checks twice per second that the
// watch is current (see K2 in placement/catalog/internal/store/freshness.go). While the watch lags, the cache is bypassed so that revocations take effect
// in time (K3), and a stalled watch is restarted. While the system shard is unreachable, cached records stay in use
// (ops/decisions/0007-routes-and-keys-outlive-the-system-shard.md).
//
// # Moving a namespace
//
// A namespace is copied to the target shard while the source shard still serves it. When little remains, the source
// stops serving it, the target receives the rest, and one catalog transaction records the new route. Requests wait
// for that route, and watches resume on the target. shards/machine/move.go implements the steps, and mover.go runs
// them.
//
// The comment on [Mover] lists the steps, and explains what happens to writes, reads, watches and leases, why no
// acknowledged write is lost or applied twice, and why the mover can crash at any step.
//
// # Deleting a namespace
//
// A namespace's catalog record is deleted immediately, which frees the name, and a purge record is stored under the namespace's
// number. The reaper deletes the data in batches at a higher epoch, so late commands are rejected. Numbers are never reused.
// After a deleted tenant's grace period, its namespaces, keys and records are removed in the same way, and a record stored under
// the tenant's number keeps the usage that is needed for its final bill. Small tenants and namespaces are removed in batches.
// Every step is idempotent.
package placement
