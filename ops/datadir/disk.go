package datadir

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"syscall"
	"time"

	"github.com/flotillakv/flotilla/ops/clock"
	"github.com/flotillakv/flotilla/shards"
)

// Watermark decides what a node still writes when its disk is nearly full. Below each
// of its bounds that is less, and more again when there is half as much room as the
// bound on top of it, so that the node does not change its mind with every flush.
type Watermark struct {
	// LowBytes is the free space below which the node takes no writes but deletions, and
	// below half of which it only does its maintenance. It leaves room for the
	// flushes, the compactions and the log entries that are on their way.
	// Default 512 MiB.
	LowBytes uint64
	// HighBytes is the free space from which it takes writes again. Default
	// LowBytes and a half.
	HighBytes uint64
}

// floorBytesMax is the free space below which a node writes nothing at all, if it has
// a large reserve; else it is an eighth of that. A disk that is really full ends the
// process.
const floorBytesMax = 64 << 20

// WithDefaults fills the fields that are 0.
func (w Watermark) WithDefaults() Watermark {
	w.LowBytes = cmp.Or(w.LowBytes, 512<<20)
	w.HighBytes = cmp.Or(w.HighBytes, w.LowBytes+w.LowBytes/2)
	return w
}

// Validate says what cannot be.
func (w Watermark) Validate() error {
	if w.HighBytes < w.LowBytes {
		return fmt.Errorf("writes would return at %d free bytes, below the %d at which they end", w.HighBytes, w.LowBytes)
	}
	return nil
}

// StartBytes is the free space that a node needs to start.
func (w Watermark) StartBytes() uint64 { return 2 * w.floorBytes() }

func (w Watermark) floorBytes() uint64 { return min(w.LowBytes/8, floorBytesMax) }

// Room decides from the free bytes what there is room for, given what it was before.
func (w Watermark) Room(before shards.Room, freeBytes uint64) shards.Room {
	bounds := [...]struct{ below, from uint64 }{
		shards.RoomForDeletions:   {w.LowBytes, w.HighBytes},
		shards.RoomForMaintenance: {w.LowBytes / 2, w.LowBytes / 4 * 3},
		shards.RoomForNothing:     {w.floorBytes(), w.StartBytes()},
	}
	room := shards.RoomForAll
	for next := shards.RoomForDeletions; next <= shards.RoomForNothing; next++ {
		if freeBytes < bounds[next].below || next <= before && freeBytes < bounds[next].from {
			room = next
		}
	}
	return room
}

// FreeBytes returns how many bytes this process may still write to the file
// system of a directory.
func FreeBytes(dir string) (uint64, error) {
	var stat syscall.Statfs_t
	if err := syscall.Statfs(dir, &stat); err != nil {
		return 0, fmt.Errorf("read the free space of %s: %w", dir, err)
	}
	return stat.Bavail * uint64(stat.Bsize), nil
}

// SizeBytes returns the size of the file system of a directory.
func SizeBytes(dir string) (uint64, error) {
	var stat syscall.Statfs_t
	if err := syscall.Statfs(dir, &stat); err != nil {
		return 0, fmt.Errorf("read the size of the disk of %s: %w", dir, err)
	}
	return stat.Blocks * uint64(stat.Bsize), nil
}

// DiskWatch has the node write less while its disk is nearly full.
type DiskWatch struct {
	// Watermark decides.
	Watermark Watermark
	// Interval is how often it looks. Default 1 s.
	Interval time.Duration
	// Free returns the free bytes.
	Free func() (uint64, error)
	// SetRoom is told every change, and how it is at the start.
	SetRoom func(shards.Room)
	// Log is told every change.
	Log *slog.Logger
}

// AwaitStart returns once there is room for a start, or ctx ends.
func (w DiskWatch) AwaitStart(ctx context.Context) error {
	needed := w.Watermark.WithDefaults().StartBytes()
	told := false
	for range clock.Every(ctx, cmp.Or(w.Interval, time.Second)) {
		free, err := w.Free()
		if err != nil || free >= needed {
			return err
		}
		if !told {
			w.Log.Error("disk is full: the node starts once there is room", "free_bytes", free, "needed_bytes", needed)
		}
		told = true
	}
	return nil
}

// Run looks until the context ends, and returns nil then. When the free space
// cannot be read things stay as they are.
func (w DiskWatch) Run(ctx context.Context) error {
	w.Watermark = w.Watermark.WithDefaults()
	if err := w.Watermark.Validate(); err != nil {
		return err
	}
	room, told := shards.RoomForAll, false
	for range clock.Every(ctx, cmp.Or(w.Interval, time.Second)) {
		free, err := w.Free()
		if err != nil {
			w.Log.Warn("free disk space is not known", "err", err)
		} else if next := w.Watermark.Room(room, free); next != room || !told {
			w.SetRoom(next)
			w.tell(room, next, free)
			room, told = next, true
		}
	}
	return nil
}

// tell logs a change, and which setting decides.
func (w DiskWatch) tell(before, room shards.Room, free uint64) {
	takes := map[shards.Room]string{
		shards.RoomForDeletions:   "writes are refused, but deletions are taken",
		shards.RoomForMaintenance: "writes and deletions are refused",
		shards.RoomForNothing:     "the node writes nothing, and its replicas fall behind",
	}[room]
	switch {
	case room > before:
		w.Log.Error("disk is nearly full: "+takes, "free_bytes", free, "disk_reserve_bytes", w.Watermark.LowBytes) //nolint:sloglint // one of three
	case room == shards.RoomForAll && before != room:
		w.Log.Info("disk has room again, writes are taken", "free_bytes", free)
	case room < before:
		w.Log.Warn("disk has more room: "+takes, "free_bytes", free, "disk_reserve_bytes", w.Watermark.LowBytes) //nolint:sloglint // one of three
	}
}
