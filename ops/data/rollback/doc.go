// Package rollback detects a data directory that is an older copy, and decides which of its replicas may participate.
// check.go exchanges the state of the replicas with other nodes, and ballot.go decides for one shard.
//
// If a data directory is restored from an older copy, its replicas have forgotten their votes and acknowledgments.
// One such replica in a quorum can elect a leader that lacks acknowledged writes. These rules prevent that:
//
// M1: A replica is isolated until another node reports the boot ID that it has for this node. If the directory has
// never seen that ID, it is an older copy. In a copied directory, this also applies to replicas that were the only
// voter, if other nodes are known. Such a replica in an older copy starts only after all other nodes report that
// they never had the shard. Copies of the same age confirm each other, so if they could form a quorum while a voter
// is absent, they first wait for that voter for a grace period.
//
// M2: A replica in an older copy is replaced as soon as the other voters form a quorum, unless its log is newer than all of
// theirs. It waits as long as the voters that are not copies could form one.
//
// M3: If the voters that are not copies cannot form a quorum, waiting does not help. After a grace period for other
// nodes to start, just enough older copies participate to complete a quorum, those with the newest logs first. An election
// then needs every participant, so the leader has every entry that any of them has. Nothing on a reachable node is lost.
//
// M4: A node that was absent when a shard continued from copies, under M1 or M3, has a diverging history. It is recorded with
// a boot ID that its directory has never seen, so its replicas are replaced before they participate. M3 does not apply to it.
//
// M5: If a shard continues from copies, clients may have seen fencing tokens and revisions that it no longer knows. A node
// with a copy serves no data shard until it has decided whether that is the case. If so, it records a floor in the catalog,
// and each data shard skips to that floor through its log before it serves again. See loss.go.
//
// M6: Snapshots of a node that did not restart in between have the same boot IDs, so M1 cannot order them. Before a replica
// participates, it therefore learns the last entry that each reachable voter has applied. Until it has caught up, it neither
// campaigns nor votes for a candidate that lacks such an entry. This never delays an intact shard, where that candidate could not
// win anyway. A replica in a copy uses the last entry of each log instead, because it may have been acknowledged. See newest.go.
//
// M3 relies on what each node reports: that others know a later boot ID, or that its files were recreated. The
// latter is also true of a directory that was moved by copying, until the node has registered again. A node that starts with
// AcceptOlderCopy reports a copy too. If its replicas are still waiting after the grace period, they all participate.
package rollback
