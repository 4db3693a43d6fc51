package catalog

import (
	"context"
	"time"

	"github.com/flotillakv/flotilla/internal/scheduling/waitlock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// allocator assigns shards to new namespaces, and numbers to new namespaces and tenants.
type allocator struct {
	*common

	// mu is held while namespaces are created or deleted, so that this node's changes do not conflict with
	// each other.
	mu waitlock.Mutex
}

// placer makes the allocations of one transaction. It puts each new namespace on the shard with the fewest.
type placer struct {
	cluster store.Record[*internalv1.ClusterRecord]
	shards  []shardRecord
	// changed is true once a number has been allocated.
	changed bool
}

// newPlacer reads the cluster and shard records. The caller must hold mu.
func (a *allocator) newPlacer(ctx context.Context) (*placer, error) {
	cluster, err := a.store.ReadCluster(ctx)
	if err != nil {
		return nil, err
	}
	shards, err := a.dataShards(ctx)
	return &placer{cluster: cluster, shards: a.accepting(shards)}, err
}

// place adds the creation of a namespace to t, or returns ErrNoShard.
func (p *placer) place(t *store.Txn, tenant tenancy.TenantID, name string, now time.Time) error {
	r, err := p.allocate(now)
	if err == nil {
		t.Replace(store.NamespaceKey(tenant, name), 0, r)
	}
	return err
}

// allocate chooses the shard and the number of a new namespace, or returns ErrNoShard.
func (p *placer) allocate(now time.Time) (*internalv1.NamespaceRecord, error) {
	if len(p.shards) == 0 {
		return nil, ErrNoShard
	}
	shard := emptiest(p.shards)
	shard.chosen, p.changed = true, true
	shard.Message.Namespaces++
	return &internalv1.NamespaceRecord{
		Id: nextNumber(p.cluster.Message, now), ShardId: uint64(shard.id), Epoch: store.FirstEpoch, CreateTimeMs: uint64(now.UnixMilli()),
	}, nil
}

// number assigns a number to a new tenant.
func (p *placer) number(r *internalv1.TenantRecord) {
	p.cluster.Message.LastTenantNumber++
	r.Number = p.cluster.Message.GetLastTenantNumber()
	p.changed = true
}

// finish adds the updated counters to t. Changing a shard's record also changes the cluster's record, so the
// commit does not have to compare the unchanged shards.
func (p *placer) finish(t *store.Txn) {
	if !p.changed {
		return
	}
	t.Replace(store.ClusterKey, p.cluster.Revision, p.cluster.Message)
	for _, s := range p.shards {
		if s.chosen {
			t.Replace(store.ShardKey(s.id), s.Revision, s.Message)
		}
	}
}

// reserve allocates a namespace in t and returns its record, which the caller writes. The caller must hold mu.
func (a *allocator) reserve(ctx context.Context, t *store.Txn) (*internalv1.NamespaceRecord, error) {
	placer, err := a.newPlacer(ctx)
	if err != nil {
		return nil, err
	}
	r, err := placer.allocate(a.now())
	placer.finish(t)
	return r, err
}

// Applications may still hold revisions and fencing tokens of a deleted namespace, which must not be valid in a
// new namespace with the same name. A namespace's first revision is derived from its number (machine.BeginsAt), so
// number allocation alone ensures this. After any deletion, the next number is a timestamp above every revision
// that the deleted namespaces can have reached.

// numbersSkipped is the gap to leave when the allocated numbers or reached revisions are unknown. As a timestamp
// it equals 17 minutes, which allows for clock skew.
const numbersSkipped = 1 << 20

// PassOver makes future namespaces start above every revision that can have existed.
func PassOver(cluster *internalv1.ClusterRecord, now time.Time) {
	cluster.NextNamespaceId += numbersSkipped
	if numbersSetRevisions(cluster) {
		cluster.NextNamespaceId = max(cluster.GetNextNamespaceId(), momentOf(now)+numbersSkipped)
	}
}

// SkipLost is for a recovery that may have lost writes. It returns the namespaces of each shard, and a floor above all revisions and
// fencing tokens that they can have issued. Namespaces that are created or restored later begin well above the floor.
func (a *allocator) SkipLost(ctx context.Context) (floor uint64, namespaces map[shards.ShardID][]tenancy.NamespaceID, err error) {
	cluster, err := a.store.ReadCluster(ctx)
	if err != nil {
		return 0, nil, err
	}
	if floor, err = a.floorAbove(ctx, cluster.Message); err != nil {
		return 0, nil, err
	}
	if namespaces, err = a.NamespaceIDs(ctx); err != nil {
		return 0, nil, err
	}
	return floor, namespaces, a.store.CommitOne(ctx, store.ClusterKey, cluster.Revision, cluster.Message)
}

// floorAbove returns the floor for SkipLost, and advances the numbers in cluster past it.
func (a *allocator) floorAbove(ctx context.Context, cluster *internalv1.ClusterRecord) (uint64, error) {
	now := a.now()
	moment := momentOf(now)
	_, err := store.ListAs(ctx, a.store, store.Span{Prefix: store.NamespacesPrefix}, func(_ string, r store.Record[*internalv1.NamespaceRecord]) error {
		beginAbove(cluster, r.Message, now)
		if r.Message.GetRestoredRevision() != 0 {
			moment = max(moment, reachedAtMost(r.Message, now))
		}
		return nil
	})
	PassOver(cluster, now)
	floor := max(cluster.GetNextNamespaceId(), moment) * machine.RevisionsPerMS
	PassOver(cluster, now)
	return floor, err
}

// NamespaceIDs returns the IDs of all namespaces that have a name.
func (a *allocator) NamespaceIDs(ctx context.Context) (map[shards.ShardID][]tenancy.NamespaceID, error) {
	namespaces := make(map[shards.ShardID][]tenancy.NamespaceID)
	_, err := store.ListAs(ctx, a.store, store.Span{Prefix: store.NamespacesPrefix}, func(_ string, r store.Record[*internalv1.NamespaceRecord]) error {
		shard := shards.ShardID(r.Message.GetShardId())
		namespaces[shard] = append(namespaces[shard], tenancy.NamespaceID(r.Message.GetId()))
		return nil
	})
	return namespaces, err
}

// clockSlackMS is the tolerated clock skew when a namespace's highest possible revision is known.
const clockSlackMS = 10_000

// aheadMaxMS limits how far incorrect clocks can have put a namespace ahead of real time.
const aheadMaxMS = 10 * 365 * 24 * 60 * 60 * 1000

// beginAbove makes future namespaces start above the revisions of a deleted namespace.
func beginAbove(cluster *internalv1.ClusterRecord, gone *internalv1.NamespaceRecord, now time.Time) {
	if !numbersSetRevisions(cluster) {
		return
	}
	cluster.NextNamespaceId = max(cluster.GetNextNamespaceId(), momentOf(now), reachedAtMost(gone, now)+clockSlackMS)
}

// reachedAtMost returns an upper bound for a namespace's revisions, as a timestamp.
func reachedAtMost(ns *internalv1.NamespaceRecord, now time.Time) uint64 {
	// No namespace sustains 1,000 writes per millisecond.
	began := max(ns.GetId(), ns.GetRestoredRevision()/machine.RevisionsPerMS+1)
	began = min(began, momentOf(now)+aheadMaxMS) // a tampered backup must not shift all later namespaces
	lived := momentOf(now) - min(ns.GetCreateTimeMs(), momentOf(now))
	return began + lived
}

// nextNumber allocates a namespace number. Once numbers are timestamps, it uses the current time, so that the
// number does not reveal when another tenant deleted a namespace.
func nextNumber(cluster *internalv1.ClusterRecord, now time.Time) uint64 {
	if cluster.GetNextNamespaceId() >= machine.FirstMoment {
		cluster.NextNamespaceId = max(cluster.GetNextNamespaceId(), momentOf(now))
	}
	cluster.NextNamespaceId++
	return cluster.GetNextNamespaceId() - 1
}

// momentOf converts a time to a namespace number.
func momentOf(now time.Time) uint64 { return max(uint64(max(now.UnixMilli(), 0)), machine.FirstMoment) }
