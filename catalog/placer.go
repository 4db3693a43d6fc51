package catalog

import (
	"context"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// placer puts new namespaces on the shards that have the fewest, and gives out the
// numbers of namespaces and tenants.
type placer struct {
	cluster record[*internalv1.ClusterRecord]
	shards  []shardRecord
	// changed reports whether a number was given out.
	changed bool
}

// newPlacer needs placing to be held.
func (c *Catalog) newPlacer(ctx context.Context) (*placer, error) {
	cluster, err := c.readCluster(ctx)
	if err != nil {
		return nil, err
	}
	shards, err := c.dataShards(ctx)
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
