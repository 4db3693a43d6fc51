package placement

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/masterkeys"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// These constants limit the node records, because every node keeps all of them in memory.
const (
	nameBytesMax    = 64
	addressBytesMax = 512
	nodesMax        = 1000
	// goneMax limits how many records of removed nodes are kept after their replicas are gone. While such a record exists, the
	// removed node's attempts to rejoin are rejected. Once the record has been deleted, the node joins as a new node and drops
	// its old data.
	goneMax = 100
)

// checkJoin validates a join request.
func checkJoin(req *Joining) error {
	n := req.Node
	for _, field := range []struct {
		name, value string
		max         int
		required    bool
	}{
		{"node_id", req.NodeID, nameBytesMax, true},
		{"name", n.GetName(), nameBytesMax, true},
		{"boot_id", n.GetBootId(), nameBytesMax, true},
		{"zone", n.GetZone(), nameBytesMax, false},
		{"region", n.GetRegion(), nameBytesMax, false},
		{"version", n.GetVersion(), nameBytesMax, false},
		{"peer_address", n.GetPeerAddress(), addressBytesMax, true},
		{"raft_address", n.GetRaftAddress(), addressBytesMax, n.GetHosts()},
		{"api_url", n.GetApiUrl(), addressBytesMax, false},
		{"etcd_url", n.GetEtcdUrl(), addressBytesMax, false},
	} {
		switch {
		case field.required && field.value == "":
			return rejectJoin("%s is missing", field.name)
		case len(field.value) > field.max:
			return rejectJoin("%s has %d bytes, more than %d", field.name, len(field.value), field.max)
		}
	}

	if strings.Contains(req.NodeID, "/") {
		return rejectJoin("node_id must not contain a slash")
	}
	return nil
}

// admit decides whether a node may join, and returns the catalog change that registers it. The change is nil if the catalog is
// already up to date.
func (m *Membership) admit(ctx context.Context, records *cluster.Records, req *Joining, peers *prober) (*cluster.Change, error) {
	clusterRecord := records.Directory.GetCluster()
	switch {
	case clusterRecord.GetClusterId() == "":
		return nil, errors.New("the cluster is being set up: try again")
	case req.ClusterID != clusterRecord.GetClusterId():
		return nil, rejectJoin("this is cluster %s; the node's data directory belongs to cluster %s: use an empty directory, or join the other cluster",
			clusterRecord.GetClusterId(), req.ClusterID)
	case req.Node.GetLevel() < clusterRecord.GetLevel():
		return nil, rejectJoin("the cluster uses feature level %d, but node version %s supports only level %d: upgrade the node",
			clusterRecord.GetLevel(), cmp.Or(req.Node.GetVersion(), "?"), req.Node.GetLevel())
	}
	if err := masterkeys.CheckRootKey(clusterRecord, req.Node); err != nil {
		return nil, rejectJoin("%s", err)
	}

	for _, c := range req.Node.GetCertificates() {
		if revoked := records.Directory.GetRevocations().GetTimesMs(); revoked[c.GetKeyFingerprint()] != 0 || revoked[c.GetFingerprint()] != 0 {
			return nil, rejectJoin("the certificate %s is revoked: give the node a certificate with a new key", c.GetKeyFingerprint())
		}
	}

	known := records.Directory.GetNodes()[req.NodeID]
	if err := m.admitKnown(ctx, known, req, peers); err != nil {
		return nil, err
	}
	replaced, err := m.replaces(ctx, records, req, peers)
	if err != nil {
		return nil, err
	}

	gone := gone(records.Directory)
	if known == nil && len(records.Directory.GetNodes())-len(gone) >= nodesMax {
		return nil, rejectJoin("the cluster has reached the limit of %d node records", nodesMax)
	}
	node := joined(known, req.Node, m.now())
	cluster.SetSupportedLevel(node, req.Node.GetLevel(), clusterRecord)
	if len(replaced) == 0 && proto.Equal(known, node) {
		return nil, nil //nolint:nilnil // a nil change means that there is nothing to write
	}

	change := records.Change()
	change.PutNode(req.NodeID, node)
	for _, id := range replaced {
		old := proto.CloneOf(records.Directory.GetNodes()[id])
		old.State = internalv1.NodeState_NODE_STATE_REMOVED
		// Mark the replaced node as dead now, because its liveness lease may last a few more seconds.
		old.DeadSinceMs = uint64(m.now().UnixMilli())
		change.PutNode(id, old)
		m.log.Info("node replaced by a new node with the same name", "node", id, "name", old.GetName(), "by", req.NodeID)
	}

	for _, id := range gone[:max(0, len(gone)-goneMax)] {
		change.ForgetNode(id)
	}
	// Rewriting the cluster record makes this join conflict with concurrent joins, so that two nodes never get the same name. It
	// also makes the join conflict with a concurrent increase of the feature level.
	change.PutCluster(clusterRecord)
	m.auditJoin(ctx, change, req, known, replaced)
	m.log.Info("node joins", "node", req.NodeID, "name", node.GetName(), "address", node.GetPeerAddress(), "new", known == nil)
	return change, nil
}

// auditJoin records a node that is new, or has another name or certificate. It ignores plain restarts, because a crash loop
// would fill the audit log.
func (m *Membership) auditJoin(ctx context.Context, change *cluster.Change, req *Joining, known *internalv1.NodeRecord, replaced []string) {
	node, verb := req.Node, "joined"
	if known != nil {
		if known.GetName() == node.GetName() && cluster.SameCertificates(known.GetCertificates(), node.GetCertificates()) {
			return
		}
		verb = "rejoined"
	}
	detail := fmt.Sprintf("node %s %s with %s", req.NodeID, verb, cluster.DescribeCertificates(node.GetCertificates()))
	if len(replaced) > 0 {
		detail += ", and replaced node " + strings.Join(replaced, ", ")
	}
	ctx = audit.WithAct(ctx, audit.Act{Actor: "node:" + node.GetName(), Address: node.GetPeerAddress(), Procedure: "join"})
	m.catalog.AuditChange(ctx, change, node.GetName(), detail)
}

// gone returns the IDs of the removed nodes that no longer have any replicas, in the order in which they joined.
func gone(d *internalv1.Directory) []string {
	needed := make(map[string]bool)
	for _, placed := range d.GetPlacements() {
		for _, r := range placed.GetReplicas() {
			needed[r.GetNodeId()] = true
		}
	}
	var list []string
	for id, node := range d.GetNodes() {
		if node.GetState() == internalv1.NodeState_NODE_STATE_REMOVED && !needed[id] {
			list = append(list, id)
		}
	}
	slices.SortFunc(list, func(a, b string) int {
		return cmp.Or(cmp.Compare(d.GetNodes()[a].GetJoinTimeMs(), d.GetNodes()[b].GetJoinTimeMs()), cmp.Compare(a, b))
	})
	return list
}

// joined returns the record that a node has after joining. It keeps the join time and drain state of an earlier record.
func joined(known, said *internalv1.NodeRecord, now time.Time) *internalv1.NodeRecord {
	node := cluster.NewNode(said, now)
	if known != nil {
		node.JoinTimeMs, node.Drain = known.GetJoinTimeMs(), known.GetDrain()
	}
	return node
}

// admitKnown rejects a node that was removed, or whose identity is in use by another running process.
func (m *Membership) admitKnown(ctx context.Context, known *internalv1.NodeRecord, req *Joining, peers *prober) error {
	switch {
	case known == nil:
		return nil
	case known.GetState() == internalv1.NodeState_NODE_STATE_REMOVED:
		return rejectJoin("node %s was removed from the cluster, by an operator or because a new node has its name: start with an empty data directory, and it joins as a new node", req.NodeID)
	case known.GetBootId() == req.Node.GetBootId():
		return nil // the same process is retrying its join
	}
	there := peers.probe(ctx, known.GetPeerAddress())
	if there.GetNodeId() == req.NodeID && there.GetBootId() != req.Node.GetBootId() {
		return rejectJoin("node %s is already running at %s: the data directory was copied; stop one of the two, and give the other an empty directory",
			req.NodeID, known.GetPeerAddress())
	}
	return nil
}

// replaces returns the IDs of the existing nodes that a joining node replaces because they have the same name. An existing node
// can be replaced only if it no longer responds, because it has died or has restarted with an empty data directory.
func (m *Membership) replaces(ctx context.Context, records *cluster.Records, req *Joining, peers *prober) (list []string, err error) {
	for _, id := range slices.Sorted(maps.Keys(records.Directory.GetNodes())) {
		other := records.Directory.GetNodes()[id]
		removed := other.GetState() == internalv1.NodeState_NODE_STATE_REMOVED
		if id == req.NodeID || other.GetName() != req.Node.GetName() || removed {
			continue
		}
		there := peers.probe(ctx, other.GetPeerAddress())
		switch {
		case there.GetNodeId() == id:
			return nil, rejectJoin("the name %q is taken by node %s, which runs at %s: choose another name", other.GetName(), id, other.GetPeerAddress())
		case there.GetBootId() == req.Node.GetBootId():
			// The joining node has the old node's address, so it is that node, restarted with an empty directory.
		case records.Live[id] != "":
			return nil, fmt.Errorf("the name %q is taken by node %s, which was alive seconds ago but does not respond at %s: try again, or choose another name",
				other.GetName(), id, other.GetPeerAddress())
		}
		list = append(list, id)
	}
	return list, nil
}

// prober finds out which node runs at a peer address. It contacts each address only once.
type prober struct {
	hello   HelloFunc
	self    Self
	answers map[string]*internalv1.HelloResponse
}

// probeTimeout is the timeout of a hello request.
const probeTimeout = 2 * time.Second

// probe returns the hello response from an address, or nil.
func (b *prober) probe(ctx context.Context, address string) *internalv1.HelloResponse {
	if answer, ok := b.answers[address]; ok || address == "" {
		return answer
	}
	ctx, cancel := context.WithTimeoutCause(ctx, probeTimeout, fmt.Errorf("no response from %s", address))
	defer cancel()
	answer, err := b.hello(ctx, address, &internalv1.HelloRequest{
		ClusterId: b.self.ClusterID, NodeId: b.self.NodeID, BootId: b.self.BootID,
	})
	if err != nil {
		answer = nil
	}
	b.answers[address] = answer
	return answer
}
