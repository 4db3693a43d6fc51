package host

import (
	"errors"

	"github.com/lni/dragonboat/v4"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// HoldTurn takes a tenant's turn to read at length, until end is called.
func (h *Host) HoldTurn(tenant tenancy.TenantID) (end func(), ok bool) {
	return func() { h.readSlots.End(tenant) }, h.readSlots.Try(tenant)
}

// LongReadsWaiting is how many reads wait for a turn.
func (h *Host) LongReadsWaiting() int {
	_, waiting := h.readSlots.Count()
	return waiting
}

// FirstLogIndex is the first entry that a replica's log still has.
func (h *Host) FirstLogIndex(id shards.ShardID) uint64 {
	log, err := h.node.GetLogReader(uint64(id))
	if err != nil {
		return 0
	}
	first, _ := log.GetRange()
	return first
}

// LogBounded reports whether a replica's log was shortened since it started, or had no need.
func (h *Host) LogBounded(id shards.ShardID) bool {
	s, err := h.shard(id)
	return err == nil && s.bounded.Load()
}

// LogBoundedAt is the last entry that was applied when a replica's log was last shortened.
func (h *Host) LogBoundedAt(id shards.ShardID) uint64 {
	s, err := h.shard(id)
	if err != nil {
		return 0
	}
	return s.boundedIndex.Load()
}

// ReplicasStop reports whether Stop tells the replicas to.
func (h *Host) ReplicasStop() bool {
	_, err := h.node.GetNodeUser(0)
	return errors.Is(err, dragonboat.ErrClosed)
}

// FreezeLog does to a replica's log what halt does.
func (h *Host) FreezeLog(id shards.ShardID) {
	if s, err := h.shard(id); err == nil {
		h.engine.Log.Freeze(s.id, s.replicaID)
	}
}

// KnowsGroup reports whether the engine tells of a shard's group.
func (h *Host) KnowsGroup(id shards.ShardID) bool {
	_, ok := h.groupHere(id)
	return ok
}
