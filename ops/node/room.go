package node

import (
	"context"
	"fmt"
	"time"

	"github.com/flotillakv/flotilla/ops/clock"
	"github.com/flotillakv/flotilla/ops/datadir"
	"github.com/flotillakv/flotilla/shards"
)

// roomEvery is how often it is looked whether the disk has room.
const roomEvery = time.Second

// NoRoomError says that a new cluster could write nothing.
type NoRoomError struct {
	// Dir is the data directory, and FreeBytes what its disk has room for.
	Dir       string
	FreeBytes uint64
	// ReserveBytes is what the node keeps free.
	ReserveBytes uint64
}

func (e *NoRoomError) Error() string {
	return fmt.Sprintf("the disk of %s has %d free bytes, and --disk-reserve-bytes keeps %d free, so that nothing could be written: free some space, use another disk, or start with a smaller reserve, such as --disk-reserve-bytes %d",
		e.Dir, e.FreeBytes, e.ReserveBytes, e.FreeBytes/4)
}

// diskMonitor restricts writes and gives up leadership while the disk is nearly full.
type diskMonitor struct {
	*localNode
	storage *storage
	routing *routing
}

// watch looks after the room on the disk.
func (m *diskMonitor) watch() datadir.DiskWatch {
	return datadir.DiskWatch{
		Watermark: m.cfg.Disk, Interval: roomEvery, Log: m.log,
		Free: m.freeBytes,
	}
}

// awaitSpace waits until the disk has room for a start: the store and the Raft log write
// when they are opened, and end the process if they cannot. A new cluster is refused
// if there is no room for its first writes: it would wait for them.
func (m *diskMonitor) awaitSpace(ctx context.Context) (func() error, error) {
	if !m.cfg.hosts() {
		return nothing, nil
	}
	watch := m.watch()
	free, err := watch.Free()
	if err != nil {
		return nil, err
	}
	if reserve := m.cfg.Disk.WithDefaults().LowBytes; m.bootstraps && free < reserve {
		return nil, &NoRoomError{Dir: m.dir.Path(), FreeBytes: free, ReserveBytes: reserve}
	}
	return nothing, watch.AwaitStart(ctx)
}

func (m *diskMonitor) start(ctx context.Context) (func() error, error) {
	if !m.cfg.hosts() {
		return nothing, nil
	}
	watch := m.watch()
	watch.SetRoom = m.storage.host.SetRoom
	// The watch looks on its own goroutine, so the first look is taken here.
	if free, err := watch.Free(); err == nil {
		m.storage.host.SetRoom(m.cfg.Disk.WithDefaults().Room(shards.RoomForAll, free))
	}
	return m.life.background(ctx, watch.Run), nil
}

const (
	// yieldTimeout bounds one attempt to have others lead, and yieldAgain is how long the
	// next one waits after one that failed: each keeps callers waiting.
	yieldTimeout = 5 * time.Second
	yieldAgain   = 3 * time.Second
)

// yieldWhileFull has others lead while this node's disk has no room, as a leader without room
// refuses the writes of a shard that the others could take. It tells the catalog, so that
// placement gives it neither leadership nor replicas.
func (m *diskMonitor) yieldWhileFull(ctx context.Context) error {
	noted := true // that there is room, as a node that joins is taken to have
	var again time.Time
	for range clock.Every(ctx, roomEvery) {
		room := !m.storage.host.ReadOnly()
		if !room && time.Now().After(again) && !m.storage.transferLeadership(ctx) {
			again = time.Now().Add(yieldAgain)
		}
		if room != noted && m.isRegistered() && m.reportSpace(ctx, room) {
			noted = room
		}
	}
	return nil
}

func (m *diskMonitor) reportSpace(ctx context.Context, room bool) bool {
	ctx, cancel := context.WithTimeout(ctx, yieldTimeout)
	defer cancel()
	err := m.routing.catalog.NoteRoom(ctx, m.id(), m.bootID, room)
	if err != nil {
		m.log.Info("the catalog does not know yet whether the node's disk has room", "room", room, "err", err)
	}
	return err == nil
}
