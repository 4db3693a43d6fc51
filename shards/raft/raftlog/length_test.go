package raftlog

import (
	"bytes"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

// endings lists the ways in which a process can end. Each function returns the directory in the state in which the restarted
// process finds it.
var endings = map[string]func(*testing.T, *memory, logs) *memory{
	"the process is killed": func(t *testing.T, dir *memory, l logs) *memory {
		t.Helper()
		defer func() { require.NoError(t, l.Close()) }()
		return dir.crash(nil)
	},
	"the power fails a second later": func(t *testing.T, dir *memory, l logs) *memory {
		t.Helper()
		defer func() { require.NoError(t, l.Close()) }()
		<-time.After(time.Second)
		return dir.powerLoss()
	},
	"the power fails after a clean stop": func(t *testing.T, dir *memory, l logs) *memory {
		t.Helper()
		require.NoError(t, l.Close())
		return dir.powerLoss()
	},
}

func TestLogThatEndsEarlyIsReportedAsDamaged(t *testing.T) {
	cuts := map[string]func(f *memoryFile, at int){
		"truncated": func(f *memoryFile, at int) { f.present = f.present[:at] },
		"zeroed":    func(f *memoryFile, at int) { clear(f.present[at:]) },
	}
	for ending, end := range endings {
		for _, entries := range []uint64{5, 20} {
			// With 5 entries the log ends in its first segment, and with 20 entries in a later segment.
			t.Run(fmt.Sprint(ending, " after ", entries), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					dir := newMemory()
					l := open(t, dir)
					fill(t, l, 1, 1, entries, 7<<10) // each batch takes two blocks, so every other block boundary is inside a batch
					active, tail := l[0].active.name(), int(l[0].tail)
					dir = end(t, dir, l)
					for how, cut := range cuts {
						for block := 0; block < tail; block += blockBytes {
							for _, at := range []int{block, block + 5, block + 17} {
								damaged := dir.crash(nil)
								cut(damaged.names[active], at)
								before := damaged.bytes()
								_, err := openStore(damaged, small, quiet())
								require.ErrorAs(t, err, new(*DamagedError), "%s at byte %d of %d", how, at, tail)
								require.Equal(t, before, damaged.bytes(), "a damaged log is left as it is")
							}
						}
					}
					for _, name := range dir.segmentNames() {
						delete(dir.names, name)
					}
					_, err := openStore(dir, small, quiet())
					require.ErrorContains(t, err, "it is missing or empty")
				})
			})
		}
	}
}

func TestRecordedLogLengthLagsByLessThanASecondUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := newMemory()
		// With the default sizes, the log stays in one segment. The only syncs are then for the writes and for the file that records the
		// log's length.
		s, err := openStore(dir, usualSizes(), quiet())
		require.NoError(t, err)
		l := logs{s}
		const interval, writes = 10 * time.Millisecond, 300
		syncs := dir.syncCount()
		var ends []position
		for i := range uint64(writes) {
			fill(t, l, 1, i+1, i+1, 10)
			ends = append(ends, l[0].end())
			<-time.After(interval)
			recorded, err := readLength(dir.powerLoss())
			require.NoError(t, err)
			if old := len(ends) - int(time.Second/interval); old >= 0 {
				require.False(t, recorded.before(ends[old]))
			}
		}
		require.LessOrEqual(t, dir.syncCount()-syncs, writes+int(writes*interval/lengthSyncDelay), "one sync per write")
		<-time.After(time.Second)
		syncs = dir.syncCount()
		<-time.After(time.Hour)
		require.Equal(t, syncs, dir.syncCount(), "an idle log is not synced")
		require.NoError(t, l.Close())
	})
}

func TestTornTailIsLoggedAndCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := newMemory()
		l := open(t, dir)
		fill(t, l, 1, 1, 3, 7<<10)
		<-time.After(time.Second)
		length := dir.powerLoss().names[lengthName].present
		active, tail := l[0].active.name(), int(l[0].tail)
		fill(t, l, 1, 4, 4, 7<<10)
		require.NoError(t, l.Close())
		require.Zero(t, TornTails(l))

		dir.names[lengthName].present = length // simulate a power failure during the last write
		clear(dir.names[active].present[tail+sectorBytes:])
		var logged bytes.Buffer
		s, err := openStore(dir, small, slog.New(slog.NewTextHandler(&logged, nil)))
		require.NoError(t, err)
		require.Len(t, read(t, logs{s}, 1, 1), 3)
		require.Equal(t, 1, TornTails(logs{s}))
		require.Contains(t, logged.String(), "dropped an incomplete write")
		require.Contains(t, logged.String(), active)
		require.NoError(t, s.close())
	})
}

// The length file records where the log ends. If that file is missing, corrupt or outdated, the log must still open. For example,
// the file becomes outdated after a downgrade to a version that does not maintain it.
func TestLogOpensEvenIfTheFileThatRecordsItsLengthIsUnusable(t *testing.T) {
	for name, change := range map[string]func(dir *memory, outdated []byte){
		"missing":  func(d *memory, _ []byte) { delete(d.names, lengthName) },
		"empty":    func(d *memory, _ []byte) { d.names[lengthName].present = nil },
		"garbage":  func(d *memory, _ []byte) { d.names[lengthName].present = bytes.Repeat([]byte{0xfe}, 2*blockBytes) },
		"outdated": func(d *memory, outdated []byte) { d.names[lengthName].present = outdated },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := newMemory()
				l := open(t, dir)
				fill(t, l, 1, 1, 7, 7<<10)
				outdated := dir.crash(nil).names[lengthName].present
				fill(t, l, 1, 8, 20, 7<<10)
				require.NoError(t, l.RemoveEntriesTo(1, 1, 18))
				require.NoError(t, l.Close())
				change(dir, outdated)
				l = open(t, dir)
				require.Len(t, read(t, l, 1, 19), 2)
				recorded, err := readLength(dir.powerLoss())
				require.NoError(t, err)
				require.Equal(t, l[0].end(), recorded, "a start records the length")
				require.NoError(t, l.Close())
			})
		})
	}
}

// TestFailedSyncLeavesNoGapInTheLog makes each sync fail in turn, including the syncs of entries, checkpoints, segment end markers and
// the file that records the log's length. The process then restarts, reads the unsynced data from the page cache, and continues. When the
// machine reboots later, no data may be missing from the middle of the log.
func TestFailedSyncLeavesNoGapInTheLog(t *testing.T) {
	for failing := range 16 {
		synctest.Test(t, func(t *testing.T) {
			dir := newMemory()
			l := open(t, dir)
			left := failing
			dir.setBefore(func(what string) error {
				if what != "sync" {
					return nil
				}
				if left--; left == -1 {
					return syscall.EIO
				}
				return nil
			})
			var err error
			acknowledged := 0
			for i := uint64(1); err == nil; i++ {
				if err = l.SaveRaftState(update(1, raftpb.State{Term: 1}, entry(i, 1, 7<<10)), 1); err == nil {
					acknowledged++
				}
				<-time.After(lengthSyncDelay / 3)
				synctest.Wait()
			}
			require.ErrorIs(t, err, syscall.EIO)
			dir = dir.crash(nil)
			_ = l.Close() // the error is ignored, because the log has already failed

			l = open(t, dir)
			found := uint64(len(read(t, l, 1, 1)))
			require.GreaterOrEqual(t, found, uint64(acknowledged))
			fill(t, l, 1, found+1, found+2, 10)
			dir = dir.crash(rand.New(rand.NewPCG(uint64(failing), 0)))
			require.NoError(t, l.Close())

			l = open(t, dir)
			require.Len(t, read(t, l, 1, 1), int(found)+2, "after the failure of sync %d", failing)
			require.NoError(t, l.Close())
		})
	}
}

// FuzzLength fuzzes the file that records where the log ends. Any content must parse to a log position, and that position must survive a
// round trip.
func FuzzLength(f *testing.F) {
	f.Add(position{7, blockBytes}.append(nil))
	f.Fuzz(func(t *testing.T, content []byte) {
		length := parseLength(content)
		require.False(t, length.before(position{}))
		require.Equal(t, length, parseLength(length.append(nil)))
	})
}
