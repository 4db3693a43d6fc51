package store

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// fillNamespace writes rows of each kind.
func fillNamespace(tb testing.TB, sh *Shard, ns tenancy.NamespaceID, n int) {
	tb.Helper()
	commit(tb, sh, func(b *Batch) {
		for i := range n {
			key, rev := fmt.Appendf(nil, "key%05d", i), mvcc.Revision(i+2)
			require.NoError(tb, b.Namespace(ns).PutVersion(key, rev, []byte(strings.Repeat("v", 500))))
			require.NoError(tb, b.Namespace(ns).PutEvent(rev, 0, key))
			require.NoError(tb, b.SetRow(machine.TableLeaseKeys, ns, key, nil))
		}
		require.NoError(tb, b.SetRow(machine.TableState, ns, nil, []byte("state")))
	})
}

// Dropping a namespace leaves only its state row, immediately, after a crash and in snapshots. It does not affect neighboring
// namespaces. The test compares the shard's hash with that of a shard that never had the namespace's data.
func TestDroppedNamespaceLeavesOnlyItsStateRow(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		flushed bool
		keys    int
	}{"in memory": {false, 3000}, "in tables": {true, 3000}, "few in memory": {false, 1}, "few in tables": {true, 1}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			files := vfs.NewCrashableMem()
			s := openStore(t, testConfig(files))
			had, had3, never := s.Shard(1), s.Shard(2), s.Shard(3)
			for _, sh := range []*Shard{had, had3, never} {
				fillNamespace(t, sh, 6, 20)
				fillNamespace(t, sh, 8, 20)
				if sh != never {
					fillNamespace(t, sh, 7, tt.keys)
				}
			}
			if tt.flushed {
				require.NoError(t, had.Flush())
			}
			commit(t, had, func(b *Batch) {
				require.NoError(t, b.DropNamespace(7))
				require.Equal(t, tt.keys == 1, len(b.garbage) == 0, "only a range tombstone needs a compaction")
			})
			commit(t, never, func(b *Batch) {
				require.NoError(t, b.SetRow(machine.TableState, 7, nil, []byte("state")))
			})
			require.Equal(t, hashOf(t, never), hashOf(t, had))
			require.NotEqual(t, hashOf(t, had3), hashOf(t, had), "the same namespace ID in another shard is a different namespace")

			stream := streamOf(t, had)
			require.NoError(t, s.Shard(4).Restore(bytes.NewReader(stream), nil))
			require.Equal(t, hashOf(t, never), hashOf(t, s.Shard(4)))
			require.Less(t, len(stream), 100<<10)

			require.NoError(t, had.Flush())
			again := openStore(t, testConfig(crash(files, rand.New(rand.NewPCG(1, 2)))))
			require.Equal(t, hashOf(t, never), hashOf(t, again.Shard(1)))
			require.NoError(t, again.db.Compact(t.Context(), had.lower, had.upper, false))
			usage, err := again.db.EstimateDiskUsage(had.lower, had.upper)
			require.NoError(t, err)
			require.Less(t, usage, uint64(100<<10), "the disk space was reclaimed")
		})
	}
}

// A batch buffers its events until it commits. DropNamespace must also delete the events that the same batch has written so far, but
// not later events.
func TestDroppingANamespaceDeletesItsEarlierEventsInTheSameBatch(t *testing.T) {
	t.Parallel()
	s := openStore(t, testConfig(vfs.NewMem()))
	commit(t, s.Shard(1), func(b *Batch) {
		require.NoError(t, b.Namespace(1).PutEvent(2, 0, []byte("before")))
		require.NoError(t, b.DropNamespace(1))
		require.NoError(t, b.Namespace(1).PutEvent(3, 0, []byte("after")))
	})
	commit(t, s.Shard(2), func(b *Batch) { require.NoError(t, b.Namespace(1).PutEvent(3, 0, []byte("after"))) })
	require.Equal(t, hashOf(t, s.Shard(2)), hashOf(t, s.Shard(1)))
}

// A batch drops a namespace, writes new rows to it, and then drops another namespace. The new rows must survive.
func TestDropsOfTwoNamespacesInOneBatchAreIndependent(t *testing.T) {
	t.Parallel()
	sh := openStore(t, testConfig(vfs.NewMem())).Shard(1)
	commit(t, sh, func(b *Batch) {
		require.NoError(t, b.DropNamespace(1))
		require.NoError(t, b.SetRow(machine.TableAges, 1, []byte("a"), []byte("later")))
		require.NoError(t, b.DropNamespace(2))
		value, _, err := b.Row(machine.TableAges, 1, []byte("a"))
		require.NoError(t, err)
		require.Equal(t, "later", string(value))
	})
}
