package host

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/procedures/schedule"
	"github.com/flotillakv/flotilla/tenancy"
)

// A schedule stores the UTC offsets of its time zone, so that all replicas compute the same times. A shard's leader compares them with
// its own time zone database when it starts to lead. It repeats that, because the database can change, and namespaces can arrive.
const (
	zoneCheckInterval = 15 * time.Minute
	zoneRetryDelay    = 10 * time.Second
	// A check pauses after each zoneCheckNamespaces namespaces, and after each update.
	zoneCheckNamespaces = 256
	zoneCheckPause      = 5 * time.Millisecond
)

// zoneCheck tracks the checks of one shard.
type zoneCheck struct {
	running atomic.Bool
	// due is the time of the next check. It is nil if the replica has not checked since it became the leader.
	due atomic.Pointer[time.Time]
}

// checkZonesSoon starts a check of a shard's schedules if one is due.
func (sm *stateMaintenance) checkZonesSoon(ctx context.Context, s *shard) {
	if due := s.zones.due.Load(); due != nil && time.Now().Before(*due) || s.replica.Level() < schedule.LevelZoneUpdates || s.zones.running.Swap(true) {
		return
	}
	sm.workers.Go(func() {
		defer s.zones.running.Store(false)
		wait := zoneCheckInterval
		if err := sm.checkZones(ctx, s); err != nil {
			wait = zoneRetryDelay
			sm.log.Debug("time zone check postponed", "shard_id", uint64(s.id), "err", err)
		}
		s.zones.due.Store(new(time.Now().Add(wait)))
	})
}

func (sm *stateMaintenance) checkZones(ctx context.Context, s *shard) error {
	var ids []tenancy.NamespaceID
	err := s.read(ctx, shards.Linearizable, func(*View) (err error) {
		ids, err = sm.Store().Shard(uint64(s.id)).Namespaces()
		return err
	})
	zones := make(map[string]*time.Location)
	load := func(name string) *time.Location {
		if _, known := zones[name]; !known {
			zones[name], _ = time.LoadLocation(name) // the schedule keeps its offsets if this node does not know the zone
		}
		return zones[name]
	}
	for i := 0; i < len(ids) && err == nil; i++ {
		if (i+1)%zoneCheckNamespaces == 0 && !pacing.Sleep(ctx, zoneCheckPause) {
			return ctx.Err()
		}
		err = sm.updateZones(ctx, s, ids[i], load)
	}
	return err
}

// updateZones proposes the updates for one namespace. It skips a namespace that the shard does not serve at the moment.
func (sm *stateMaintenance) updateZones(ctx context.Context, s *shard, id tenancy.NamespaceID, load func(string) *time.Location) error {
	var updates []*internalv1.UpdateZone
	if err := s.read(ctx, shards.Serializable, func(v *View) (err error) {
		updates, err = machine.ZoneUpdates(v.rows, id, sm.cfg.clusterTime(), load)
		return err
	}); err != nil {
		return err
	}
	for _, update := range updates {
		proposing, cancel := context.WithTimeout(ctx, sm.cfg.ProposeTimeout)
		_, err := sm.serving.Propose(proposing, s.id, tenancy.SystemTenant, &internalv1.Command{
			NamespaceId: uint64(id), Operation: &internalv1.Command_UpdateZone{UpdateZone: update},
		})
		cancel()
		if _, elsewhere := errors.AsType[*machine.WrongEpochError](err); elsewhere {
			return nil
		}
		if err != nil || !pacing.Sleep(ctx, zoneCheckPause) {
			return errors.Join(err, ctx.Err())
		}
	}
	return nil
}
