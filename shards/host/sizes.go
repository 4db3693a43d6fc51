package host

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/raft/replica"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// sizesEvery is the interval between checks for sizes that are missing.
	sizesEvery = time.Second
	// sizesPerRead is the number of namespaces that one read visits, and sizesPerRound the number that are completed per check.
	sizesPerRead  = 1000
	sizesPerRound = 16 * machine.ShortenedNamespacesMax
	// sizesBackoff is the pause after a check that found none of the tenants that it looked for.
	sizesBackoff = 30 * time.Second
)

// ShardSizes holds the sizes of the tenants on one of this node's replicas.
type ShardSizes struct {
	Shard   shards.ShardID
	Leads   bool
	Tenants []replica.TenantSize
}

// Sizes returns the sizes of tenants on the replicas that have reached machine.LevelTotals.
func (sm *stateMaintenance) Sizes() (list []ShardSizes) {
	for _, s := range sm.running() {
		if s.replica.Level() >= machine.LevelTotals {
			list = append(list, ShardSizes{s.id, s.leads(), s.replica.Sizes().Tenants()})
		}
	}
	return list
}

// SizesVersion returns a text that changes whenever the result of Sizes does. Its cost does not depend on the number of tenants.
func (sm *stateMaintenance) SizesVersion() string {
	var version []byte
	for _, s := range sm.running() {
		version = fmt.Appendln(version, s.id, s.replicaID, s.leads(), s.replica.Level(), s.replica.Sizes().Version())
	}
	return string(version)
}

// ShortenHistory compacts a tenant's namespaces on a shard that this node leads, and keeps the given length of history. It returns
// the number of namespaces that have lost history.
func (sm *stateMaintenance) ShortenHistory(ctx context.Context, id shards.ShardID, tenant machine.TenantKey, keep time.Duration) int {
	s, err := sm.shard(id)
	if err != nil {
		return 0
	}
	var named []*internalv1.OwnedNamespace
	for _, ns := range s.replica.Sizes().NamespacesOf(tenant) {
		named = append(named, &internalv1.OwnedNamespace{NamespaceId: uint64(ns)})
	}
	return sm.compactNamed(ctx, s, named, uint64(max(sm.cfg.clusterTime().Add(-keep).UnixMilli(), 0)))
}

func (sm *stateMaintenance) compactNamed(ctx context.Context, s *shard, named []*internalv1.OwnedNamespace, beforeMS uint64) (compacted int) {
	for part := range slices.Chunk(named, machine.ShortenedNamespacesMax) {
		response, ok := sm.serving.proposeMaintenance(ctx, s, &internalv1.Command{
			Level:     machine.LevelTotals,
			Operation: &internalv1.Command_CompactAged{CompactAged: &internalv1.CompactAged{BeforeMs: beforeMS, Namespaces: part}},
		}).(*internalv1.CompactAgedResponse)
		if !ok {
			break
		}
		compacted += int(response.GetCompacted())
	}
	return compacted
}

// CompleteSizes runs until ctx is done. It reads the sizes of a replica's namespaces once after the replica was loaded. On the shards
// that this node leads, it also migrates the idle namespaces from before machine.LevelTotals, and those that were restored.
func (sm *stateMaintenance) CompleteSizes(ctx context.Context, owners Owners) {
	var retryAt time.Time
	for ; ctx.Err() == nil; pacing.Sleep(ctx, sizesEvery) {
		migrates, wanted, found := time.Now().After(retryAt), 0, 0
		for _, s := range sm.running() {
			if s.replica.Level() < machine.LevelTotals {
				continue
			}
			if err := s.replica.Sizes().Scan(func(add func(machine.Size)) error { return s.readSizes(ctx, add) }); err != nil {
				s.logger().Debug("cannot read the sizes of namespaces, will retry", "err", err)
			}
			if migrates && s.leads() && !s.mustSkipLost() && sm.Room() != shards.RoomForNothing {
				ids := s.replica.Sizes().Incomplete(sizesPerRound)
				wanted, found = wanted+len(ids), found+sm.migrateSizes(ctx, s, ids, owners)
			}
		}
		if wanted > 0 && found == 0 {
			retryAt = time.Now().Add(sizesBackoff)
		}
	}
}

// migrateSizes tells a shard the tenants of namespaces, and returns how many of the namespaces it has completed.
func (sm *stateMaintenance) migrateSizes(ctx context.Context, s *shard, ids []tenancy.NamespaceID, owners Owners) int {
	if len(ids) == 0 {
		return 0
	}
	lookup, cancel := context.WithTimeout(ctx, sizesEvery)
	defer cancel()
	var named []*internalv1.OwnedNamespace
	for id, tenant := range owners(lookup, ids) {
		named = append(named, &internalv1.OwnedNamespace{NamespaceId: uint64(id), Tenant: uint64(machine.TenantKeyOf(tenant))})
	}
	sm.compactNamed(ctx, s, named, 0)
	return len(ids) - s.replica.Sizes().CountIncomplete(ids)
}

func (s *shard) readSizes(ctx context.Context, add func(machine.Size)) error {
	for next, more := tenancy.NamespaceID(1), true; more; {
		err := s.read(ctx, shards.Serializable, func(v *View) error {
			ids, err := v.rows.NamespacesFrom(next, sizesPerRead)
			if err != nil {
				return fmt.Errorf("list the namespaces: %w", err)
			}
			for _, id := range ids {
				size, err := machine.ReadSize(v.rows, id)
				if err != nil {
					return err
				}
				add(size)
				next = id + 1
			}
			more = len(ids) == sizesPerRead
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
