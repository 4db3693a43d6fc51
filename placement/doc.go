// Package placement keeps the shards of a cluster where they should be, and knows
// who belongs to it. Its main parts are these; Agent and Loop run on nodes that host replicas:
//
//   - Membership answers nodes that want to join: who is here, and may they come in.
//   - Life keeps the node's sign of life in the catalog.
//   - Agent does on its node what the records ask for: it starts and drops
//     replicas, and changes the Raft groups of the shards that the node leads.
//   - Loop decides, only on the node that leads the system shard: it reads the
//     records, lets placement/plan plan, and writes down the steps.
//   - Mover brings namespaces from shard to shard, on the node that leads the system shard.
//   - Reaper removes what was deleted, on that node too.
//
// They communicate only through the records of the catalog. Each step of a replica's life
// belongs to one of them (see ReplicaState in proto/flotilla/internal/v1/record.proto). It is a compare-and-set of the
// record, and does no harm if it is done twice. So any of them may stop at any moment, on any node, and
// another goes on.
//
// # A step of placement
//
// A cluster whose shards are to have three replicas has one node, and two more join. The files are in the order in
// which the step passes them; those without a directory are in this package.
//
//  1. loop.go runs on the node that leads the system shard. It looks when a record has changed, and once a
//     second. It reads all records (catalog/cluster.go), and observe.go makes a view of them: which
//     nodes live, and which replicas each shard has. load.go adds what the nodes have to do.
//  2. plan/plan.go gives the next steps for that view, each with its reason. plan/replica.go finds that the shard has one
//     of three replicas, and plan/spread.go chooses the node.
//  3. loop.go writes the step down (plan/step.go): the shard's record gets a replica in the state ADDING, in one
//     transaction with an entry in the history of placement. If somebody has changed the record meanwhile, nothing is
//     written, and the loop looks again.
//  4. Every node watches the records (catalog/follower.go) and keeps them in memory (catalog/directory.go), which wakes its agent (agent.go).
//     action.go tells each agent what the record asks of its node. Here it is the turn of the node that leads the shard.
//  5. act.go reads the record once more, adds the replica to the Raft group as a non-voting member
//     (shards/host/members.go), and then changes its state to CATCHING_UP.
//  6. That wakes the agent of the new node. It starts the replica (shards/host/shard.go), which gets the state from the leader, waits
//     until the replica is current, and notes CAUGHT_UP.
//  7. The second new replica comes in the same way. When both have caught up, the loop makes them voters, one right after
//     the other: it writes PROMOTING, and the agent of the leading node changes the group and notes VOTER.
//  8. Now that three nodes can lead, plan/leader.go shares out who does. The loop notes the node in the shard's record, and
//     the agent of the present leader hands over (act.go). Then nothing is left to plan.
//
// # The life of a replica
//
// The catalog says which replicas each shard has, on which nodes, and how far each is in its
// life; nobody acts on anything else. Three parties take the steps, each its own: the loop (P)
// decides, the agent of the node that leads the shard (L) changes the Raft group, and the agent of
// the replica's node (N) runs it.
//
//	     P           L              N            P            L         P, or N          L        N
//	add ──→ ADDING ──→ CATCHING_UP ──→ CAUGHT_UP ──→ PROMOTING ──→ VOTER ──→ REMOVING ──→ gone ──→ dropped
//	                  non-voting                                             if its log is lost
//
// The record follows the group: it is changed after the group was, and a change that was already made is
// not made again. So a crash between the two is repaired by the next leader, two loops at once do
// no harm, and a replica that no record knows is removed from its group and dropped from its node.
//
// placement/plan is a pure function of the view; its scenarios in testdata can be read alone. A
// group grows by two voters at a time, because an even number survives no more failures than one
// less. A dead voter is removed before its replacement votes, a living one after. After each step the
// living voters are a quorum (Q1); a shard that has lost its quorum is left alone. Replicas are
// spread over zones first and nodes second, leaders over nodes. A difference of one moves
// nothing, so a cluster comes to rest.
//
// Nodes measure the load of their replicas (shards/host/load.go) and how much room they have themselves.
// The loop asks all nodes at once, every ten seconds, and so does a node that answers an operator
// (placement.Loads); none of it is written down. By these figures leaders are shared out by what they
// cost, and replicas leave nodes that are short of disk or memory. A node whose disk is nearly full has others lead
// its shards by itself (ops/node/room.go); ops/datadir/disk.go says from when on.
//
// # The life of a node
//
// A node shows that it lives by a key on a lease of 10 s. When the key has been gone for 5 s, the node is recorded as dead:
// others lead its shards, and it is asked last. After --replace-after its
// replicas are replaced. A node that joins under the name of one that is dead or was wiped takes
// its place at once. If two processes have one identity, because the data directory was copied, the second
// is refused while the first answers. If the first does not answer, it stops when it
// learns of the second.
//
// A data directory that has never seen the process under which the catalog knows
// its node is an older copy. Its replicas have forgotten votes and entries, so they take no part,
// and are replaced, unless most of the shard's voters are such copies (ops/node/older_copy.go). What the
// directory says about other nodes is just as old. So replicas with voters elsewhere hear nobody
// until another node has said as which process it knows this one. A copy of a node that went on running is
// found only by a heartbeat: the leader knows of entries that the replica had acknowledged.
//
// A group that has lost its quorum for good is repaired from outside, on stopped nodes
// (ops/recovery). The surviving replica votes and commits with a stand-in for the others
// (shards/host/standin.go), which keeps its whole log, and removes them. The cluster gets a new id, which
// keeps the lost nodes out on all ports.
//
// Each node follows the catalog by one watch, which keeps its cache of routes and API keys up to date,
// and its directory of nodes and replicas. Twice a second it checks whether the watch shows
// everything (K2). While it does not, records are read, so that revoked credentials end in time (K3),
// and a watch that stays behind is ended. While the system shard cannot be reached, what is known stays
// in use (decision 0007: ops/decisions/0007-routes-and-keys-outlive-the-system-shard.md).
//
// # The move of a namespace
//
// A namespace moves to another shard while it is used (shards/machine/move.go has the steps,
// placement/mover.go takes them). Its shard notes every change. The namespace is exported part by
// part, first everything that there is, then what has changed since. Each part is a command of the other
// shard, which knows how far the two have come. Once little is missing, the first shard stops serving the namespace, the
// other one gets the rest and serves it, and one transaction of the catalog records the new route.
// Callers that the first shard refuses wait until the catalog shows that route; watches and waits go
// on there. Until that transaction the move can be given up, under a greater epoch. Its
// progress is only in the catalog and on the two shards, so another node can take over at any
// moment.
//
// Each shard has a clock of its own. A namespace keeps its own time: its row says how far that is ahead of the
// shard's clock.
//
// # The end of a namespace
//
// Its record goes at once, which frees its name. A record under its number says what has to be
// purged. The reaper, on the node that leads the system shard, has the machine drop the data slice by
// slice, under an epoch that is higher than any before, so late commands are refused.
// Numbers are never used again. A deleted tenant first waits for its grace period. Then its
// namespaces, keys and records go the same way, and a record under its number keeps what its final
// bill needs. Small tenants and namespaces go fifty at a time. Each step may be taken twice, so the
// reaper may stop at any moment.
package placement
