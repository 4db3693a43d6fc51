package catalog

import (
	"context"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// Programs may still have revisions and fencing tokens of a namespace that is gone, and would find them to be good for one
// that has its name. So a namespace begins above all that are gone, and its number says where (machine.BeginsAt). Only how numbers
// are given out sees to that: once anything is gone, the next one is a moment that is later than whatever those namespaces came to.

// numbersPassedOver is how many numbers are passed over where it is not known which ones were given out, or how far
// namespaces came. They are also 17 minutes, by which clocks may differ.
const numbersPassedOver = 1 << 20

// PassOver has the namespaces that are made from now on begin above all that there can have been.
func PassOver(cluster *internalv1.ClusterRecord, now time.Time) {
	cluster.NextNamespaceId += numbersPassedOver
	if cluster.GetLevel() >= machine.LevelBeginnings { // replicas of before have all begin at 1
		cluster.NextNamespaceId = max(cluster.GetNextNamespaceId(), momentOf(now)+numbersPassedOver)
	}
}

// SkipLost is for a recovery that may have lost writes. It returns the namespaces of each shard, and a floor above all revisions and
// fencing tokens that they can have issued. From LevelBeginnings on, namespaces that are created or restored later begin well above
// the floor. Below that level, new namespaces begin at 1 and restores rely on the clock alone, so the floor has no margin for clock skew.
func (c *Catalog) SkipLost(ctx context.Context) (floor uint64, namespaces map[shards.ShardID][]tenancy.NamespaceID, err error) {
	cluster, err := c.readCluster(ctx)
	if err != nil {
		return 0, nil, err
	}
	now, namespaces := c.now(), make(map[shards.ShardID][]tenancy.NamespaceID)
	moment := momentOf(now)
	_, err = listAs(ctx, c, span{prefix: namespacesPrefix}, func(_ string, r record[*internalv1.NamespaceRecord]) error {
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
	return floor, namespaces, c.commitOne(ctx, clusterKey, cluster.revision, cluster.message)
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
