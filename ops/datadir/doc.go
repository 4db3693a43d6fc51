// Package datadir owns the data directory of a node: that one process uses it
// at a time, who the node is, in which format its data is, and which replicas
// were ever started in it. What is inside state and raft belongs to shards.
//
//	DIR/LOCK            held by the running process, which writes its pid in it
//	DIR/identity.json   who the node is; only a recovery changes it
//	DIR/replicas.json   which replicas were started here; only grows
//	DIR/starts.json     which processes ran here, to know an older copy by
//	DIR/births.json     when identity.json was created, in case it is deleted
//	DIR/recovery.json   while it is made the first directory of a new cluster
//	DIR/state/          the state of all shards
//	DIR/raft/           their Raft logs
//
// The JSON files are replaced as a whole: after a crash the old or the new one
// is there. They have checksums, and those that a node needs have a second copy
// (NAME.copy), from which Open and Scrub repair them: see repair.go.
//
// Nothing is trusted to be on disk because it can be read. After a failed fsync,
// Linux keeps showing the change, and a second fsync succeeds without writing it.
// So a creation or removal that could not be synced is undone, and a process skips
// a write only if it has written the same content successfully itself. Open syncs
// the directory, in case the previous process was killed before it could.
package datadir
