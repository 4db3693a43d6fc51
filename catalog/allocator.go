package catalog

import (
	"context"
	"time"

	"github.com/flotillakv/flotilla/internal/waitlock"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// allocator assigns shards to new namespaces, and numbers to new namespaces and tenants.
type allocator struct {
	*store

	// mu is held while namespaces are created or deleted, so that this node's changes do not conflict with
	// each other.
	mu waitlock.Mutex
}

// placer puts new namespaces on the shards that have the fewest, and gives out the
// numbers of namespaces and tenants.
type placer struct {
	cluster record[*internalv1.ClusterRecord]
	shards  []shardRecord
	// changed reports whether a number was given out.
	changed bool
}

// newPlacer needs placing to be held.
func (a *allocator) newPlacer(ctx context.Context) (*placer, error) {
	cluster, err := a.readCluster(ctx)
	if err != nil {
		return nil, err
	}
	shards, err := a.dataShards(ctx)
	return &placer{cluster: cluster, shards: staying(shards)}, err
}

// place adds a namespace that must not exist to a change, or returns ErrNoShard.
func (p *placer) place(t *change, tenant tenancy.TenantID, name string, now time.Time) error {
	r, err := p.allocate(now)
	if err == nil {
		t.replace(namespaceKey(tenant, name), 0, r)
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
	shard.message.Namespaces++
	return &internalv1.NamespaceRecord{
		Id: nextNumber(p.cluster.message, now), ShardId: uint64(shard.id), Epoch: firstEpoch, CreateTimeMs: uint64(now.UnixMilli()),
	}, nil
}

// number gives a new tenant its number.
func (p *placer) number(r *internalv1.TenantRecord) {
	p.cluster.message.LastTenantNumber++
	r.Number = p.cluster.message.GetLastTenantNumber()
	if p.cluster.message.GetLevel() < machine.LevelTenantNumbers {
		// Nodes of before write its usage under its name. What is there of the present
		// hour may be of the one that had the name before.
		r.NamedUsageHour = r.GetCreateTimeMs()/hourMS + 1
	}
	p.changed = true
}

// finish adds what was counted. What changes a shard's record changes the
// cluster's too, so those that stay as they are need not be looked at.
func (p *placer) finish(t *change) {
	if !p.changed {
		return
	}
	t.replace(clusterKey, p.cluster.revision, p.cluster.message)
	for _, s := range p.shards {
		if s.chosen {
			t.replace(shardKey(s.id), s.revision, s.message)
		}
	}
}

// reserve adds to a change that there is one more namespace, and returns its record. It needs placing to be held.
func (a *allocator) reserve(ctx context.Context, t *change) (*internalv1.NamespaceRecord, error) {
	placer, err := a.newPlacer(ctx)
	if err != nil {
		return nil, err
	}
	r, err := placer.allocate(a.now())
	placer.finish(t)
	return r, err
}

// Programs may still have revisions and fencing tokens of a namespace that is gone, and would find them to be good for one
// that has its name. So a namespace begins above all that are gone, and its number says where (machine.BeginsAt). Only how numbers
// are given out sees to that: once anything is gone, the next one is a moment that is later than whatever those namespaces came to.

// numbersSkipped is how many numbers are passed over where it is not known which ones were given out, or how far
// namespaces came. They are also 17 minutes, by which clocks may differ.
const numbersSkipped = 1 << 20

// PassOver has the namespaces that are made from now on begin above all that there can have been.
func PassOver(cluster *internalv1.ClusterRecord, now time.Time) {
	cluster.NextNamespaceId += numbersSkipped
	if cluster.GetLevel() >= machine.LevelBeginnings { // replicas of before have all begin at 1
		cluster.NextNamespaceId = max(cluster.GetNextNamespaceId(), momentOf(now)+numbersSkipped)
	}
}

// SkipLost is for a recovery that may have lost writes. It returns the namespaces of each shard, and a floor above all revisions and
// fencing tokens that they can have issued. From LevelBeginnings on, namespaces that are created or restored later begin well above
// the floor. Below that level, new namespaces begin at 1 and restores rely on the clock alone, so the floor has no margin for clock skew.
func (a *allocator) SkipLost(ctx context.Context) (floor uint64, namespaces map[shards.ShardID][]tenancy.NamespaceID, err error) {
	cluster, err := a.readCluster(ctx)
	if err != nil {
		return 0, nil, err
	}
	now, namespaces := a.now(), make(map[shards.ShardID][]tenancy.NamespaceID)
	moment := momentOf(now)
	_, err = listAs(ctx, a.store, span{prefix: namespacesPrefix}, func(_ string, r record[*internalv1.NamespaceRecord]) error {
		beginAbove(cluster.message, r.message, now)
		if r.message.GetRestoredRevision() != 0 {
			moment = max(moment, reachedAtMost(r.message, now))
		}
		shard := shards.ShardID(r.message.GetShardId())
		namespaces[shard] = append(namespaces[shard], tenancy.NamespaceID(r.message.GetId()))
		return nil
	})
	if err != nil {
		return 0, nil, err
	}
	PassOver(cluster.message, now)
	floor = max(cluster.message.GetNextNamespaceId(), moment) * machine.RevisionsPerMS
	PassOver(cluster.message, now)
	return floor, namespaces, a.commitOne(ctx, clusterKey, cluster.revision, cluster.message)
}

// RaiseLevel raises the feature level of a cluster. Of what was deleted before LevelBeginnings nothing is known.
func RaiseLevel(cluster *internalv1.ClusterRecord, level uint32, now time.Time) {
	before := cluster.GetLevel()
	if cluster.Level = level; before < machine.LevelBeginnings && level >= machine.LevelBeginnings {
		PassOver(cluster, now)
	}
}

// clockSlackMS is by how much the clocks of nodes may differ where it is known how far a namespace can have come.
const clockSlackMS = 10_000

// aheadMaxMS is by how much namespaces can be ahead of the calendar, by clocks that were wrong.
const aheadMaxMS = 10 * 365 * 24 * 60 * 60 * 1000

// beginAbove has the namespaces that are made from now on begin above one that is taken away.
func beginAbove(cluster *internalv1.ClusterRecord, gone *internalv1.NamespaceRecord, now time.Time) {
	if cluster.GetLevel() < machine.LevelBeginnings {
		return
	}
	cluster.NextNamespaceId = max(cluster.GetNextNamespaceId(), momentOf(now), reachedAtMost(gone, now)+clockSlackMS)
}

// reachedAtMost returns a moment that is above the revisions of a namespace.
func reachedAtMost(ns *internalv1.NamespaceRecord, now time.Time) uint64 {
	// No namespace has a thousand writes in a millisecond.
	began := max(ns.GetId(), ns.GetRestoredRevision()/machine.RevisionsPerMS+1)
	began = min(began, momentOf(now)+aheadMaxMS) // else one backup that was tampered with would move all
	lived := momentOf(now) - min(ns.GetCreateTimeMs(), momentOf(now))
	return began + lived
}

// nextNumber gives out the number of a namespace. Once these are moments it is the present one, and not that at which
// the last namespace was deleted, which may be another tenant's.
func nextNumber(cluster *internalv1.ClusterRecord, now time.Time) uint64 {
	if cluster.GetNextNamespaceId() >= machine.FirstMoment {
		cluster.NextNamespaceId = max(cluster.GetNextNamespaceId(), momentOf(now))
	}
	cluster.NextNamespaceId++
	return cluster.GetNextNamespaceId() - 1
}

// momentOf is the number that stands for a moment.
func momentOf(now time.Time) uint64 { return max(uint64(max(now.UnixMilli(), 0)), machine.FirstMoment) }
