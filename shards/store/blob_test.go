package store

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

// valuesAt reads the values of all keys in a view, in one direction.
func valuesAt(t *testing.T, view *View, at mvcc.Revision, descending bool) (values []string) {
	t.Helper()
	it := view.NamespaceAt(1, at).Versions(nil, nil, at, descending)
	for it.Next() {
		value, err := it.Value()
		require.NoError(t, err)
		values = append(values, string(value))
	}
	require.NoError(t, it.Close())
	return values
}

// Pebble's value separation, which keeps values in blob files, can be enabled on an existing store. The existing data stays
// readable, but a release that predates blob files can no longer open the store.
func TestEnablingValueSeparation(t *testing.T) {
	t.Parallel()
	files := vfs.NewMem()
	old, err := Open(testConfig(files))
	require.NoError(t, err)
	write := func(s *Store, rev mvcc.Revision) {
		commit(t, s.Shard(1), func(b *Batch) {
			for i := range 50 {
				putVersion(t, b, fmt.Sprintf("%02d", i), rev, fmt.Sprint(rev, " of ", i, strings.Repeat(".", 500)))
			}
		})
		require.NoError(t, s.Shard(1).Flush())
	}
	write(old, 1)
	require.Zero(t, old.db.Metrics().BlobFiles.LiveCount)
	require.NoError(t, old.Close())
	require.NoError(t, rejectNewer(files, "data/db", formatPebble), "a downgrade is still possible at this point")

	s := openStore(t, testConfig(files))
	write(s, 2)
	require.NotZero(t, s.db.Metrics().BlobFiles.LiveCount)
	require.NoError(t, s.db.Compact(t.Context(), shardBound(1), shardBound(2), false))
	require.NoError(t, s.Close())
	var newer *NewerFormatError
	require.ErrorAs(t, rejectNewer(files, "data/db", formatPebble), &newer)
	require.Equal(t, NewerFormatError{What: "database in the data directory", Stored: uint32(formatBlobs), Supported: uint32(formatPebble)}, *newer)

	s = openStore(t, testConfig(files))
	view := s.Shard(1).NewView()
	defer func() { require.NoError(t, view.Close()) }()
	for _, rev := range []mvcc.Revision{1, 2} {
		values := valuesAt(t, view, rev, false)
		require.Len(t, values, 50)
		for i, value := range values {
			require.Equal(t, fmt.Sprint(rev, " of ", i, strings.Repeat(".", 500)), value)
		}
	}
}

// A store with a low write rate does not accumulate one blob file per flush, even if each flush writes a value that is never
// overwritten.
func TestLowWriteRateDoesNotAccumulateBlobFiles(t *testing.T) {
	t.Parallel()
	const flushes = 60
	s := openStore(t, testConfig(vfs.NewMem()))
	for rev := mvcc.Revision(1); rev <= flushes; rev++ {
		commit(t, s.Shard(1), func(b *Batch) {
			for _, key := range []string{"0", fmt.Sprint(rev), "z"} { // make the flushed tables overlap, as they do on a real node
				putVersion(t, b, key, rev, strings.Repeat(".", 500))
			}
		})
		require.NoError(t, s.Shard(1).Flush())
		_, err := s.Reclaim(t.Context(), false)
		require.NoError(t, err)
		if rev%4 == 0 { // compact explicitly, to make the timing deterministic
			require.NoError(t, s.db.Compact(t.Context(), shardBound(1), shardBound(2), false))
		}
	}
	require.LessOrEqual(t, s.db.Metrics().BlobFiles.LiveCount, uint64(2*fewBlobFilesMax))
	view := s.Shard(1).NewView()
	defer func() { require.NoError(t, view.Close()) }()
	require.Len(t, valuesAt(t, view, flushes, false), flushes+2)
}

// Range reads use cached values, but never from a version that is newer than the reader's view of the store.
func TestRangeReadIgnoresCachedValuesNewerThanItsView(t *testing.T) {
	t.Parallel()
	cfg := testConfig(vfs.NewMem())
	cfg.CacheBytes = 2 * newestCacheMin
	s := openStore(t, cfg)
	write := func(rev mvcc.Revision) {
		commit(t, s.Shard(1), func(b *Batch) {
			for _, key := range []string{"a", "b", "c"} {
				putVersion(t, b, key, rev, fmt.Sprint(key, rev))
			}
		})
		require.NoError(t, s.Shard(1).Flush())
	}
	write(1)
	before := s.Shard(1).NewView()
	defer func() { require.NoError(t, before.Close()) }()
	write(2)
	after := s.Shard(1).NewView()
	defer func() { require.NoError(t, after.Close()) }()

	it := after.NamespaceAt(1, 2).Versions(nil, nil, 2, false)
	require.True(t, it.Next())
	iterator, ok := it.(*versionIterator)
	require.True(t, ok)
	_, ok = after.remembered(&iterator.apart, iterator.it.Key(), 2)
	require.True(t, ok, "nothing is cached, so the test would prove nothing")
	require.NoError(t, it.Close())
	for _, view := range []struct {
		*View
		at   mvcc.Revision
		want []string
	}{{before, 1, []string{"a1", "b1", "c1"}}, {after, 1, []string{"a1", "b1", "c1"}}, {after, 2, []string{"a2", "b2", "c2"}}} {
		require.Equal(t, view.want, valuesAt(t, view.View, view.at, false))
		down := valuesAt(t, view.View, view.at, true)
		require.Equal(t, view.want, []string{down[2], down[1], down[0]})
	}
}
