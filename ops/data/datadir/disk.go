package datadir

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"syscall"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/shards"
)

// Watermark sets the free space thresholds at which a node restricts writes. Each restriction is lifted at a higher
// threshold than it begins, so that the state does not flap with every flush.
type Watermark struct {
	// LowBytes is the free space below which the node accepts only deletions. Below half of it, the node only does
	// maintenance. It leaves space for pending flushes, compactions and log entries. Default 512 MiB.
	LowBytes uint64
	// HighBytes is the free space at which writes resume. Default 1.5 times LowBytes.
	HighBytes uint64
}

// A node stops all writing below an eighth of its reserve, capped at floorBytesMax, because a full disk is fatal.
const floorBytesMax = 64 << 20

// WithDefaults returns a copy with defaults for the zero fields.
func (w Watermark) WithDefaults() Watermark {
	w.LowBytes = cmp.Or(w.LowBytes, 512<<20)
	w.HighBytes = cmp.Or(w.HighBytes, w.LowBytes+w.LowBytes/2)
	return w
}

// Validate checks that HighBytes is at least LowBytes.
func (w Watermark) Validate() error {
	if w.HighBytes < w.LowBytes {
		return fmt.Errorf("writes would resume at %d free bytes, below the %d at which they stop", w.HighBytes, w.LowBytes)
	}
	return nil
}

// StartBytes is the free space that a node needs to start.
func (w Watermark) StartBytes() uint64 { return 2 * w.floorBytes() }

func (w Watermark) floorBytes() uint64 { return min(w.LowBytes/8, floorBytesMax) }

// Room returns the write restriction for the free space, given the previous restriction.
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

// FreeBytes returns the space available to this process on a directory's file system.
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

// DiskWatch restricts writes while the disk is nearly full.
type DiskWatch struct {
	// Watermark sets the thresholds.
	Watermark Watermark
	// Interval is the time between checks. Default 1 s.
	Interval time.Duration
	// Free returns the free bytes.
	Free func() (uint64, error)
	// SetRoom is called with the initial state, and after every change.
	SetRoom func(shards.Room)
	// Log records every change.
	Log *slog.Logger
}

// AwaitStart waits until there is enough free space to start, or ctx is done.
func (w DiskWatch) AwaitStart(ctx context.Context) error {
	needed := w.Watermark.WithDefaults().StartBytes()
	logged := false
	for range pacing.Every(ctx, cmp.Or(w.Interval, time.Second)) {
		free, err := w.Free()
		if err != nil || free >= needed {
			return err
		}
		if !logged {
			w.Log.Error("disk is full: the node will start once there is enough free space", "free_bytes", free, "needed_bytes", needed)
		}
		logged = true
	}
	return nil
}

// Run monitors the disk until ctx is done, and then returns nil. A failed check leaves the state unchanged.
func (w DiskWatch) Run(ctx context.Context) error {
	w.Watermark = w.Watermark.WithDefaults()
	if err := w.Watermark.Validate(); err != nil {
		return err
	}
	room, logged := shards.RoomForAll, false
	for range pacing.Every(ctx, cmp.Or(w.Interval, time.Second)) {
		free, err := w.Free()
		if err != nil {
			w.Log.Warn("cannot read the free disk space", "err", err)
		} else if next := w.Watermark.Room(room, free); next != room || !logged {
			w.SetRoom(next)
			w.logChange(room, next, free)
			room, logged = next, true
		}
	}
	return nil
}

// logChange logs a change of state, with the setting that controls it.
func (w DiskWatch) logChange(before, room shards.Room, free uint64) {
	effect := map[shards.Room]string{
		shards.RoomForDeletions:   "writes are rejected, but deletions are accepted",
		shards.RoomForMaintenance: "writes and deletions are rejected",
		shards.RoomForNothing:     "the node writes nothing, and its replicas fall behind",
	}[room]
	switch {
	case room > before:
		w.Log.Error("disk is nearly full: "+effect, "free_bytes", free, "disk_reserve_bytes", w.Watermark.LowBytes) //nolint:sloglint // one of three
	case room == shards.RoomForAll && before != room:
		w.Log.Info("disk has free space again: writes are accepted", "free_bytes", free)
	case room < before:
		w.Log.Warn("disk has more free space: "+effect, "free_bytes", free, "disk_reserve_bytes", w.Watermark.LowBytes) //nolint:sloglint // one of three
	}
}
