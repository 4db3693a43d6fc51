package datadir_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/shards"
)

func TestDiskSpaceWatermarksDecideWhichWritesAreAllowed(t *testing.T) {
	t.Parallel()
	mark := datadir.Watermark{LowBytes: 800, HighBytes: 1200}
	require.Equal(t, uint64(200), mark.StartBytes())
	const all, deletions, maintenance, nothing = shards.RoomForAll, shards.RoomForDeletions, shards.RoomForMaintenance, shards.RoomForNothing
	for _, test := range []struct {
		name   string
		before shards.Room
		free   uint64
		want   shards.Room
	}{
		{"plenty", all, 5000, all},
		{"at the low bound", all, 800, all},
		{"below it", all, 799, deletions},
		{"below half of it", all, 399, maintenance},
		{"at the floor", all, 100, maintenance},
		{"below the floor", all, 99, nothing},
		{"empty", deletions, 0, nothing},
		{"between, was writable", all, 1000, all},
		{"between, was not", deletions, 1000, deletions},
		{"just below the high bound", deletions, 1199, deletions},
		{"at the high bound", deletions, 1200, all},
		{"not yet above the half", maintenance, 599, maintenance},
		{"above the half", maintenance, 600, deletions},
		{"not yet above the floor", nothing, 199, nothing},
		{"above the floor", nothing, 200, maintenance},
		{"from full to plenty in one step", nothing, 5000, all},
	} {
		require.Equal(t, test.want, mark.Room(test.before, test.free), test.name)
	}
}

func TestWatermarkDefaults(t *testing.T) {
	t.Parallel()
	require.Equal(t, datadir.Watermark{LowBytes: 512 << 20, HighBytes: 768 << 20}, datadir.Watermark{}.WithDefaults())
	require.Equal(t, datadir.Watermark{LowBytes: 10, HighBytes: 15}, datadir.Watermark{LowBytes: 10}.WithDefaults())
	require.NoError(t, datadir.Watermark{}.WithDefaults().Validate())
	require.Error(t, datadir.Watermark{LowBytes: 10, HighBytes: 9}.Validate())
}

func TestFreeBytes(t *testing.T) {
	t.Parallel()
	free, err := datadir.FreeBytes(t.TempDir())
	require.NoError(t, err)
	require.Positive(t, free)
	_, err = datadir.FreeBytes(filepath.Join(t.TempDir(), "missing"))
	require.ErrorContains(t, err, "free space")
}

func TestDiskMonitorReportsWhenFreeSpaceCrossesAWatermark(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var free atomic.Uint64
		var unknown atomic.Bool
		var told []shards.Room
		var log bytes.Buffer
		watch := datadir.DiskWatch{
			Watermark: datadir.Watermark{LowBytes: 100, HighBytes: 150},
			Free: func() (uint64, error) {
				if unknown.Load() {
					return 0, errors.New("no answer")
				}
				return free.Load(), nil
			},
			SetRoom: func(room shards.Room) { told = append(told, room) },
			Log:     slog.New(slog.NewTextHandler(&log, nil)),
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		free.Store(1000)
		go func() { ended <- watch.Run(ctx) }()
		synctest.Wait()
		require.Equal(t, []shards.Room{shards.RoomForAll}, told)

		tick := func() {
			<-time.After(time.Second)
			synctest.Wait()
		}
		for _, step := range []struct {
			free    uint64
			unknown bool
			told    []shards.Room
		}{
			{free: 101, told: nil},
			{free: 99, told: []shards.Room{shards.RoomForDeletions}},
			{free: 140, told: nil},
			{free: 1000, unknown: true, told: nil},
			{free: 150, told: []shards.Room{shards.RoomForAll}},
			{free: 120, told: nil},
			{free: 49, told: []shards.Room{shards.RoomForMaintenance}},
			{free: 1, told: []shards.Room{shards.RoomForNothing}},
			{free: 75, told: []shards.Room{shards.RoomForDeletions}},
		} {
			told = nil
			free.Store(step.free)
			unknown.Store(step.unknown)
			tick()
			require.Equal(t, step.told, told)
		}
		require.Contains(t, log.String(), "disk is nearly full")
		require.Contains(t, log.String(), "disk has free space again")
		require.Contains(t, log.String(), "disk_reserve_bytes=100")
		require.Contains(t, log.String(), "cannot read the free disk space")

		cancel()
		require.NoError(t, <-ended)
	})
}

func TestDiskMonitorRejectsAnInvalidWatermark(t *testing.T) {
	t.Parallel()
	watch := datadir.DiskWatch{Watermark: datadir.Watermark{LowBytes: 2, HighBytes: 1}}
	require.Error(t, watch.Run(t.Context()))
}

func TestStartWaitsForDiskSpace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		began := time.Now()
		watch := datadir.DiskWatch{
			Watermark: datadir.Watermark{LowBytes: 800},
			Free: func() (uint64, error) {
				if time.Since(began) < time.Minute {
					return 199, nil
				}
				return 200, nil
			},
			Log: slog.New(slog.NewTextHandler(&log, nil)),
		}
		require.NoError(t, watch.AwaitStart(t.Context()))
		require.Equal(t, time.Minute, time.Since(began))
		require.Equal(t, 1, strings.Count(log.String(), "free_bytes=199 needed_bytes=200"))

		began = time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second/2)
		defer cancel()
		require.NoError(t, watch.AwaitStart(ctx), "cancellation is not an error")
		require.Equal(t, time.Second/2, time.Since(began))
	})
}
