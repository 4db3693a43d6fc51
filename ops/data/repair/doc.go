// Package repair replaces a node's damaged or diverged data with that of other nodes, without losing committed writes.
// shards/host/INTEGRITY.md explains how damage is detected, and when a replica may be deleted.
//
// # A damaged Raft log
//
// A replica whose Raft log is damaged may have forgotten a vote or an acknowledged entry, so it must never vote again. The node
// moves the damaged log aside before the engine starts (logs.go). The replica then has no log, and placement
// replaces it as soon as the other voters are a quorum. Until then the node waits, and is not ready.
//
// The exception is damage to entries or snapshots that the stored state includes. The node repairs that by itself: see raftlog.Repair.
//
// # A damaged store
//
// A node rebuilds a damaged store while it keeps serving requests from the other nodes' replicas (rebuild.go, decision 0012):
//
//  1. It transfers its leaderships.
//  2. It waits until each of its shards has a verified quorum elsewhere (quorum.go), placement can replace its
//     replicas, and no other node is rebuilding.
//  3. It distrusts its replicas, moves the database aside and opens an empty one. Placement then replaces the replicas.
//  4. Once the shards are fully replicated, it deletes the damaged database.
//
// Nothing is changed before step 3. After a crash during that step the damage is found again, and after a later crash the node
// continues with step 4.
//
// # A diverged replica
//
// A node deletes a replica by itself in two cases: placement has removed it from its group, or the node was removed from the
// cluster and joins again. Both first set the replica aside if it has committed entries that its group lacks (diverged.go).
package repair
