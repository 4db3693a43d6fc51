// Package lock implements named locks and elections. It is a pure procedure of the state machine.
//
// A request for a lock creates a claim, which is attached to a lease and identified by its fencing token. A
// lock's claims form a queue in arrival order, with holders before waiters. A free lock has no rows.
//
//	L1: claims are granted in order, so tokens increase from holder to holder.
//	L2: after every change, all claims that can hold the lock are granted. If that is too much work for one commit, at least
//	    the first is granted, and a timer grants the rest.
//	L3: when a claim is granted or removed, only that claim is signaled.
//	L4: an operation's cost depends on the claims that it grants, not on the queue's length.
//
// Claims are stored as a linked list, so that an operation can find a claim's neighbors by reading single rows (L4). All of a
// namespace's tokens come from one counter, internal.v1.NamespaceState.fencing_token (L1). After a restore from a backup, raising
// that counter makes all new tokens higher than those of former holders. restore.go invalidates the claims in the backup,
// and rewind.go keeps the holders through a rewind.
package lock
