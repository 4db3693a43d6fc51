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

// diskWatch looks after the room on the disk.
func (n *Node) diskWatch() datadir.DiskWatch {
	return datadir.DiskWatch{
		Watermark: n.cfg.Disk, Interval: roomEvery, Log: n.cfg.Log,
		Free: n.freeBytes,
	}
}

func (n *Node) freeBytes() (uint64, error) {
	usage, err := n.cfg.System.FS.GetDiskUsage(n.dir.Path())
	if err != nil {
		return 0, fmt.Errorf("read the free space of %s: %w", n.dir.Path(), err)
	}
	return usage.AvailBytes, nil
}

// awaitRoom waits until the disk has room for a start: the store and the Raft log write
// when they are opened, and end the process if they cannot. A new cluster is refused
// if there is no room for its first writes: it would wait for them.
func (n *Node) awaitRoom(ctx context.Context) (func() error, error) {
	if !n.hosts() {
		return nothing, nil
	}
	watch := n.diskWatch()
	free, err := watch.Free()
	if err != nil {
		return nil, err
	}
	if reserve := n.cfg.Disk.WithDefaults().LowBytes; n.bootstraps && free < reserve {
		return nil, &NoRoomError{Dir: n.dir.Path(), FreeBytes: free, ReserveBytes: reserve}
	}
	return nothing, watch.AwaitStart(ctx)
}

func (n *Node) startDiskWatch(ctx context.Context) (func() error, error) {
	if !n.hosts() {
		return nothing, nil
	}
	watch := n.diskWatch()
	watch.SetRoom = n.host.SetRoom
	// The watch looks on its own goroutine, so the first look is taken here.
	if free, err := watch.Free(); err == nil {
		n.host.SetRoom(n.cfg.Disk.WithDefaults().Room(shards.RoomForAll, free))
	}
	return n.background(ctx, watch.Run), nil
}

const (
	// yieldTimeout bounds one attempt to have others lead, and yieldAgain is how long the
	// next one waits after one that failed: each keeps callers waiting.
	yieldTimeout = 5 * time.Second
	yieldAgain   = 3 * time.Second
)

// yield has others lead while this node's disk has no room, as a leader without room
// refuses the writes of a shard that the others could take. It tells the catalog, so that
// placement gives it neither leadership nor replicas.
func (n *Node) yield(ctx context.Context) error {
	noted := true // that there is room, as a node that joins is taken to have
	var again time.Time
	for range clock.Every(ctx, roomEvery) {
		room := !n.host.ReadOnly()
		if !room && time.Now().After(again) && !n.yieldOnce(ctx) {
			again = time.Now().Add(yieldAgain)
		}
		if room != noted && n.isRegistered() && n.noteRoom(ctx, room) {
			noted = room
		}
	}
	return nil
}

// yieldOnce reports whether others lead all shards, or there are none that could.
func (n *Node) yieldOnce(ctx context.Context) bool {
	successors := n.successors()
	if len(successors) == 0 {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, yieldTimeout)
	defer cancel()
	return n.host.HandOver(ctx, successors) == 0
}

// isRegistered reports whether the catalog knows this process.
func (n *Node) isRegistered() bool {
	select {
	case <-n.registered:
		return true
	default:
		return false
	}
}

func (n *Node) noteRoom(ctx context.Context, room bool) bool {
	ctx, cancel := context.WithTimeout(ctx, yieldTimeout)
	defer cancel()
	err := n.catalog.NoteRoom(ctx, n.dir.Identity().NodeID, n.bootID, room)
	if err != nil {
		n.cfg.Log.Info("the catalog does not know yet whether the node's disk has room", "room", room, "err", err)
	}
	return err == nil
}
