// Package backup keeps backups of namespaces as files.
//
// A backup is a folder of a place:
//
//	acme.live.20261220T114231Z/history-000001.zst   what was written to keys, compressed with Zstandard, and so on
//	                           part-000001.zst      the namespace's other rows, and so on
//	                           manifest.json        what the parts must be, written last
//
// Rows are stored as AdminService.ReadBackup returns them, each after its length; this package does not interpret
// them. The manifest has the SHA-256 of each part, and its own.
//
// F1: a backup with a manifest is complete. So one that was cut short is never mistaken for a backup.
//
// F2: in a directory, nothing is trusted to be on disk because it can be read. A file or folder whose sync failed is
// removed, because a second sync would succeed without writing it. A backup is synced before another one builds on it.
//
// # The life of a backup
//
//  1. Following. The shard notes the changes of a namespace during its backup, as it does during a move
//     (shards/machine/move.go). The rows are exported part by part, then what has changed since,
//     until one view has nothing left. That last part also has the leases and the counters, so all
//     parts together are the namespace at one revision. No caller waits meanwhile. If an
//     earlier backup is named, the history in it is left out, provided that what came after it
//     was not compacted.
//  2. Reading. Each part is a separate call, to any node, so a backup survives the loss of the node where it
//     began. A replica that does not lead answers. The catalog records the backup as a move without a
//     target; the mover ends it if nobody reads on for a minute.
//  3. Keeping. The rows go to a place, and the manifest is written last.
//     The backup of a tenant, or of the cluster, is a set: what the catalog knows about
//     it, and the names of its namespaces' backups. That of a large cluster has the small namespaces itself, in packs (pack.go).
//  4. Restoring. The rows come to a shard under a new number, by the steps of a move. Until all of them are there, the catalog
//     lists that number as data to be removed, in case nobody continues. Then one
//     transaction gives it its name. Revisions and fencing tokens continue above
//     all that can have been given out since the backup (B1).
//  5. Going back. Rows of ages say when a namespace had which revision
//     (shards/machine/moment.go). Before the namespace gets its name, ordinary writes return its keys to
//     their state at that time: by its own history, or by that of a later backup which is restored beside
//     it (catalog/restore_align.go). A rewind also invalidates the tokens, receipts and versions that are stale in the namespace
//     that it replaces (shards/machine/rewind.go).
package backup
