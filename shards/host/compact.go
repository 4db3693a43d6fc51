package host

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/pacing"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
)

// Old revisions are removed in two steps. Compaction makes them unreadable, and purging then deletes their events (key changes)
// from the store. The work that remains is the shard's backlog. It is done in slices, each of which is one command. A shard's
// other commands wait while a slice is applied. Slices therefore start small, and grow only while the backlog persists, until
// revisions are removed as fast as they are created.
const (
	// The limit on the number of events that a slice visits starts at sliceEventsMin. It doubles each time that the backlog has
	// lasted for another sliceDoubling, until it reaches sliceEventsUsual.
	sliceEventsMin   = 128
	sliceEventsUsual = 1024
	sliceDoubling    = 2 * time.Second
	// The limit rises to sliceEventsMax once the shard has had a backlog for sliceLate.
	sliceEventsMax = 4096
	sliceLate      = time.Minute
	// eventsPerAged converts a slice's limit on events into a limit on the namespaces that it compacts by age. Compacting one
	// namespace by age costs about as much as removing eventsPerAged events.
	eventsPerAged = 4
	// sliceTime is the target duration of a slice. A slice takes longer only if that is necessary to keep up with writes.
	sliceTime = 20 * time.Millisecond
	// slicePause is the time between slices, in which the shard applies other commands.
	slicePause = 5 * time.Millisecond
)

// sliceEvents returns the maximum size of a slice, given how long the shard has had a backlog.
func sliceEvents(behind time.Duration) uint32 {
	if behind >= sliceLate {
		return sliceEventsMax
	}
	return uint32(min(sliceEventsMin<<(behind/sliceDoubling), int64(sliceEventsUsual)))
}

// applied holds two totals since a replica started: the number of key changes that it applied, and the time that this took.
type applied struct {
	events int64
	took   time.Duration
}

// slicePace adapts the size of slices to their measured cost. A fixed size would not work, because removing an event takes twenty
// times as long if its key must be read from disk.
type slicePace struct {
	// events is the size of the last slice, or 0 if there has been none. before holds the replica's totals at the time when
	// that slice was proposed.
	events uint32
	before applied
}

// next returns the number of events for the next slice, which never exceeds the first argument. It picks a size that should take
// about sliceTime, but that is at least twice the number of events written since the last slice. That minimum is doubled if the
// shard is also compacting by age (aging), because only every other slice removes events then.
func (p *slicePace) next(most uint32, now applied, aging bool) uint32 {
	fits, needed := int64(sliceEventsMin), 2*(now.events-p.before.events)
	if aging {
		needed *= 2
	}
	if p.events > 0 {
		// The lower bound on the measured time means that this estimate is at most twice the size of the last slice.
		fits = int64(p.events) * int64(sliceTime) / int64(max(now.took-p.before.took, sliceTime/2))
	}
	p.events, p.before = uint32(min(int64(most), max(sliceEventsMin, fits, needed))), now
	return p.events
}

// behind returns how long a shard has had revisions to purge.
func behind(backlog machine.Backlog, now time.Time) time.Duration {
	if backlog.Purges == 0 {
		return 0
	}
	return max(0, now.Sub(time.UnixMilli(int64(backlog.SinceMS))))
}

// compactor tracks a leader's progress in removing its shard's old revisions.
type compactor struct {
	// running is set while a goroutine works on the shard. Only that goroutine uses the other fields.
	running atomic.Bool
	// last is the namespace at which the last purge slice stopped.
	last uint64
	// aged is set if the last slice compacted by age instead of purging.
	aged bool
	// pace chooses the size both of the slices that compact by age and of the slices that purge. Compacting by age therefore does
	// not create work faster than purging completes it.
	pace slicePace
}

// compactSoon starts a goroutine for a shard that has a backlog, unless one is running. The goroutine exits when the backlog is
// gone. Each slice needs one of a limited number of slots, which all shards share. The slot is released after the slice, so a
// large backlog delays neither other shards nor other maintenance.
func (sm *stateMaintenance) compactSoon(ctx context.Context, s *shard) {
	if backlog := s.replica.Backlog(); backlog.Purges == 0 && sm.agedBefore(backlog) == 0 || s.compactor.running.Swap(true) {
		return
	}
	sm.workers.Go(func() {
		defer s.compactor.running.Store(false)
		for sm.compactSlice(ctx, s) {
			pacing.Sleep(ctx, slicePause)
		}
	})
}

// agedBefore returns the cutoff for compaction by age in Unix milliseconds. It returns 0 if compaction by age is disabled, if the
// shard has no history that old, or if the cluster clock defers the compaction and the disk has enough space.
func (sm *stateMaintenance) agedBefore(backlog machine.Backlog) uint64 {
	before := uint64(max(0, sm.cfg.clusterTime().Add(-sm.cfg.CompactionAge).UnixMilli()))
	if sm.cfg.CompactionAge <= 0 || backlog.AgedMS == 0 || before < backlog.AgedMS {
		return 0
	}
	if sm.cfg.Time.Defers(time.UnixMilli(int64(backlog.AgedMS)).Add(sm.cfg.CompactionAge)) && sm.Room() == shards.RoomForAll {
		return 0
	}
	return before
}

// compactSlice waits for a slot, proposes a slice, and reports whether to continue.
func (sm *stateMaintenance) compactSlice(ctx context.Context, s *shard) bool {
	select {
	case sm.sliceSlots <- struct{}{}:
		defer func() { <-sm.sliceSlots }()
	case <-ctx.Done():
		return false
	}
	room := sm.Room()
	if !s.leads() || room == shards.RoomForNothing {
		return false
	}
	backlog := s.replica.Backlog()
	events, before := sliceEvents(behind(backlog, sm.cfg.clusterTime())), sm.agedBefore(backlog)
	if room != shards.RoomForAll {
		events = max(events, sliceEventsUsual)
	} else {
		events = s.compactor.pace.next(events, applied{s.replica.AppliedEvents(), time.Duration(s.load.work.nanos.Load())}, before != 0)
	}
	command := s.compactor.next(backlog, before, events, s.replica.Level())
	if command == nil {
		return false
	}
	answer := sm.serving.proposeMaintenance(ctx, s, command)
	if purged, ok := answer.(*internalv1.PurgeSliceResponse); ok {
		s.metrics.purged.Add(float64(purged.GetPurged()))
	}
	return s.compactor.handleResponse(answer, before)
}

// next returns the next compaction command to propose, or nil if there is nothing to do. If the shard has both history to compact
// by age and revisions to purge, the two kinds of command alternate.
func (c *compactor) next(backlog machine.Backlog, agedBefore uint64, events, level uint32) *internalv1.Command {
	if c.aged = agedBefore != 0 && (!c.aged || backlog.Purges == 0); c.aged {
		return &internalv1.Command{Operation: &internalv1.Command_CompactAged{
			CompactAged: &internalv1.CompactAged{BeforeMs: agedBefore, NamespacesMax: events / eventsPerAged},
		}}
	}
	if backlog.Purges == 0 {
		return nil
	}
	slice := &internalv1.PurgeSlice{EventsMax: events}
	command := &internalv1.Command{Operation: &internalv1.Command_PurgeSlice{PurgeSlice: slice}}
	if hasPurgeCursor(level) {
		command.Level, slice.AfterNamespaceId = levelPurgeTurns, c.last
	}
	return command
}

// handleResponse records the response to the command that next returned. The response is nil if the command failed.
// handleResponse reports whether another slice should follow.
func (c *compactor) handleResponse(answer proto.Message, agedBefore uint64) bool {
	purged, ok := answer.(*internalv1.PurgeSliceResponse)
	if !ok {
		return answer != nil
	}
	c.last = purged.GetLastNamespaceId()
	// If the response reports no more work, any remaining backlog belongs to namespaces that are moving to another shard.
	return purged.GetMore() || agedBefore != 0
}
