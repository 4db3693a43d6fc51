// Package workgroup assigns a group's partitions to its workers. It is a pure procedure of the state machine.
//
//	W1: a partition has at most one owner. It is reassigned only after the owner releases it, loses its lease, or
//	    is evicted for lack of progress.
//	W2: once membership is stable and all revoked partitions are released, the shares of any two workers differ by
//	    at most one partition.
//	W3: rebalancing revokes as few partitions as possible.
//	W4: every change to a worker's partitions gives its assignment a new version, and signals only that worker.
//
// A worker that has left the group or lost its lease, but may still return, is called absent. It keeps its partitions for the
// group's grace period. During that time, the partitions cannot be reassigned and do not count toward other workers' shares. The
// same applies to a worker that has a successor, which is a new process that has joined under the worker's name and is waiting
// for the worker to stop.
package workgroup
