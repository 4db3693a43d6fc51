package store

import (
	"fmt"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

var firstVersion = []byte{1, 1, 1, 0, 'v'}

// seeksOf returns how many seeks a batch has made in the store's committed data.
func seeksOf(b *Batch) (seeks int) {
	for _, it := range []*pebble.Iterator{b.committed.all, b.committed.flushed} {
		if it != nil {
			seeks += it.Stats().ForwardSeekCount[pebble.InterfaceCall]
		}
	}
	return seeks
}

func TestLookupsOfSortedMissingKeysNeedFewSeeks(t *testing.T) {
	t.Parallel()
	sh := openStore(t, testConfig(vfs.NewMem())).Shard(1)
	commit(t, sh, func(b *Batch) {
		for i := range 1000 {
			head, err := b.Namespace(1).Head(fmt.Appendf(nil, "key-%04d", i))
			require.NoError(t, err)
			require.False(t, head.Exists)
		}
		require.Less(t, seeksOf(b), 20)
	})
}

func TestCachedEmptyKeyRangesDoNotHideExistingKeys(t *testing.T) {
	t.Parallel()
	sh := openStore(t, testConfig(vfs.NewMem())).Shard(1)
	key := rapid.Map(rapid.SliceOfN(rapid.SampledFrom([]byte{0, versionSuffixBytes, 'a', 0xff}), 1, 3), func(b []byte) string { return string(b) })
	var ns tenancy.NamespaceID
	rapid.Check(t, func(rt *rapid.T) {
		ns++
		exists := map[string]bool{}
		for range 3 {
			func() {
				b := sh.NewBatch()
				defer func() { require.NoError(rt, b.Close()) }()
				keys := rapid.SliceOfNDistinct(key, 20, 40, rapid.ID).Draw(rt, "keys")
				slices.Sort(keys)

				for _, k := range slices.Concat(keys, keys) { // the second pass sees the batch's own writes
					head, err := b.Namespace(ns).Head([]byte(k))
					require.NoError(rt, err)
					require.Equal(rt, exists[k], head.Exists, "key %q", k)
					if !exists[k] && rapid.IntRange(0, 7).Draw(rt, "put") == 7 {
						require.NoError(rt, b.Namespace(ns).PutVersion([]byte(k), 1, firstVersion))

						exists[k] = true
					}
				}
				require.NoError(rt, b.Commit())
			}()
		}
	})
}

func TestPurgingOldVersionsNeedsOneSeekPerKey(t *testing.T) {
	t.Parallel()
	sh := openStore(t, testConfig(vfs.NewMem())).Shard(1)
	const keys, last = 4, 201
	commit(t, sh, func(b *Batch) {
		for rev := mvcc.Revision(2); rev <= last; rev++ {
			key := []byte{'a' + byte(rev%keys)}
			require.NoError(t, b.Namespace(1).PutVersion(key, rev, firstVersion))
			require.NoError(t, b.Namespace(1).PutEvent(rev, 0, key))
		}
	})
	commit(t, sh, func(b *Batch) {
		result, err := mvcc.Purge(b.Namespace(1), &mvcc.State{Revision: last, CompactRevision: last}, last)
		require.NoError(t, err)
		require.Equal(t, mvcc.PurgeResult{Versions: last - 1 - keys, Events: last - 1, Done: true}, result)
		require.Equal(t, keys, seeksOf(b))
	})
}
