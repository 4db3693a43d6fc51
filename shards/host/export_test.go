package host

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// HoldTurn acquires one of the host's concurrency slots for long reads on behalf of a tenant. Calling end releases the slot.
func (h *Host) HoldTurn(tenant tenancy.TenantID) (end func(), ok bool) {
	return func() { h.readSlots.End(tenant) }, h.readSlots.Try(tenant)
}

// LongReadsWaiting returns the number of reads that wait for a slot.
func (h *Host) LongReadsWaiting() int {
	_, waiting := h.readSlots.Count()
	return waiting
}

// FirstLogIndex returns the index of the oldest entry in a replica's log.
func (h *Host) FirstLogIndex(id shards.ShardID) uint64 {
	log, err := h.engine.Log(id)
	if err != nil {
		return 0
	}
	first, _ := log.Range()
	return first
}

// LogBounded reports whether a replica has completed a log compaction check since it started. The check counts even if the log needed no
// compaction.
func (h *Host) LogBounded(id shards.ShardID) bool {
	s, err := h.shard(id)
	return err == nil && s.logBounds.compacted.Load()
}

// LogBoundedAt returns a replica's applied index at its last log compaction.
func (h *Host) LogBoundedAt(id shards.ShardID) uint64 {
	s, err := h.shard(id)
	if err != nil {
		return 0
	}
	return s.logBounds.appliedIndex.Load()
}

// ReplicasStop reports whether Stop has closed the Raft engine.
func (h *Host) ReplicasStop() bool {
	return h.engine.IsClosed()
}

// FreezeLog makes the log store ignore a replica's new snapshots and log compactions, as happens after an entry fails to apply.
func (h *Host) FreezeLog(id shards.ShardID) {
	if s, err := h.shard(id); err == nil {
		h.engine.FreezeLog(s.id, s.replicaID)
	}
}

// KnowsGroup reports whether the engine returns a shard's membership.
func (h *Host) KnowsGroup(id shards.ShardID) bool {
	_, ok := h.engine.LocalGroup(id)
	return ok
}

// StallNextEntry sets an idle leader's shard clock ahead, and installs the stall callback. The leader runs the callback after it has
// timestamped its next entry, and before it passes that entry to the Raft engine.
func (h *Host) StallNextEntry(id shards.ShardID, ahead time.Duration, stall func()) {
	s, _ := h.shard(id)
	s.clock.Observe(0, s.clock.NowMS()+uint64(ahead.Milliseconds()))
	s.metrics.entries = hookedCounter{s.metrics.entries, sync.OnceFunc(stall)}
}

type hookedCounter struct {
	prometheus.Counter
	hook func()
}

func (c hookedCounter) Inc() { c.hook() }

// SetVerdict overrides the result of a replica's last comparison with its peers.
func (h *Host) SetVerdict(id shards.ShardID, verdict shards.Verdict) {
	s, _ := h.shard(id)
	s.history.verdict.Store(int32(verdict))
}

// StallAfterNextApply makes an idle replica run the stall callback after it has applied its next batch. Later entries are still
// committed.
func (h *Host) StallAfterNextApply(id shards.ShardID, stall func()) {
	s, _ := h.shard(id)
	s.metrics.applied = hookedObserver{s.metrics.applied, sync.OnceFunc(stall)}
}

type hookedObserver struct {
	prometheus.Observer
	hook func()
}

func (o hookedObserver) Observe(float64) { o.hook() }
