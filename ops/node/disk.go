package node

import (
	"context"
	"fmt"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/shards"
)

const diskCheckInterval = time.Second

// NoRoomError means that the disk has too little free space to create a cluster.
type NoRoomError struct {
	// Dir is the data directory, and FreeBytes is the free space on its disk.
	Dir       string
	FreeBytes uint64
	// ReserveBytes is the space that the node keeps free.
	ReserveBytes uint64
}

func (e *NoRoomError) Error() string {
	return fmt.Sprintf("the disk of %s has %d free bytes, but --disk-reserve-bytes reserves %d, so nothing can be written: free some space, use another disk, or start with a smaller reserve, such as --disk-reserve-bytes %d",
		e.Dir, e.FreeBytes, e.ReserveBytes, e.FreeBytes/4)
}

// diskMonitor restricts writes and gives up leadership while the disk is nearly full.
type diskMonitor struct {
	*localNode
	storage *storage
	routing *routing
}

func (m *diskMonitor) watch() datadir.DiskWatch {
	return datadir.DiskWatch{
		Watermark: m.cfg.Disk, Interval: diskCheckInterval, Log: m.log,
		Free: m.freeBytes,
	}
}

// awaitSpace waits for enough free space to start. The store and the Raft log write when they open, and exit the
// process if they cannot. A bootstrap fails instead, because it would hang on its first writes.
func (m *diskMonitor) awaitSpace(ctx context.Context) (func() error, error) {
	if !m.cfg.hosts() {
		return noStop, nil
	}
	watch := m.watch()
	free, err := watch.Free()
	if err != nil {
		return nil, err
	}
	if reserve := m.cfg.Disk.WithDefaults().LowBytes; m.bootstraps && free < reserve {
		return nil, &NoRoomError{Dir: m.dir.Path(), FreeBytes: free, ReserveBytes: reserve}
	}
	return noStop, watch.AwaitStart(ctx)
}

func (m *diskMonitor) start(ctx context.Context) (func() error, error) {
	if !m.cfg.hosts() {
		return noStop, nil
	}
	watch := m.watch()
	watch.SetRoom = m.storage.host.SetRoom
	// Check once synchronously, so that the state is known before clients connect.
	if free, err := watch.Free(); err == nil {
		m.storage.host.SetRoom(m.cfg.Disk.WithDefaults().Room(shards.RoomForAll, free))
	}
	return m.life.background(ctx, watch.Run), nil
}

const (
	// yieldTimeout limits one leadership transfer. yieldBackoff follows a failure, because each attempt delays clients.
	yieldTimeout = 5 * time.Second
	yieldBackoff = 3 * time.Second
)

// yieldWhileFull transfers leadership away while the disk is full, because this node would reject writes that the
// other replicas could accept. It also updates the catalog, so that placement assigns it no leaders or replicas.
func (m *diskMonitor) yieldWhileFull(ctx context.Context) error {
	reported := true // the catalog assumes that a joining node has free space
	var retryAt time.Time
	for range pacing.Every(ctx, diskCheckInterval) {
		hasSpace := !m.storage.host.ReadOnly()
		if !hasSpace && time.Now().After(retryAt) && !m.storage.transferLeadership(ctx) {
			retryAt = time.Now().Add(yieldBackoff)
		}
		if hasSpace != reported && m.isRegistered() && m.reportSpace(ctx, hasSpace) {
			reported = hasSpace
		}
	}
	return nil
}

func (m *diskMonitor) reportSpace(ctx context.Context, hasSpace bool) bool {
	ctx, cancel := context.WithTimeout(ctx, yieldTimeout)
	defer cancel()
	err := m.routing.catalog.NoteRoom(ctx, m.id(), m.bootID, hasSpace)
	if err != nil {
		m.log.Info("cannot record the disk state in the catalog yet", "room", hasSpace, "err", err)
	}
	return err == nil
}
