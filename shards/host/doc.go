// Package host runs the replicas of this node: it proposes commands to their Raft groups (proposer.go), answers reads from their
// state (reader.go, query.go), and knows who leads. It, shards/replica, shards/raftlog and shards/transport alone know which
// consensus library does the work.
//
// Repairs after disasters are here too, as they reach into logs and running replicas: compare.go finds replicas whose histories
// differ, lost.go retires those that have lost entries, and by outlive.go and standin.go one goes on without its group.
package host
