package node

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/flotillakv/flotilla/ops/datadir"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// openDirectory takes the data directory, which says who the node is, and finds
// out which cluster it belongs to if it is new.
func (n *Node) openDirectory(ctx context.Context) (func() error, error) {
	if n.cfg.BootstrapExpect > 0 {
		n.lobby = n.openLobby()
		defer n.lobby.close()
	}
	return n.takeDirectory(ctx)
}

func (n *Node) takeDirectory(ctx context.Context) (func() error, error) {
	recorded, known, err := datadir.Recorded(n.cfg.DataDir)
	if err == nil && !known {
		err = refuseEtcdData(n.cfg.DataDir)
	}
	if err != nil {
		return nil, err
	}
	cluster := recorded.ClusterID
	switch {
	case known: // it is what it is; whoever answers must agree: see checkOthers
	case n.cfg.Bootstrap:
		n.bootstraps = true // and its directory makes the cluster's id
	case n.cfg.BootstrapExpect > 0:
		cluster, err = n.gather(ctx)
	case len(n.cfg.Join) > 0:
		cluster, err = n.findCluster(ctx)
	default:
		err = fmt.Errorf("the data directory %s is new: start the cluster's first node with --bootstrap, and every other with --join and the peer address of one that runs", n.cfg.DataDir)
	}
	if err == nil && !known && !n.bootstraps {
		err = datadir.EndFounding(n.cfg.DataDir) // of a start that ended before the directory had an identity
	}
	if err != nil {
		return nil, err
	}
	layout := datadir.Layout{LogStoreShards: n.cfg.Shards.LogStores, ExecShards: n.cfg.Shards.LogStores}
	dir, err := datadir.Open(n.cfg.DataDir, datadir.Options{ClusterID: cluster, Layout: layout, Now: n.started, AllowMissingState: true})
	if err != nil {
		return nil, err
	}
	n.dir = dir
	for _, file := range dir.Repaired() {
		n.cfg.Log.Warn("a damaged or missing file was restored from its copy: check the disk", "file", file)
	}
	directory, err := dir.LoadDirectory()
	if err != nil {
		n.cfg.Log.Warn("the others are found by --join alone", "err", err)
	}
	if known && err == nil && n.cfg.BootstrapExpect > 0 && neverJoined(dir, directory) {
		return n.beginAnew(ctx) // the cluster that it was about to join may have been recovered since, or lost
	}
	n.directory.Seed(directory)
	if err := n.checkOthers(ctx, known); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	if known && n.cfg.BootstrapExpect > 0 && isRetired(n.met, dir.Identity()) {
		n.cfg.Log.Warn("the node was removed from the cluster and other nodes have all its replicas: it empties its data directory and joins as a new node",
			"node", dir.Identity().NodeID, "data_dir", dir.Path())
		if err := n.setAsideAll(ctx); err != nil {
			return nil, errors.Join(err, dir.Close())
		}
		return n.beginAnew(ctx)
	}
	n.tellOfRenaming()
	// Later than the last start, also if the clock has been set back since.
	n.bootTimeMs = max(uint64(n.cfg.System.Now().UnixMilli()), n.directory.Node(dir.Identity().NodeID).GetBootTimeMs()+1)
	n.introduces = true
	// A bootstrap that was cut short is gone on with. Not so if the node knows of
	// a cluster: then its replicas were moved away.
	n.bootstraps = n.bootstraps || (n.cfg.Bootstrap || dir.IsFounding()) && len(dir.Replicas()) == 0 && n.directory.ClusterID() == ""
	return dir.Close, nil
}

// beginAnew empties the data directory, and takes it as a new one.
func (n *Node) beginAnew(ctx context.Context) (func() error, error) {
	if err := errors.Join(n.dir.Discard(), n.dir.Close()); err != nil {
		return nil, err
	}
	n.dir = nil
	return n.takeDirectory(ctx)
}

// neverJoined reports whether a directory has nothing but an identity. A node keeps the cluster's records, and gets replicas, only once
// it was admitted.
func neverJoined(dir *datadir.Dir, kept *internalv1.Directory) bool {
	return len(kept.GetNodes()) == 0 && len(dir.Replicas())+len(dir.Outdated()) == 0 && !dir.IsFounding()
}

// isAdmitted reports whether a node that answers is on record in its cluster. One that is not only has the id of the
// cluster that it tries to join, and does not show that there still is such a cluster.
func isAdmitted(other *internalv1.HelloResponse) bool {
	return other.GetDirectory().GetNodes()[other.GetNodeId()] != nil
}

// isRetired reports whether another node knows that this one was removed from their cluster, and that
// no shard counts on it any more. Neither is ever undone, so its replicas can never take part again.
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

// findCluster asks those that are to be joined which cluster they are, until one
// answers.
func (n *Node) findCluster(ctx context.Context) (id string, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, n.cfg.JoinTimeout, errNobodyAnswers)
	defer cancel()
	err = again(ctx, n.cfg.Log, "finding the cluster", func(ctx context.Context) error {
		found, err := n.meet(ctx, n.cfg.Join)
		if found = withoutGivenUp(found); len(found) > 0 {
			id, err = n.clusterOf(found)
		}
		return err
	})
	if err != nil {
		return "", fmt.Errorf("join the cluster: %w", err)
	}
	return id, nil
}

// clusterOf is the cluster of nodes that have answered, and takes over what they know of it.
func (n *Node) clusterOf(found []*internalv1.HelloResponse) (string, error) {
	id := found[0].GetClusterId()
	for _, other := range found {
		if other.GetClusterId() != id {
			return "", final(fmt.Errorf("--join names nodes of two clusters, %s and %s: name nodes of one", id, other.GetClusterId()))
		}
		n.directory.Seed(other.GetDirectory())
	}
	return id, nil
}

var errNobodyAnswers = errors.New("none of the addresses of --join answers: check them, that a node runs there, and that it shows a certificate of the same authority")

// checkOthers asks other nodes whether this one may start on its directory.
func (n *Node) checkOthers(ctx context.Context, known bool) error {
	if known {
		if err := n.checkCluster(ctx); err != nil {
			return err
		}
	}
	if err := n.refuseClone(ctx); err != nil {
		return err
	}
	return n.checkName(n.directory.Nodes())
}

// checkCluster refuses to start a node among those of another cluster. If nobody
// answers, the node starts: it may be the first to come back.
func (n *Node) checkCluster(ctx context.Context) error {
	if len(n.cfg.Join) == 0 {
		return nil
	}
	found, _ := n.meet(ctx, n.cfg.Join)
	if err := n.checkGivenUp(found); err != nil {
		return err
	}
	recorded := n.dir.Identity().ClusterID
	for _, other := range found {
		switch {
		case other.GetClusterId() == recorded:
			n.directory.Seed(other.GetDirectory())
		case !isAdmitted(other):
		case isGivenUp(n.directory.Records(), other.GetNodeId()):
			n.cfg.Log.Warn("a node still runs on its data of before the recovery, as another cluster: stop it, and start it with an empty data directory",
				"node", other.GetNode().GetName(), "address", other.GetNode().GetPeerAddress())
		default:
			return &datadir.ClusterError{Path: n.cfg.DataDir, Recorded: recorded, Wanted: other.GetClusterId()}
		}
	}
	return nil
}

// GivenUpError says that the cluster was recovered without this node, which kept its old data.
type GivenUpError struct {
	// Path is the data directory.
	Path string
	// ClusterID is the cluster as it is now.
	ClusterID string
}

func (e *GivenUpError) Error() string {
	return fmt.Sprintf("the cluster was recovered without this node, as cluster %s, and the data directory %s is of before: start the node with an empty one, and it joins as a new node", e.ClusterID, e.Path)
}

// checkGivenUp returns a *GivenUpError if one of those who answer knows that the cluster was
// recovered without this node.
func (n *Node) checkGivenUp(found []*internalv1.HelloResponse) error {
	id := n.dir.Identity()
	for _, other := range found {
		if other.GetClusterId() != id.ClusterID && isGivenUp(other.GetDirectory(), id.NodeID) {
			return &GivenUpError{Path: n.dir.Path(), ClusterID: other.GetClusterId()}
		}
	}
	return nil
}

// isGivenUp reports whether a cluster, which a node is not of, had it before it was recovered: nowhere
// else is a node of another cluster on record.
func isGivenUp(records *internalv1.Directory, node string) bool {
	return records.GetNodes()[node].GetState() == internalv1.NodeState_NODE_STATE_REMOVED
}

// withoutGivenUp leaves out the nodes without which the cluster of another one was recovered.
func withoutGivenUp(found []*internalv1.HelloResponse) []*internalv1.HelloResponse {
	return slices.DeleteFunc(slices.Clone(found), func(old *internalv1.HelloResponse) bool {
		return slices.ContainsFunc(found, func(other *internalv1.HelloResponse) bool {
			return other.GetClusterId() != old.GetClusterId() && isGivenUp(other.GetDirectory(), old.GetNodeId())
		})
	})
}

// CloneError says that a process with the same identity runs.
type CloneError struct {
	NodeID string
	// Address is where it answers.
	Address string
}

func (e *CloneError) Error() string {
	return fmt.Sprintf("node %s runs already, and answers at %s: this data directory is a copy of the other's; run one of the two, and give the other an empty directory", e.NodeID, e.Address)
}

// refuseClone looks whether this node runs elsewhere: where it was when it was
// seen last, by itself and by whoever can be asked.
func (n *Node) refuseClone(ctx context.Context) error {
	id := n.dir.Identity().NodeID
	addresses := map[string]bool{}
	note := func(d *internalv1.Directory) {
		if address := d.GetNodes()[id].GetPeerAddress(); address != "" {
			addresses[address] = true
		}
	}
	note(n.directory.Records())
	asked := n.cfg.System.Now()
	found, _ := n.meet(ctx, n.others())
	n.met = found
	for _, other := range found {
		n.noteClock(other, asked)
	}
	if err := n.checkGivenUp(found); err != nil {
		return err
	}
	for _, other := range found {
		if other.GetClusterId() != n.dir.Identity().ClusterID {
			continue // it has the address of one that was
		}
		note(other.GetDirectory())
		n.directory.Seed(other.GetDirectory())
	}
	for address := range addresses {
		there, err := n.hello(ctx, address)
		if err == nil && there.GetNodeId() == id && there.GetBootId() != n.bootID {
			return &CloneError{NodeID: id, Address: address}
		}
	}
	return nil
}

// others are the peer addresses of all other nodes that are known of.
func (n *Node) others() []string {
	addresses := append([]string(nil), n.cfg.Join...)
	for id, record := range n.directory.Nodes() {
		if id != n.dir.Identity().NodeID && n.peerAddress(id) != "" &&
			record.GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
			addresses = append(addresses, n.peerAddress(id))
		}
	}
	return addresses
}
