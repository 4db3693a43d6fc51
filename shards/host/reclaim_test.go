package host_test

import (
	"crypto/rand"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
)

// sizeOf returns the total size of the files in a directory.
func sizeOf(dir string) (bytes int64) {
	_ = fs.WalkDir(os.DirFS(dir), ".", func(path string, _ fs.DirEntry, err error) error {
		if info, statErr := os.Stat(filepath.Join(dir, path)); err == nil && statErr == nil && info.Mode().IsRegular() {
			bytes += info.Size()
		}
		return nil // the store may delete a file during the walk
	})
	return bytes
}

// The test writes many revisions of a few keys next to another namespace's live data, and compacts them. The space must be freed
// although no later write triggers an LSM compaction.
func TestCompactionFreesDiskSpace(t *testing.T) {
	t.Parallel()
	for name, drop := range map[string]*internalv1.Command{
		"compaction": {NamespaceId: 10, Epoch: 1, Operation: &internalv1.Command_Compact{Compact: &flotillav1.CompactRequest{Revision: 901}}},
		"namespace":  {NamespaceId: 10, Epoch: 2, Operation: &internalv1.Command_DropNamespaceSlice{DropNamespaceSlice: &internalv1.DropNamespaceSlice{RowsMax: 1000}}},
	} {
		t.Run(name, func(t *testing.T) {
			fakeclock.Test(t, func(t *testing.T) {
				n := newNode(t, host.Config{MaintenanceInterval: 5 * time.Millisecond})
				n.put(11, "neighbour", "value")
				value := make([]byte, 64<<10)
				for i := range 900 {
					_, _ = rand.Read(value)
					n.put(10, string(rune('a'+i%5)), string(value))
				}
				state := filepath.Join(n.dir, "state")
				require.Greater(t, sizeOf(state), int64(24<<20))
				_, err := n.host.Propose(t.Context(), dataShard, "tenant", drop)
				require.NoError(t, err)
				require.Eventually(t, func() bool { return sizeOf(state) < 4<<20 }, waitMax, 50*time.Millisecond, "the disk space was not reclaimed")
				n.put(11, "neighbour", "value")
			})
		})
	}
}

// A log may be large while the disk has free space, but is compacted when the disk is nearly full.
func TestLogIsCompactedWhenTheDiskIsNearlyFull(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		n := newNode(t, host.Config{MaintenanceInterval: 5 * time.Millisecond})
		value := make([]byte, 256<<10)
		for range 400 {
			_, _ = rand.Read(value)
			n.put(10, "a", string(value))
		}
		log := filepath.Join(n.dir, "raft")
		require.Greater(t, sizeOf(log), int64(80<<20))
		n.stop()
		n.start()
		n.host.SetRoom(shards.RoomForDeletions)
		require.Eventually(t, func() bool { return sizeOf(log) < 48<<20 }, waitMax, 50*time.Millisecond, "the log did not release its disk space")
		n.host.SetRoom(shards.RoomForAll)
		n.put(10, "a", "value")
	})
}

// A log without new entries since its last compaction is not compacted again.
func TestUnchangedLogIsNotCompactedAgain(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{MaintenanceInterval: 5 * time.Millisecond})
		n1, _, n3 := g.three()
		g.put([]*host.Host{n1}, "key", "value")
		require.NoError(t, n3.Current(g.ctx(), dataShard))
		for range 2 {
			n3.SetRoom(shards.RoomForDeletions)
			require.Eventually(t, func() bool { return n3.LogBounded(dataShard) }, waitMax, 5*time.Millisecond, "log compaction is retried endlessly")
			g.stop("03")
			n3 = g.start("03")
			require.NoError(t, n3.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: 3}))
		}
	})
}
