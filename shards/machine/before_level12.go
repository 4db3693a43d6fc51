package machine

import (
	"container/heap"

	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/work"
)

// predatesStages reports whether only a step of a move, and no client's command, advances the move's stage.
func (m *Machine) predatesStages() bool { return m.ShardLevel() < 12 }

// predatesCompleteSetBack reports whether a time that was set back notifies every schedule, except those whose namespace was paused
// at that moment.
func (m *Machine) predatesCompleteSetBack() bool { return m.ShardLevel() < 12 }

// predatesInvalidation reports whether a restore or a skip of lost writes leaves fencing tokens and receipts valid.
func (m *Machine) predatesInvalidation() bool { return m.ShardLevel() < 12 }

// predatesWorkLimits reports whether counted work affects no result. No command is rejected or deferred because of its work,
// leases and timers expire in time order without turns, and neither TableHeads nor the sizes of attachments are stored.
func (m *Machine) predatesWorkLimits() bool { return m.ShardLevel() < work.Level }

// startLimitingWork is the migration to level 12.
func (m *Machine) startLimitingWork(b Batch, _ uint32) error {
	if err := m.findTimers(b); err != nil { // replicas differ in which paused timers they have passed, but the cursors must agree
		return err
	}
	return m.startBackfill(b)
}

// oldPurge purges a namespace's history without a limit on the work.
func oldPurge(b Batch, ns *namespace, eventsMax int) (mvcc.PurgeResult, error) {
	result, err := mvcc.Purge(b.Namespace(ns.id), &ns.state, eventsMax)
	result.Cost.Rows = 3*result.Events + result.Versions // an estimate, which only schedules work at these levels
	return result, err
}

// takeDue dequeues and returns the lease that expires first, or nil if no deadline is at or before clockMS. Ties are broken by
// name.
func (t *leaseTable) takeDue(clockMS uint64) *heldLease {
	if atMS, ok := t.settle(clockMS); !ok || atMS > clockMS {
		return nil
	}
	held := &t.held[t.queue[0].slot]
	held.queuedMS = 0
	heap.Pop(&t.queue)
	return held
}
