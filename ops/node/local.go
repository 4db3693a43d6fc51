package node

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/catalog"
	"github.com/flotillakv/flotilla/ops/datadir"
	"github.com/flotillakv/flotilla/placement"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

// localNode is what all components share: the configuration, the node's identity, and its view of the cluster.
type localNode struct {
	cfg     Config
	log     *slog.Logger
	metrics *prometheus.Registry
	life    lifecycle
	bootID  string // identifies this process
	started time.Time

	dir       *datadir.Dir // nil until discovery has opened it
	directory *catalog.Directory
	// bootstraps is set if this node creates a new cluster.
	bootstraps bool
	// registered is closed once the catalog has recorded this process.
	registered chan struct{}
}

func (n *localNode) id() string { return n.dir.Identity().NodeID }

func (n *localNode) clusterID() string { return n.dir.Identity().ClusterID }

func (n *localNode) self() placement.Self {
	return placement.Self{ClusterID: n.clusterID(), NodeID: n.id(), BootID: n.bootID}
}

// saveDirectory keeps what is known of the others on disk, as it changes.
func (n *localNode) saveDirectory(ctx context.Context) error {
	n.directory.OnChange(ctx, func(records *internalv1.Directory) {
		if records.GetRevision() == 0 {
			return
		}
		if err := n.dir.SaveDirectory(records); err != nil {
			n.log.Warn("what is known of other nodes is not kept", "err", err)
		}
	})
	return nil
}

// isOnlyNode reports whether there is no other node to wait for.
func (n *localNode) isOnlyNode() bool {
	known := n.directory.Nodes()
	for id, node := range known {
		if id != n.id() && node.GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
			return n.cfg.standalone()
		}
	}
	return len(known) > 0 || n.cfg.standalone() || len(n.cfg.Join) == 0
}

// isMember reports whether the catalog counts this node as one, as far as is known: else
// there is nobody to tell that it stops.
func (n *localNode) isMember() bool {
	record := n.directory.Node(n.id())
	return record != nil && record.GetState() != internalv1.NodeState_NODE_STATE_REMOVED
}

// successors are the other nodes that are alive, as far as is known.
func (n *localNode) successors() []string {
	var list []string
	for id, record := range n.directory.Nodes() {
		if id != n.id() && record.GetDeadSinceMs() == 0 && record.GetState() == internalv1.NodeState_NODE_STATE_ACTIVE {
			list = append(list, id)
		}
	}
	return list
}

// replaceable reports whether a shard has voters on other nodes, as far as is
// known, from which a new replica here would be filled.
func (n *localNode) replaceable(shard shards.ShardID, replica uint64) bool {
	for _, other := range n.directory.Placement(shard).GetReplicas() {
		if other.GetReplicaId() != replica && other.GetState() == internalv1.ReplicaState_REPLICA_STATE_VOTER {
			return true
		}
	}
	return false
}

func (n *localNode) freeBytes() (uint64, error) {
	usage, err := n.cfg.System.FS.GetDiskUsage(n.dir.Path())
	if err != nil {
		return 0, fmt.Errorf("read the free space of %s: %w", n.dir.Path(), err)
	}
	return usage.AvailBytes, nil
}

// isRegistered reports whether the catalog knows this process.
func (n *localNode) isRegistered() bool {
	select {
	case <-n.registered:
		return true
	default:
		return false
	}
}

// checkName refuses the data directory of one node under the name of another, which would be removed from the cluster for it.
func (n *localNode) checkName(nodes map[string]*internalv1.NodeRecord) error {
	had := nodes[n.id()].GetName()
	if had == "" || had == n.cfg.Name || n.cfg.standalone() {
		return nil
	}
	for _, other := range nodes {
		if other.GetName() == n.cfg.Name && other.GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
			return fmt.Errorf("the data directory %s is that of node %s, and %s is another node of its cluster: give this node its own directory or an empty one, or start it with --node-name %[2]s",
				n.dir.Path(), had, n.cfg.Name)
		}
	}
	return nil
}

// warnIfRenamed warns if the node had another name. That is allowed, as the default is the name of the host.
func (n *localNode) warnIfRenamed() {
	if had := n.directory.Node(n.id()).GetName(); had != "" && had != n.cfg.Name && !n.cfg.standalone() {
		n.log.Warn("the data directory is that of a node with another name, which is renamed", "was", had, "is", n.cfg.Name,
			"advice", "if it is the wrong directory, stop this node and look at --data-dir")
	}
}
