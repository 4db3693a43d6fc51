// Package mirror replicates a live etcd cluster to a namespace, or a namespace to etcd.
//
// A mirror first syncs the destination to one revision of the source, and then applies each later change. It
// stores no progress, so it compares both sides again after any interruption.
//
// Y1: after the first sync, and as long as no other client writes to the destination, the destination equals the source at some
// revision. That revision never decreases. The exception is a source transaction that is too large for one write, which is
// applied in several parts.
//
// Leases have the same IDs on both sides. The mirror renews them while they exist on the source, so that clients which switch to
// the destination after the mirror stops find their leases there with a full TTL.
package mirror
