package node

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/internal/network/revocation"
	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/ops/node/totals"
	"github.com/flotillakv/flotilla/placement"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy/secrets"
)

// localNode is what all components share: the configuration, the node's identity, and its view of the cluster.
type localNode struct {
	// totals is nil until the node enforces the totals of tenants.
	totals atomic.Pointer[totals.Keeper]

	cfg         Config
	log         *slog.Logger
	metrics     *prometheus.Registry
	life        lifecycle
	bootID      string // identifies this process
	started     time.Time
	clusterTime *clustertime.Clock
	rootKeys    *secrets.RootKeys // nil without RootKeyFile

	dir       *datadir.Dir // nil until discovery has opened it
	directory *cluster.Directory
	// guard enforces the directory's certificate revocations.
	guard *revocation.Guard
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

// saveDirectory writes the node directory to disk whenever it changes.
func (n *localNode) saveDirectory(ctx context.Context) error {
	n.directory.OnChange(ctx, func(records *internalv1.Directory) {
		if records.GetRevision() == 0 {
			return
		}
		if err := n.dir.SaveDirectory(records); err != nil {
			n.log.Warn("cannot save the addresses of other nodes", "err", err)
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

// isMember reports whether the cached catalog lists this node as a member.
func (n *localNode) isMember() bool {
	record := n.directory.Node(n.id())
	return record != nil && record.GetState() != internalv1.NodeState_NODE_STATE_REMOVED
}

// replaceable reports whether a shard is known to have other voters, from which the replica could be rebuilt.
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

// isRegistered reports whether the catalog has recorded this process.
func (n *localNode) isRegistered() bool {
	select {
	case <-n.registered:
		return true
	default:
		return false
	}
}

// checkName rejects one node's data directory under another node's name. Joining would remove that other node.
func (n *localNode) checkName(nodes map[string]*internalv1.NodeRecord) error {
	had := nodes[n.id()].GetName()
	if had == "" || had == n.cfg.Name || n.cfg.standalone() {
		return nil
	}
	for _, other := range nodes {
		if other.GetName() == n.cfg.Name && other.GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
			return fmt.Errorf("the data directory %s belongs to node %s, and %s is another node in its cluster: give this node its own directory or an empty one, or start it with --node-name %[2]s",
				n.dir.Path(), had, n.cfg.Name)
		}
	}
	return nil
}

// warnIfRenamed logs a change of the node's name. That is allowed, because the name defaults to the host name.
func (n *localNode) warnIfRenamed() {
	if had := n.directory.Node(n.id()).GetName(); had != "" && had != n.cfg.Name && !n.cfg.standalone() {
		n.log.Warn("the data directory belongs to a node with another name; renaming the node", "was", had, "is", n.cfg.Name,
			"advice", "if this is the wrong directory, stop the node and check --data-dir")
	}
}
