// Package etcdfile reads etcd 3 databases: a snapshot from `etcdctl snapshot save`, or a copy of a member's `db` file.
//
// The file is a bbolt database. These buckets are relevant:
//
//	bucket  key                                  value
//	key     revision (8 B) '_' sub-rev. (8 B)    mvccpb.KeyValue: a put
//	        the same, followed by 't'            mvccpb.KeyValue with only the key: a delete
//	lease   id (8 B)                             leasepb.Lease: 1 id, 2 TTL in seconds
//	meta    scheduledCompactRev                  the oldest readable revision, encoded as in bucket key
//	        finishedCompactRev                   the same, once unreadable versions are removed
//	auth    authEnabled                          1 if authentication is enabled
//
// Numbers are big-endian. A snapshot ends with its SHA-256. An empty key only marks a revision as reached, and is written
// by tools that bump the revision of a restored database.
//
// A file copied from a running member can be inconsistent. See torn.go.
//
// E1: only versions that are readable at or after the compact revision become rows. The file may contain older versions,
// because etcd compacts incrementally.
package etcdfile
