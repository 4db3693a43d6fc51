// Package recovery makes a new cluster from the data directory of one node, after most of the
// others were lost for good, or after its Raft log was damaged.
//
// Every step may be taken twice, and each leaves a directory from which the next run goes on:
//
//  1. The directory notes that a recovery has begun, and the id of the new cluster. From then on no
//     node starts on it.
//  2. The replica of each shard removes all other members from its group: see shards.StandIn.
//  3. One transaction of the catalog gives the cluster its new id, marks the other nodes as removed,
//     and deletes their replicas from the records.
//  4. The revisions and fencing tokens of all namespaces jump past those of any lost write: see skip.go.
//  5. The node's identity gets the id of the new cluster, and the note of the first step is deleted.
//
// The new id keeps the old nodes out: they and the recovered one refuse each other on all ports, so
// no Raft message passes between them. If the old nodes run among themselves, they are another
// cluster.
package recovery
