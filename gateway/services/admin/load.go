package admin

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/plan"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

// farBehind is the replica lag, in log entries, that triggers a warning. Such a replica cannot take over
// quickly.
const farBehind = 10_000

// loadTeller describes the reported load of nodes, shards and replicas.
type loadTeller struct {
	nodes map[string]*internalv1.LoadResponse
	// replicas are by shard and node, and farthest is the last entry that any replica of a shard has applied.
	replicas map[replicaOn]*internalv1.ReplicaLoad
	farthest map[uint64]uint64
}

type replicaOn struct {
	shard uint64
	node  string
}

func newLoadTeller(given map[string]*internalv1.LoadResponse) *loadTeller {
	t := &loadTeller{nodes: given, replicas: make(map[replicaOn]*internalv1.ReplicaLoad), farthest: make(map[uint64]uint64)}
	for id, node := range given {
		for _, r := range node.GetReplicas() {
			t.replicas[replicaOn{r.GetShard(), id}] = r
			t.farthest[r.GetShard()] = max(t.farthest[r.GetShard()], r.GetAppliedIndex())
		}
	}
	return t
}

func (t *loadTeller) node(n plan.Node) *adminv1.NodeLoad {
	given := t.nodes[n.ID]
	if given == nil || n.Load == nil {
		return nil
	}
	load := &adminv1.NodeLoad{
		Processor: n.Load.Processor, Memory: n.Load.Memory, Disk: n.Load.Disk,
		MemoryBytes: given.GetMemoryBytes(), MemoryLimitBytes: given.GetMemoryLimitBytes(),
		DataBytes: given.GetDataBytes(), DiskFreeBytes: given.GetDiskFreeBytes(), Damage: given.GetDamage(),
	}
	if ms := given.GetScrubbedMs(); ms != 0 {
		load.ScrubbedAt = timeOf(ms)
	}
	return load
}

func (t *loadTeller) shard(s plan.Shard) *adminv1.ShardLoad {
	load := &adminv1.ShardLoad{Writes: s.Load.Writes, Reads: s.Load.Reads}
	given := false
	for _, r := range s.Record.GetReplicas() {
		if one := t.replicas[replicaOn{s.ID, r.GetNodeId()}]; one != nil {
			given = true
			load.WrittenBytes = max(load.GetWrittenBytes(), one.GetAppliedBytes())
		}
	}
	if !given {
		return nil
	}
	return load
}

func (t *loadTeller) replica(shard uint64, r *internalv1.ReplicaRecord) *adminv1.ReplicaLoad {
	given := t.replicas[replicaOn{shard, r.GetNodeId()}]
	if given == nil || given.GetReplica() != r.GetReplicaId() {
		return nil
	}
	return &adminv1.ReplicaLoad{
		AppliedIndex: given.GetAppliedIndex(), Behind: t.farthest[shard] - given.GetAppliedIndex(),
		Reads: given.GetReads(), Applying: given.GetApplying(), DiskBytes: given.GetDiskBytes(), Leads: given.GetLeads(),
	}
}

// snapshotMax is how long replicas may take to write their state to disk.
const snapshotMax = 30 * time.Second

// SnapshotShard implements AdminService.
func (h *operatorHandler) SnapshotShard(ctx context.Context, req *adminv1.SnapshotShardRequest) (*adminv1.SnapshotShardResponse, error) {
	view, _, err := h.steering.View(ctx)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(view.Shards, func(s plan.Shard) bool { return s.ID == req.GetShard() })
	if i < 0 {
		return nil, namespaces.ErrShardNotFound
	}
	if err := h.steering.NoteSnapshot(ctx, shards.ShardID(req.GetShard())); err != nil {
		return nil, err
	}
	names := make(map[string]string)
	for _, n := range view.Nodes {
		names[n.ID] = n.Record.GetName()
	}
	ctx, cancel := context.WithTimeout(ctx, snapshotMax)
	defer cancel()
	response := &adminv1.SnapshotShardResponse{}
	var asking sync.WaitGroup
	for _, r := range view.Shards[i].Record.GetReplicas() {
		info := &adminv1.ReplicaSnapshot{NodeId: r.GetNodeId(), Node: cmp.Or(names[r.GetNodeId()], r.GetNodeId())}
		response.Replicas = append(response.Replicas, info)
		asking.Go(func() {
			done, err := h.shortenLog(ctx, r.GetNodeId(), shards.ShardID(req.GetShard()))
			if err != nil {
				info.Error = status.Convert(err).Message()
				return
			}
			info.DurableIndex, info.Dropped = done.GetDurableIndex(), done.GetDropped()
		})
	}
	asking.Wait()
	slices.SortFunc(response.GetReplicas(), func(a, b *adminv1.ReplicaSnapshot) int { return cmp.Compare(a.GetNode(), b.GetNode()) })
	return response, nil
}
