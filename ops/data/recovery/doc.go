// Package recovery creates a new cluster from one node's data directory, after a permanent loss of quorum or
// damage to the node's Raft log.
//
// Every step is idempotent, so an interrupted recovery can be resumed:
//
//  1. A marker with the new cluster ID is written to the directory. No node can start there while it exists.
//  2. Each replica removes all other members from its Raft group. See transport.StandIn.
//  3. One catalog transaction sets the new cluster ID, marks the other nodes as removed, and deletes their
//     replica records. Namespaces whose move was partly lost are rerouted or marked as lost. See moves.go.
//  4. All revisions and fencing tokens advance past those of any lost write, and earlier tokens and receipts
//     become invalid. See skip.go.
//  5. The node's identity gets the new cluster ID, and the marker is deleted.
//
// The new ID fences off the old nodes. They and the recovered node reject each other on all ports, so they
// exchange no Raft messages. If the old nodes keep running, they form a separate cluster.
package recovery
