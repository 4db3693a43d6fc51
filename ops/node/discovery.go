package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/flotillakv/flotilla/ops/data/datadir"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// discovery opens the data directory, finds the cluster, and checks that the node may start in it.
type discovery struct {
	*localNode
	ports   *ports
	peers   *peerClient
	clocks  *clockMonitor
	storage *storage
	// shardPeers returns the addresses of the nodes that have replicas of this node's shards.
	shardPeers func() []string

	startup *startupServer
}

// start opens and locks the data directory. If the directory is new, it first finds the cluster to join.
func (d *discovery) start(ctx context.Context) (func() error, error) {
	// The addresses that the node checks include its own. Without a server, each such call would time out, while clients wait on the open ports.
	d.startup = newStartupServer(ctx, d.cfg.Name, d.bootID, d.ports.open, d.peers.auth.policy)
	defer d.startup.close()
	return d.openDataDir(ctx)
}

func (d *discovery) openDataDir(ctx context.Context) (func() error, error) {
	recorded, known, err := datadir.Recorded(d.cfg.DataDir)
	if err == nil && !known {
		err = checkEtcdData(d.cfg.DataDir)
	}
	if err != nil {
		return nil, err
	}
	cluster := recorded.ClusterID
	switch {
	case known: // checkOthers verifies the recorded cluster
	case d.cfg.Bootstrap:
		cluster, err = d.findFormerCluster(ctx)
		d.bootstraps = cluster == "" // datadir.Open then generates the cluster ID
	case d.cfg.BootstrapExpect > 0:
		cluster, err = d.gather(ctx)
	case len(d.cfg.Join) > 0:
		cluster, err = d.findCluster(ctx)
	default:
		err = fmt.Errorf("the data directory %s is new: start the cluster's first node with --bootstrap, and the others with --join and the peer address of a running node", d.cfg.DataDir)
	}
	if err == nil && !known {
		err = cmp.Or(d.checkRootKey(), d.peers.auth.check(true))
	}
	if err == nil {
		err = d.checkHoldBeforeOpening(ctx, cluster)
	}
	if err == nil && !known && !d.bootstraps {
		err = datadir.EndFounding(d.cfg.DataDir) // an earlier start may have stopped before it wrote an identity
	}
	if err != nil {
		return nil, err
	}
	layout := datadir.Layout{LogStoreShards: d.cfg.Shards.LogStores, ExecShards: d.cfg.Shards.LogStores}
	dir, err := datadir.Open(d.cfg.DataDir, datadir.Options{ClusterID: cluster, Layout: layout, Now: d.started, AllowMissingState: true})
	if err != nil {
		return nil, err
	}
	d.dir = dir
	for _, file := range dir.Repaired() {
		d.log.Warn("a damaged or missing file was restored from its copy: check the disk", "file", file)
	}
	directory, err := dir.LoadDirectory()
	if err != nil {
		d.log.Warn("cannot load the saved node addresses; using only --join", "err", err)
	}
	if known && err == nil && d.cfg.BootstrapExpect > 0 && neverJoined(dir, directory) {
		return d.reset(ctx) // the cluster that it was about to join may have been recovered since, or lost
	}
	d.directory.Seed(directory)
	if known && d.cfg.Bootstrap && len(dir.Replicas()) == 0 && d.directory.ClusterID() == "" { // it may have stopped while rejoining
		if _, err := d.findRemembered(ctx, dir.Identity().ClusterID); err != nil {
			return nil, errors.Join(err, dir.Close())
		}
	}
	if err := d.checkOthers(ctx, known); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	if known && d.cfg.BootstrapExpect > 0 && isRetired(d.peers.startupResponses, dir.Identity()) {
		d.log.Warn("the node was removed from the cluster and other nodes have all its replicas: it empties its data directory and joins as a new node",
			"node", dir.Identity().NodeID, "data_dir", dir.Path())
		if err := d.storage.setAsideAll(ctx); err != nil {
			return nil, errors.Join(err, dir.Close())
		}
		return d.reset(ctx)
	}
	d.warnIfRenamed()
	// The boot time must increase even if the clock was set back.
	d.peers.bootTimeMs = max(uint64(d.cfg.System.Now().UnixMilli()), d.directory.Node(dir.Identity().NodeID).GetBootTimeMs()+1)
	d.peers.announces = true
	// Resume an interrupted bootstrap. If the node knows a cluster, it has no replicas because they were moved away.
	d.bootstraps = d.bootstraps || (d.cfg.Bootstrap || dir.IsFounding()) && len(dir.Replicas()) == 0 && d.directory.ClusterID() == ""
	return dir.Close, nil
}

// reset empties the data directory and opens it again.
func (d *discovery) reset(ctx context.Context) (func() error, error) {
	if err := errors.Join(d.dir.Discard(), d.dir.Close()); err != nil {
		return nil, err
	}
	d.dir = nil
	return d.openDataDir(ctx)
}

// neverJoined reports whether a directory has only an identity. A node gets records and replicas only after joining.
func neverJoined(dir *datadir.Dir, kept *internalv1.Directory) bool {
	return len(kept.GetNodes()) == 0 && len(dir.Replicas())+len(dir.Outdated()) == 0 && !dir.IsFounding()
}

// isAdmitted reports whether a responding node is registered in its cluster. An unregistered node only knows the ID
// of the cluster that it is trying to join, which does not prove that the cluster still exists.
func isAdmitted(other *internalv1.HelloResponse) bool {
	return other.GetDirectory().GetNodes()[other.GetNodeId()] != nil
}

// isRetired reports whether another node knows that this node was removed, and that no shard lists it anymore. Both
// facts are permanent, so its replicas can never participate again.
func isRetired(met []*internalv1.HelloResponse, id datadir.Identity) bool {
	return slices.ContainsFunc(met, func(other *internalv1.HelloResponse) bool {
		records := other.GetDirectory()
		if other.GetClusterId() != id.ClusterID || records.GetNodes()[id.NodeID].GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
			return false
		}
		for _, placed := range records.GetPlacements() {
			if slices.ContainsFunc(placed.GetReplicas(), func(r *internalv1.ReplicaRecord) bool { return r.GetNodeId() == id.NodeID }) {
				return false
			}
		}
		return true
	})
}

// findCluster polls the Join addresses until one responds, and returns its cluster ID.
func (d *discovery) findCluster(ctx context.Context) (id string, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, d.cfg.JoinTimeout, fmt.Errorf("%w; if one is, %s", errNoResponse, d.peers.auth.advice()))
	defer cancel()
	err = retry(ctx, d.log, "finding the cluster", func(ctx context.Context) error {
		found, err := d.peers.helloAll(ctx, d.cfg.Join)
		if found = withoutGivenUp(found); len(found) > 0 {
			id, err = d.clusterOf(found)
		}
		return err
	})
	if err != nil {
		return "", fmt.Errorf("join the cluster: %w", err)
	}
	return id, nil
}

// clusterOf returns the cluster ID of the responding nodes, and merges their directories into the local one.
func (d *discovery) clusterOf(found []*internalv1.HelloResponse) (string, error) {
	id := found[0].GetClusterId()
	for _, other := range found {
		if other.GetClusterId() != id {
			return "", permanent(fmt.Errorf("--join lists nodes of two clusters, %s and %s: list nodes of only one", id, other.GetClusterId()))
		}
		d.directory.Seed(other.GetDirectory())
	}
	return id, nil
}

var errNoResponse = errors.New("no address in --join responds: check that a node is running there")

// checkOthers checks with other nodes that this node may start with its data directory.
func (d *discovery) checkOthers(ctx context.Context, known bool) error {
	if known {
		if err := d.checkCluster(ctx); err != nil {
			return err
		}
	}
	if err := d.checkClone(ctx); err != nil {
		return err
	}
	return cmp.Or(d.checkName(d.directory.Nodes()), d.checkRootKey(), d.peers.auth.check(false))
}

// checkCluster fails if Join leads to another cluster. It succeeds if no node responds, because this node may be
// the first to restart.
func (d *discovery) checkCluster(ctx context.Context) error {
	if len(d.cfg.Join) == 0 {
		return nil
	}
	found, _ := d.peers.helloAll(ctx, d.cfg.Join)
	if err := d.checkGivenUp(found); err != nil {
		return err
	}
	recorded := d.clusterID()
	for _, other := range found {
		switch {
		case other.GetClusterId() == recorded:
			d.directory.Seed(other.GetDirectory())
		case !isAdmitted(other):
		case isGivenUp(d.directory.Records(), other.GetNodeId()):
			d.log.Warn("a node is still running as a separate cluster, with its data from before the recovery: stop it, and start it with an empty data directory",
				"node", other.GetNode().GetName(), "address", other.GetNode().GetPeerAddress())
		default:
			return &datadir.ClusterError{Path: d.cfg.DataDir, Recorded: recorded, Wanted: other.GetClusterId()}
		}
	}
	return nil
}

// GivenUpError means that the cluster was recovered without this node, which still has its old data.
type GivenUpError struct {
	// Path is the data directory.
	Path string
	// ClusterID is the ID of the recovered cluster.
	ClusterID string
}

func (e *GivenUpError) Error() string {
	return fmt.Sprintf("the cluster was recovered without this node, as cluster %s, and the data directory %s predates the recovery: start the node with an empty one to join as a new node", e.ClusterID, e.Path)
}

// checkGivenUp returns a *GivenUpError if a response shows that the cluster was recovered without this node.
func (n *localNode) checkGivenUp(found []*internalv1.HelloResponse) error {
	id := n.dir.Identity()
	for _, other := range found {
		if other.GetClusterId() != id.ClusterID && isGivenUp(other.GetDirectory(), id.NodeID) {
			return &GivenUpError{Path: n.dir.Path(), ClusterID: other.GetClusterId()}
		}
	}
	return nil
}

// isGivenUp reports whether another cluster lists a node as removed. That happens only if it was recovered from the
// node's cluster.
func isGivenUp(records *internalv1.Directory, node string) bool {
	return records.GetNodes()[node].GetState() == internalv1.NodeState_NODE_STATE_REMOVED
}

// withoutGivenUp omits the nodes that were left out when another responding node's cluster was recovered.
func withoutGivenUp(found []*internalv1.HelloResponse) []*internalv1.HelloResponse {
	return slices.DeleteFunc(slices.Clone(found), func(old *internalv1.HelloResponse) bool {
		return slices.ContainsFunc(found, func(other *internalv1.HelloResponse) bool {
			return other.GetClusterId() != old.GetClusterId() && isGivenUp(other.GetDirectory(), old.GetNodeId())
		})
	})
}

// CloneError means that another process is running with the same node ID.
type CloneError struct {
	NodeID string
	// Address is the peer address of that process.
	Address string
}

func (e *CloneError) Error() string {
	return fmt.Sprintf("node %s is already running at %s: this data directory is a copy of that node's; run only one of them, and give the other an empty directory", e.NodeID, e.Address)
}

// checkClone looks for another process with this node's ID, at the last addresses that any reachable node has for it.
func (d *discovery) checkClone(ctx context.Context) error {
	id := d.id()
	addresses := map[string]bool{}
	note := func(d *internalv1.Directory) {
		if address := d.GetNodes()[id].GetPeerAddress(); address != "" {
			addresses[address] = true
		}
	}
	note(d.directory.Records())
	asked := d.cfg.System.Now()
	known := d.peers.knownAddresses()
	found, _ := d.peers.helloAll(ctx, known)
	d.clocks.voteOn(found, asked)
	if len(known) > helloFanOutMax && d.cfg.hosts() { // the sample may lack the node that has a shard's newest log
		found = append(found, d.peers.helloEach(ctx, d.shardPeers())...)
	}
	d.peers.startupResponses = found
	if err := d.checkGivenUp(found); err != nil {
		return err
	}
	for _, other := range found {
		if other.GetClusterId() != d.clusterID() {
			continue // another cluster reuses the address
		}
		note(other.GetDirectory())
		d.directory.Seed(other.GetDirectory())
	}
	for address := range addresses {
		remote, err := d.peers.hello(ctx, address)
		if err == nil && remote.GetNodeId() == id && remote.GetBootId() != d.bootID {
			return &CloneError{NodeID: id, Address: address}
		}
	}
	return nil
}

// checkEtcdData rejects an etcd data directory. The node would ignore its data, which would look like data loss.
func checkEtcdData(dir string) error {
	if _, err := os.Stat(filepath.Join(dir, "member", "snap", "db")); err != nil {
		return nil //nolint:nilerr // it is not an etcd directory
	}
	return fmt.Errorf("%s contains etcd data: set --data-dir to an empty directory, and import the keys with 'flotilla etcd restore'", dir)
}
