// Package datadir manages a node's data directory: its lock, its identity and format version, and the record of the
// replicas that were started in it. The shards packages own the contents of state and raft.
//
//	DIR/LOCK            locked by the running process, and contains its PID
//	DIR/identity.json   the node ID and cluster ID; only a recovery changes it
//	DIR/replicas.json   the replicas that were started here
//	DIR/starts.json     the boot IDs of past processes, to detect an older copy
//	DIR/missing.json    the committed entries that replicas from an older copy were found to lack
//	DIR/births.json     the creation time of identity.json, in case it is deleted
//	DIR/recovery.json   exists during a recovery into a new cluster
//	DIR/state/          the state of all shards
//	DIR/raft/           their Raft logs
//
// The JSON files are replaced atomically and have checksums. Essential files have a second copy (NAME.copy), from
// which Open and Scrub repair them: see repair.go.
//
// Readable data is not assumed to be durable: see package fsync. A process skips a write only if it has successfully
// written the same content itself. Open syncs the directory, in case the previous process was killed before it could.
package datadir
