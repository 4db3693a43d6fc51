package cluster

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/watch"
)

// A Directory locates nodes and shards, even while the catalog is unreachable. It is seeded from another node or a
// file, and a Catalog keeps it up to date. It holds all nodes and placements in memory. Results are shared and
// must not be modified. A Directory is safe for concurrent use.
//
// D1: it never returns to an earlier revision, unless the system namespace was rolled back, for example by
// restoring copies of data directories.
type Directory struct {
	state atomic.Pointer[directoryState]
	// region is the region of the node that uses the directory, or "".
	region string

	// mu protects the following fields and serializes updates of state.
	mu sync.Mutex
	// revision is the last revision applied. It is at least the state's revision.
	revision uint64
	changed  chan struct{} // closed by the next change
}

// directoryState is immutable.
type directoryState struct {
	records *internalv1.Directory
	hosts   map[shards.ShardID][]string
}

// NewDirectory returns an empty directory for a node in the given region, which affects the order of Hosts. The region can be empty.
func NewDirectory(region string) *Directory {
	d := &Directory{region: region, changed: make(chan struct{})}
	d.state.Store(&directoryState{records: &internalv1.Directory{}})
	return d
}

// Seed adopts records if they are newer than the directory's. The caller must not modify them afterwards.
func (d *Directory) Seed(records *internalv1.Directory) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if records.GetRevision() > d.revision {
		d.revision = records.GetRevision()
		d.publish(records)
	}
}

// Known returns the last revision applied.
func (d *Directory) Known() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.revision
}

// SettleMove adopts records read from the catalog. known is the directory's revision before the read. If it is
// greater, the catalog was rolled back. settle must not run concurrently with apply.
func (d *Directory) SettleMove(records *internalv1.Directory, known uint64) {
	if records.GetRevision() >= known {
		d.Seed(records)
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.revision = records.GetRevision()
	d.publish(records)
}

// Apply applies watch events, which bring the directory up to revision.
func (d *Directory) Apply(events []*watch.Event, revision uint64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if revision <= d.revision {
		return nil
	}
	var next *internalv1.Directory
	var failed error
	for _, e := range events {
		if uint64(e.Revision) <= d.revision || !inDirectory(e.Key) {
			continue
		}
		if next == nil {
			next = shallowCopy(d.state.Load().records)
		}
		err := setRecord(next, e.Key, e.Version.Value, e.IsDelete())
		if failed == nil {
			failed = err
		}
	}
	d.revision = revision
	if next != nil && !sameDirectory(next, d.state.Load().records) {
		next.Revision = revision
		d.publish(next)
	}
	return failed
}

// publish requires mu to be held.
func (d *Directory) publish(records *internalv1.Directory) {
	d.state.Store(&directoryState{records: records, hosts: hostsOf(records, d.region)})
	close(d.changed)
	d.changed = make(chan struct{})
}

// Changed returns a channel that is closed when Records changes. Call it before Records to avoid missing a change.
func (d *Directory) Changed() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.changed
}

// OnChange calls notify with the current records, and again after each change, until ctx is done. Rapid changes
// are coalesced.
func (d *Directory) OnChange(ctx context.Context, notify func(*internalv1.Directory)) {
	for {
		changed := d.Changed()
		notify(d.Records())
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

// Records returns all records.
func (d *Directory) Records() *internalv1.Directory { return d.state.Load().records }

// Nodes returns the nodes by ID, including removed nodes.
func (d *Directory) Nodes() map[string]*internalv1.NodeRecord { return d.Records().GetNodes() }

// Node returns a node's record, or nil if unknown.
func (d *Directory) Node(id string) *internalv1.NodeRecord { return d.Records().GetNodes()[id] }

// Address returns the host:port for a node's peer RPCs, or "" if unknown.
func (d *Directory) Address(node string) string { return d.Node(node).GetPeerAddress() }

// APIURL returns the base URL of a node's API, or "" if unknown.
func (d *Directory) APIURL(node string) string { return d.Node(node).GetApiUrl() }

// Placement returns a shard's placement, or nil if unknown.
func (d *Directory) Placement(id shards.ShardID) *internalv1.PlacementRecord {
	return d.Records().GetPlacements()[uint64(id)]
}

// Hosts returns the nodes with a started replica of a shard, in the order to try them: the preferred leader,
// voters, then other replicas. Dead and stopping nodes come last. Among equals, the own region comes first.
func (d *Directory) Hosts(id shards.ShardID) []string { return d.state.Load().hosts[id] }

// IsNearby reports whether a node is alive, active and in the directory's own region. It is always false without regions.
func (d *Directory) IsNearby(id string) bool {
	node := d.Node(id)
	return d.region != "" && node.GetRegion() == d.region &&
		node.GetDeadSinceMs() == 0 && node.GetState() == internalv1.NodeState_NODE_STATE_ACTIVE
}

// ClusterID returns the cluster's UUID, or "" if unknown.
func (d *Directory) ClusterID() string { return d.Records().GetCluster().GetClusterId() }

// Level returns the cluster's feature level, or 0 if unknown.
func (d *Directory) Level() uint32 { return d.Records().GetCluster().GetLevel() }

func hostsOf(records *internalv1.Directory, region string) map[shards.ShardID][]string {
	distance := func(r *internalv1.ReplicaRecord) int {
		if region == "" || records.GetNodes()[r.GetNodeId()].GetRegion() == region {
			return 0
		}
		return 1
	}
	hosts := make(map[shards.ShardID][]string, len(records.GetPlacements()))
	for id, placed := range records.GetPlacements() {
		started := slices.DeleteFunc(slices.Clone(placed.GetReplicas()), func(r *internalv1.ReplicaRecord) bool {
			return r.GetState() == internalv1.ReplicaState_REPLICA_STATE_ADDING
		})
		slices.SortStableFunc(started, func(a, b *internalv1.ReplicaRecord) int {
			return cmp.Or(
				cmp.Compare(hostRank(records, placed, a), hostRank(records, placed, b)),
				cmp.Compare(distance(a), distance(b)),
				cmp.Compare(a.GetReplicaId(), b.GetReplicaId()),
			)
		})
		for _, r := range started {
			hosts[shards.ShardID(id)] = append(hosts[shards.ShardID(id)], r.GetNodeId())
		}
	}
	return hosts
}

// hostRank returns a replica's sort key for Hosts. Lower ranks come first.
func hostRank(records *internalv1.Directory, placed *internalv1.PlacementRecord, r *internalv1.ReplicaRecord) int {
	rank := 0
	node := records.GetNodes()[r.GetNodeId()]
	if node.GetDeadSinceMs() != 0 || node.GetState() != internalv1.NodeState_NODE_STATE_ACTIVE {
		rank += 10
	}
	switch {
	case placed.GetLeaderNodeId() == r.GetNodeId():
	case r.GetState() == internalv1.ReplicaState_REPLICA_STATE_VOTER, r.GetState() == internalv1.ReplicaState_REPLICA_STATE_FIRST:
		rank++
	default:
		rank += 2
	}
	return rank
}

// emptyDirectory returns a directory with initialized maps.
func emptyDirectory() *internalv1.Directory {
	return &internalv1.Directory{
		Nodes:      make(map[string]*internalv1.NodeRecord),
		Placements: make(map[uint64]*internalv1.PlacementRecord),
		Cluster:    &internalv1.ClusterRecord{},
	}
}

// shallowCopy copies the maps, but shares the records.
func shallowCopy(d *internalv1.Directory) *internalv1.Directory {
	next := emptyDirectory()
	maps.Copy(next.Nodes, d.GetNodes())
	maps.Copy(next.Placements, d.GetPlacements())
	next.Cluster, next.Revocations = d.GetCluster(), d.GetRevocations()
	return next
}

// sameDirectory compares two directories. It ignores their revisions and the namespace and tenant counters, which
// subscribers do not need.
func sameDirectory(a, b *internalv1.Directory) bool {
	strip := func(d *internalv1.Directory) *internalv1.Directory {
		d = shallowCopy(d)
		d.Cluster = proto.CloneOf(d.GetCluster())
		d.Cluster.NextNamespaceId, d.Cluster.LastTenantNumber, d.Cluster.TenantsNumbered = 0, 0, false
		return d
	}
	return proto.Equal(strip(a), strip(b))
}

// inDirectory reports whether a directory holds the record with this key.
func inDirectory(key []byte) bool {
	k := string(key)
	return k == store.ClusterKey || k == store.RevocationsKey || strings.HasPrefix(k, store.NodesPrefix) || strings.HasPrefix(k, store.PlacementsPrefix)
}

// setRecord sets or removes a record in a directory. If decoding fails, the previous record stays.
func setRecord(d *internalv1.Directory, key, value []byte, remove bool) error {
	if id, ok := strings.CutPrefix(string(key), store.NodesPrefix); ok {
		return setIn(d.GetNodes(), id, "node", value, remove, &internalv1.NodeRecord{})
	}
	if name, ok := strings.CutPrefix(string(key), store.PlacementsPrefix); ok {
		id, err := store.ParseShard(name)
		if err != nil {
			return err
		}
		return setIn(d.GetPlacements(), uint64(id), "placement", value, remove, &internalv1.PlacementRecord{})
	}
	if string(key) == store.RevocationsKey {
		revoked, err := store.Decode(store.RevocationsKey, value, &internalv1.RevocationsRecord{})
		if err == nil {
			d.Revocations = revoked
		}
		return err
	}
	cluster, err := store.Decode("cluster", value, &internalv1.ClusterRecord{})
	if err == nil && !remove {
		d.Cluster = cluster
	}
	return err
}

func setIn[K comparable, M proto.Message](records map[K]M, id K, kind string, value []byte, remove bool, into M) error {
	if remove {
		delete(records, id)
		return nil
	}
	message, err := store.Decode(kind, value, into)
	if err == nil {
		records[id] = message
	}
	return err
}
