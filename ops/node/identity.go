package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/flotillakv/flotilla/ops/datadir"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// discovery opens the data directory, finds the cluster, and checks that the node may start in it.
type discovery struct {
	*localNode
	ports   *ports
	peers   *peerClient
	clocks  *clockMonitor
	storage *storage

	lobby *lobby // nil without BootstrapExpect
}

// start takes the data directory, which says who the node is, and finds
// out which cluster it belongs to if it is new.
func (d *discovery) start(ctx context.Context) (func() error, error) {
	if d.cfg.BootstrapExpect > 0 {
		d.lobby = openLobby(ctx, d.cfg.Name, d.bootID, d.ports.open)
		defer d.lobby.close()
	}
	return d.openDataDir(ctx)
}

func (d *discovery) openDataDir(ctx context.Context) (func() error, error) {
	recorded, known, err := datadir.Recorded(d.cfg.DataDir)
	if err == nil && !known {
		err = refuseEtcdData(d.cfg.DataDir)
	}
	if err != nil {
		return nil, err
	}
	cluster := recorded.ClusterID
	switch {
	case known: // it is what it is; whoever answers must agree: see checkOthers
	case d.cfg.Bootstrap:
		d.bootstraps = true // and its directory makes the cluster's id
	case d.cfg.BootstrapExpect > 0:
		cluster, err = d.gather(ctx)
	case len(d.cfg.Join) > 0:
		cluster, err = d.findCluster(ctx)
	default:
		err = fmt.Errorf("the data directory %s is new: start the cluster's first node with --bootstrap, and every other with --join and the peer address of one that runs", d.cfg.DataDir)
	}
	if err == nil && !known && !d.bootstraps {
		err = datadir.EndFounding(d.cfg.DataDir) // of a start that ended before the directory had an identity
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
		d.log.Warn("the others are found by --join alone", "err", err)
	}
	if known && err == nil && d.cfg.BootstrapExpect > 0 && neverJoined(dir, directory) {
		return d.beginAnew(ctx) // the cluster that it was about to join may have been recovered since, or lost
	}
	d.directory.Seed(directory)
	if err := d.checkOthers(ctx, known); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	if known && d.cfg.BootstrapExpect > 0 && isRetired(d.peers.met, dir.Identity()) {
		d.log.Warn("the node was removed from the cluster and other nodes have all its replicas: it empties its data directory and joins as a new node",
			"node", dir.Identity().NodeID, "data_dir", dir.Path())
		if err := d.storage.setAsideAll(ctx); err != nil {
			return nil, errors.Join(err, dir.Close())
		}
		return d.beginAnew(ctx)
	}
	d.warnIfRenamed()
	// Later than the last start, also if the clock has been set back since.
	d.peers.bootTimeMs = max(uint64(d.cfg.System.Now().UnixMilli()), d.directory.Node(dir.Identity().NodeID).GetBootTimeMs()+1)
	d.peers.introduces = true
	// A bootstrap that was cut short is gone on with. Not so if the node knows of
	// a cluster: then its replicas were moved away.
	d.bootstraps = d.bootstraps || (d.cfg.Bootstrap || dir.IsFounding()) && len(dir.Replicas()) == 0 && d.directory.ClusterID() == ""
	return dir.Close, nil
}

// beginAnew empties the data directory, and takes it as a new one.
func (d *discovery) beginAnew(ctx context.Context) (func() error, error) {
	if err := errors.Join(d.dir.Discard(), d.dir.Close()); err != nil {
		return nil, err
	}
	d.dir = nil
	return d.openDataDir(ctx)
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
func (d *discovery) findCluster(ctx context.Context) (id string, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, d.cfg.JoinTimeout, errNobodyAnswers)
	defer cancel()
	err = again(ctx, d.log, "finding the cluster", func(ctx context.Context) error {
		found, err := d.peers.meet(ctx, d.cfg.Join)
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

// clusterOf is the cluster of nodes that have answered, and takes over what they know of it.
func (d *discovery) clusterOf(found []*internalv1.HelloResponse) (string, error) {
	id := found[0].GetClusterId()
	for _, other := range found {
		if other.GetClusterId() != id {
			return "", final(fmt.Errorf("--join names nodes of two clusters, %s and %s: name nodes of one", id, other.GetClusterId()))
		}
		d.directory.Seed(other.GetDirectory())
	}
	return id, nil
}

var errNobodyAnswers = errors.New("none of the addresses of --join answers: check them, that a node runs there, and that it shows a certificate of the same authority")

// checkOthers asks other nodes whether this one may start on its directory.
func (d *discovery) checkOthers(ctx context.Context, known bool) error {
	if known {
		if err := d.checkCluster(ctx); err != nil {
			return err
		}
	}
	if err := d.refuseClone(ctx); err != nil {
		return err
	}
	return d.checkName(d.directory.Nodes())
}

// checkCluster refuses to start a node among those of another cluster. If nobody
// answers, the node starts: it may be the first to come back.
func (d *discovery) checkCluster(ctx context.Context) error {
	if len(d.cfg.Join) == 0 {
		return nil
	}
	found, _ := d.peers.meet(ctx, d.cfg.Join)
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
			d.log.Warn("a node still runs on its data of before the recovery, as another cluster: stop it, and start it with an empty data directory",
				"node", other.GetNode().GetName(), "address", other.GetNode().GetPeerAddress())
		default:
			return &datadir.ClusterError{Path: d.cfg.DataDir, Recorded: recorded, Wanted: other.GetClusterId()}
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
func (n *localNode) checkGivenUp(found []*internalv1.HelloResponse) error {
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
func (d *discovery) refuseClone(ctx context.Context) error {
	id := d.id()
	addresses := map[string]bool{}
	note := func(d *internalv1.Directory) {
		if address := d.GetNodes()[id].GetPeerAddress(); address != "" {
			addresses[address] = true
		}
	}
	note(d.directory.Records())
	asked := d.cfg.System.Now()
	found, _ := d.peers.meet(ctx, d.peers.others())
	d.peers.met = found
	for _, other := range found {
		d.clocks.observe(other, asked)
	}
	if err := d.checkGivenUp(found); err != nil {
		return err
	}
	for _, other := range found {
		if other.GetClusterId() != d.clusterID() {
			continue // it has the address of one that was
		}
		note(other.GetDirectory())
		d.directory.Seed(other.GetDirectory())
	}
	for address := range addresses {
		there, err := d.peers.hello(ctx, address)
		if err == nil && there.GetNodeId() == id && there.GetBootId() != d.bootID {
			return &CloneError{NodeID: id, Address: address}
		}
	}
	return nil
}

// refuseEtcdData refuses to make a node in the data directory of an etcd: it would serve nothing of it, and look as if all was lost.
func refuseEtcdData(dir string) error {
	if _, err := os.Stat(filepath.Join(dir, "member", "snap", "db")); err != nil {
		return nil //nolint:nilerr // it is none
	}
	return fmt.Errorf("%s has the data of an etcd: give this node an empty directory with --data-dir, and bring the keys over with 'flotilla etcd restore'", dir)
}
