// Package plan computes the next placement steps from a View of the cluster and a Policy. Each step changes one
// record and has a readable reason. The package is pure, and never reads or writes records.
//
// The goal is to give each shard the configured number of voters in different regions and zones, and to balance
// replicas and leaders across nodes. Leaders stay in the preferred regions (see LeaderRank). If load is known, leaders
// are balanced by load, and replicas leave nodes that are low on disk or memory. These invariants always hold:
//
//	Q1: after each step, the live voters form a quorum. A shard without a quorum is not changed.
//	Q2: a node has at most one replica of a shard, and replica IDs are never reused.
//	Q3: a shard has at most one change in progress.
//	Q4: if no region holds a quorum of a shard's voters, no replica is added, promoted or given up as dead so that one
//	    does. This applies while the regions have enough nodes, including dead nodes that were neither removed nor drained.
//
// Because of Q4, the replicas of a region that is down are not replaced if only two regions are left. One of those would
// hold a quorum, and could acknowledge writes that no other region has.
//
// A shard has an odd number of voters, except briefly between two steps or while Q4 forbids the second step, because
// adding one voter to an odd number does not let the shard tolerate more failures. A group therefore grows by two,
// once both new replicas have caught up.
//
// When a voter is replaced, the steps are ordered so that the quorum depends on as few nodes as possible. If one of
// three voters is dead, the quorum consists of the two live voters. Removing the dead voter does not change that,
// whereas promoting a fourth voter would raise the quorum to three. A dead voter is therefore removed before its
// replacement is promoted. A live voter is removed after its replacement is promoted.
//
// Reliever decides which namespaces move off hot shards, and HotShards says what an operator can do about the rest. relief.go lists
// their invariants.
//
// A view can be stale. Each step is therefore a compare-and-set on the record that it was planned from, and agents
// check the Raft group before they act.
package plan
