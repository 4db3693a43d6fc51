package host

import (
	"context"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
)

// stateMaintenance proposes the commands that the host needs for its own housekeeping: it expires leases, removes old revisions
// and raises feature levels. It also frees the disk space of deleted rows.
type stateMaintenance struct {
	*environment
	serving *serving
	// sliceSlots is a semaphore that limits how many compaction commands (slices) are in flight on the node.
	sliceSlots chan struct{}
	// terms holds the value that was last passed to SetTerms, or nil before the first call.
	terms atomic.Pointer[Terms]
	// owners does the same for SetOwners, and charges holds the work that waits for that function.
	owners  atomic.Pointer[Owners]
	charges chan backgroundCharge
	// short holds the value that was last passed to SetDiskShort.
	short atomic.Bool
}

func newStateMaintenance(env *environment, sv *serving) *stateMaintenance {
	return &stateMaintenance{
		environment: env, serving: sv, sliceSlots: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)),
		charges: make(chan backgroundCharge, backgroundChargesMax),
	}
}

// maintain raises the feature levels of shards, and starts compactions and time zone checks, until ctx is done. Between those checks,
// an idle shard costs only a few memory reads, and a command is proposed only if it is needed.
func (sm *stateMaintenance) maintain(ctx context.Context) {
	ticker := time.NewTicker(sm.cfg.MaintenanceInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		case <-sm.levelChanged:
		}

		if sm.agreedLevel.Load() >= machine.LevelServing && sm.Store().Damage() == nil {
			if err := sm.Store().KeepValuesApart(); err != nil && ctx.Err() == nil {
				sm.log.Warn("cannot enable value separation, will retry", "err", err)
			}
		}
		for _, s := range sm.running() {
			if s.leads() && sm.Room() != shards.RoomForNothing {
				sm.raiseLevel(ctx, s)
				if !s.mustSkipLost() {
					sm.compactSoon(ctx, s)
					sm.checkZonesSoon(ctx, s)
				}
			} else {
				s.zones.due.Store(nil)
			}
		}
	}
}

// raiseLevel raises a shard to the feature level that all nodes support.
func (sm *stateMaintenance) raiseLevel(ctx context.Context, s *shard) {
	if agreed := sm.agreedLevel.Load(); agreed > max(s.replica.Level(), 1) {
		sm.serving.proposeMaintenance(ctx, s, &internalv1.Command{Operation: &internalv1.Command_RaiseLevel{RaiseLevel: &internalv1.RaiseLevel{Level: agreed}}})
	}
}

const (
	// reclaimEvery is the interval between checks for reclaimable space.
	reclaimEvery = time.Second
	// reclaimBackoff determines the pause after each reclaim operation, as a multiple of the time that the operation took. The
	// pause leaves disk bandwidth for requests. It is skipped while the disk is nearly full.
	reclaimBackoff = 4
)

// SetDiskShort makes the node reclaim deleted data sooner while it restrains tenants for lack of disk space.
func (sm *stateMaintenance) SetDiskShort(short bool) { sm.short.Store(short) }

// reclaimSpace frees the space of deleted data, range by range, until ctx is done.
func (sm *stateMaintenance) reclaimSpace(ctx context.Context) {
	for wait := reclaimEvery; ; {
		pacing.Sleep(ctx, wait)
		if ctx.Err() != nil {
			return
		}

		urgent, began := sm.ReadOnly(), time.Now()
		worked, err := sm.Store().Reclaim(ctx, urgent || sm.short.Load())
		if err != nil && ctx.Err() == nil {
			sm.log.Warn("cannot reclaim disk space, will retry", "err", err)
		}

		wait = reclaimEvery
		if (worked || err != nil) && !urgent {
			wait = max(wait, reclaimBackoff*time.Since(began))
		}
	}
}
