// Package backup backs up, restores, forks and rewinds namespaces, and moves them between clusters.
//
// A backup is a folder in a backup location (a Place):
//
//	acme.live.20261220T114231Z/history-000001.zst   key history, in numbered Zstandard files
//	                           part-000001.zst      all other rows, likewise
//	                           manifest.json        the list of parts, written last
//
// Rows are opaque and length-prefixed, as AdminService.ReadBackup returns them. The manifest contains the
// SHA-256 of each part and of itself.
//
// F1: a backup that has a manifest is complete, so an interrupted backup is never mistaken for a usable one.
//
// F2: in a directory, readable data is not assumed to be durable. A file or folder whose sync failed is
// removed, because a second sync would succeed without writing it. A backup is synced before it is used as a
// base.
//
// # The life of a backup
//
//  1. Export. The shard tracks the namespace's changes, as during a move (shards/machine/move.go). It exports
//     the rows in parts, and then the changes, until none are left. The last part adds the leases and counters,
//     so the parts form a snapshot at one revision. Clients are not blocked. An incremental backup omits the
//     history that its base contains, unless later history has been compacted.
//  2. Read. Each part is a separate call to any node, so a backup survives the loss of a node. A follower
//     serves the reads. The catalog records the backup as a move without a target, which expires after an idle
//     minute.
//  3. Store. The rows are written to the location, followed by the manifest. A tenant or cluster backup is a
//     set, which contains catalog records and the names of namespace backups. The set of a large cluster stores
//     small namespaces inline, in packs (pack.go). A cluster set also names a backup of the audit log, usage and,
//     if a key protects them, the master keys and sessions (records.go).
//  4. Restore. The rows are written to a shard under a new namespace ID, using the steps of a move. Until they
//     are complete, the catalog lists that ID for cleanup, in case the restore is abandoned. One transaction
//     then assigns the name. Revisions and fencing tokens resume above any that may have been issued since the
//     backup (B1). What an incomplete set lacks comes from other backups (gaps.go).
//  5. Point-in-time restore. Age rows map times to revisions (shards/machine/moment.go). Before the name is
//     assigned, ordinary writes revert the keys to the requested time. They use the namespace's own history, or
//     that of a later backup restored alongside it (placement/catalog/backups/restore_align.go). A rewind also invalidates the
//     tokens, receipts and versions that are stale in the namespace that it replaces
//     (shards/machine/rewind.go).
package backup
