package recovery

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// Report describes the contents of a data directory, and what a recovery would do with them.
type Report struct {
	// DataDir is the path of the data directory.
	DataDir string `json:"data_dir"`
	// Node is the name of the node that owns the directory.
	Node string `json:"node"`
	// NodeID and ClusterID identify the node and its cluster. ClusterID is the ID from before the recovery.
	NodeID    string `json:"node_id"`
	ClusterID string `json:"cluster_id"`
	// Begun reports whether this recovery resumes an interrupted one.
	Begun bool `json:"begun,omitempty"`
	// Shards lists all shards that the node knows of, starting with the system shard.
	Shards []Shard `json:"shards"`
	// Others are the other nodes of the cluster.
	Others []Other `json:"other_nodes"`
	// MissedMoves lists the namespaces that are lost, or that continue on another shard, because the surviving replicas have missed
	// part of a move. MovesUnchecked is set instead if the namespaces of a shard are unknown.
	MissedMoves    []namespaces.MissedMove `json:"missed_moves,omitempty"`
	MovesUnchecked bool                    `json:"moves_unchecked,omitempty"`
	// Obstacles lists the reasons why the recovery cannot proceed, each with advice on what to do.
	Obstacles []string `json:"obstacles,omitempty"`
	// Recovered is the ID of the new cluster, and is set once the recovery has completed. Directory is the new cluster's
	// metadata, which is needed to recover the other surviving nodes.
	Recovered string          `json:"recovered_cluster_id,omitempty"`
	Directory json.RawMessage `json:"directory,omitempty"`
	// RevisionFloor is the lowest revision and fencing token from which a recovered namespace continues.
	RevisionFloor uint64 `json:"revision_floor,omitempty"`
}

// Shard describes the state of one shard in the data directory.
type Shard struct {
	Shard uint64 `json:"shard"`
	Copy
	// OtherVoters are the names of the other nodes that had voting replicas.
	OtherVoters []string `json:"other_voters"`
	// Kept and KeptReplica are the IDs of the node and the replica from which the shard continues.
	Kept        string `json:"kept_node_id,omitempty"`
	KeptReplica uint64 `json:"kept_replica,omitempty"`
	// HaltedAt is the committed entry that this binary cannot apply, if any.
	HaltedAt *shards.ApplyError `json:"halted_at,omitempty"`
	// Empty reports whether the shard restarts without data, because no replica survived.
	Empty bool `json:"empty,omitempty"`
	// Namespaces lists the shard's namespaces, if the shard is still to be recovered on another node. That node needs the list to
	// advance their revisions, and cannot read it from the catalog.
	Namespaces []tenancy.NamespaceID `json:"namespaces,omitempty"`
	// Surplus maps the namespaces that the recovery deletes from this shard, because they belong elsewhere, to an epoch for that.
	Surplus map[tenancy.NamespaceID]uint64 `json:"surplus,omitempty"`
	// NamespaceCopies describes the namespaces in the node's replica, for the node that is recovered first. It is nil if they are unknown.
	NamespaceCopies map[tenancy.NamespaceID]machine.NamespaceCopy `json:"namespace_copies,omitzero"`
}

// Copy describes the progress of a replica's log.
type Copy struct {
	// Replica is the replica's ID, or 0 if the node has no usable replica.
	Replica uint64 `json:"replica"`
	// LastTerm and LastIndex identify the last log entry. CommittedIndex is the last entry that the replica knows to be
	// committed. A recovery keeps the uncommitted entries too, unless the replica is damaged or non-voting.
	LastTerm       uint64 `json:"last_term"`
	LastIndex      uint64 `json:"last_index"`
	CommittedIndex uint64 `json:"committed_index"`
	// LastWrite is the time of the last write that the replica knows to be committed.
	LastWrite *time.Time `json:"last_write,omitempty"`
	// Damaged reports whether the Raft log is damaged or missing. Such a replica may have lost acknowledged writes, so it does
	// not count toward a quorum.
	Damaged bool `json:"damaged,omitempty"`
	// NonVoting reports whether this is a non-voting replica. It does not count toward a quorum, but may have entries that a
	// damaged voter has lost.
	NonVoting bool `json:"non_voting,omitempty"`
	// RowsDiffer reports whether a scrub found that the replica's rows differ from those of other replicas,
	// which suggests corruption.
	RowsDiffer bool `json:"rows_differ,omitempty"`
}

// isPartial reports whether a recovery can keep only the replica's committed entries. In that case, LastTerm is only a lower
// bound.
func (c *Copy) isPartial() bool { return c.Damaged || c.NonVoting }

// hasMore reports whether this replica's log is more up to date than the other's. It follows Raft's rule for elections, under
// which the most up-to-date replica of a quorum has every acknowledged write.
func (c *Copy) hasMore(than *Copy) bool {
	switch {
	case c.Replica == 0 || than.Replica == 0:
		return than.Replica == 0 && c.Replica != 0
	case c.isPartial() && c.CommittedIndex > than.LastIndex:
		return true
	case than.isPartial() && than.CommittedIndex > c.LastIndex:
		return false
	case c.LastTerm != than.LastTerm:
		return c.LastTerm > than.LastTerm
	case c.LastIndex != than.LastIndex:
		return c.LastIndex > than.LastIndex
	default:
		return than.RowsDiffer && !c.RowsDiffer
	}
}

// Other is another node of the cluster.
type Other struct {
	Name   string `json:"name"`
	NodeID string `json:"node_id"`
	// Address is the node's peer address. Answers reports whether that address accepts connections.
	Address string `json:"address"`
	Answers bool   `json:"answers"`
	// Left reports whether the node has survived and is part of the recovery. A node counts as a survivor only if its report was
	// passed to the first recovery, in Config.With. The recovery removes every other node from the cluster.
	Left bool `json:"left,omitempty"`
}

// ObstacleError lists the reasons why a data directory cannot be recovered. Nothing was changed.
type ObstacleError struct{ Obstacles []string }

func (e *ObstacleError) Error() string {
	return "nothing was changed: " + strings.Join(e.Obstacles, "\n")
}

func (r *Report) shard(id uint64) *Shard {
	for i := range r.Shards {
		if r.Shards[i].Shard == id {
			return &r.Shards[i]
		}
	}
	return nil
}
