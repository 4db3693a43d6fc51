package store

import (
	"bytes"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/store/internal/rowcache"
	"github.com/flotillakv/flotilla/tenancy"
)

// seenState is a view together with its expected contents.
type seenState struct {
	view     *View
	versions map[versionID]string
	present  mvcc.Revision
}

func (s *seenState) require(t require.TestingT, ns tenancy.NamespaceID, key string, at mvcc.Revision) {
	want := (&model{versions: s.versions}).version(ns, key, at)
	for _, which := range []string{"first", "second"} { // the second read may hit the cache entry from the first
		rev, value, ok, err := s.view.NamespaceAt(ns, s.present).Version([]byte(key), at)
		require.NoError(t, err)
		require.Equal(t, want != nil, ok, "%s read of %s at %d", which, key, at)
		if ok {
			require.Equal(t, want.Rev, rev)
			require.Equal(t, want.Value, string(value))
		}
	}
}

// The version cache never changes what a view or batch reads. The test keeps reading views of several states while it changes the store.
// It opens, commits and discards batches, deletes versions, drops and rewrites namespaces, and restores snapshots. The cache has space
// for only a few keys.
func TestVersionCacheDoesNotChangeReadResults(t *testing.T) {
	t.Parallel()
	keys := []string{"a", "b", "c", "d", "e", "f"}
	namespaces := []tenancy.NamespaceID{1, 2}
	remembered := 0
	defer func() { require.Positive(t, remembered) }()
	rapid.Check(t, func(t *rapid.T) {
		s, err := Open(testConfig(vfs.NewMem()))
		require.NoError(t, err)

		s.newest = rowcache.NewVersions(rowcache.PageBytes)
		sh, rev := s.Shard(1), mvcc.Revision(1)
		stored := map[versionID]string{}
		var views []*seenState
		look := func() {
			for _, v := range views {
				ns, key := rapid.SampledFrom(namespaces).Draw(t, "namespace"), rapid.SampledFrom(keys).Draw(t, "key")
				v.require(t, ns, key, mvcc.Revision(rapid.Uint64Range(1, uint64(rev)+1).Draw(t, "at")))
				v.require(t, ns, key, v.present)
			}
		}

		open := func() {
			if len(views) == 3 {
				require.NoError(t, views[0].view.Close())
				views = views[1:]
			}
			seen := newModel()
			maps.Copy(seen.versions, stored)
			views = append(views, &seenState{sh.NewView(), seen.versions, rev})
		}

		for range rapid.IntRange(1, 12).Draw(t, "batches") {
			open()
			b, after := sh.NewBatch(), newModel()
			maps.Copy(after.versions, stored)
			for range rapid.IntRange(1, 8).Draw(t, "operations") {
				ns, key := rapid.SampledFrom(namespaces).Draw(t, "namespace"), rapid.SampledFrom(keys).Draw(t, "key")
				if w, ok := b.Namespace(ns).(*namespaceBatch); ok {
					if at, value, ok := w.Cached([]byte(key)); ok {
						want := after.version(ns, key, rev)
						require.NotNil(t, want)
						require.Equal(t, []string{fmt.Sprint(want.Rev), want.Value}, []string{fmt.Sprint(at), string(value)})

						remembered++
					}
				}
				asked := mvcc.Revision(rapid.Uint64Range(1, uint64(rev)+1).Draw(t, "asked"))
				found, value, ok, err := b.Namespace(ns).Version([]byte(key), asked)
				require.NoError(t, err)
				if want := after.version(ns, key, asked); want != nil || ok {
					require.NotNil(t, want)
					require.Equal(t, []string{fmt.Sprint(want.Rev), want.Value}, []string{fmt.Sprint(found), string(value)})
				}

				switch rapid.SampledFrom([]string{"put", "put", "put", "remove", "store", "drop"}).Draw(t, "operation") {
				case "put":
					rev++
					value := strings.Repeat(fmt.Sprint(rev%10), rapid.SampledFrom([]int{1, 15_000, 30_000}).Draw(t, "bytes"))
					require.NoError(t, b.Namespace(ns).PutVersion([]byte(key), rev, []byte(value)))
					after.versions[versionID{ns, key, rev}] = value
				case "remove":
					if v := after.version(ns, key, rev); v != nil {
						require.NoError(t, b.Namespace(ns).DeleteVersion([]byte(key), v.Rev, 0))

						delete(after.versions, versionID{ns, key, v.Rev})
					}
				case "store":
					rev++
					require.NoError(t, b.StoreVersion(ns, []byte(key), rev, []byte("moved")))
					after.versions[versionID{ns, key, rev}] = "moved"
				case "drop":
					if rapid.IntRange(0, 3).Draw(t, "really") == 0 {
						require.NoError(t, b.DropNamespace(ns))
						require.NoError(t, b.ReopenNamespace(ns))

						after.drop(ns)
					}
				}
				look()
			}
			if rapid.IntRange(0, 3).Draw(t, "give up") > 0 {
				require.NoError(t, b.Commit())

				stored = after.versions
				open()
				look()
			}
			require.NoError(t, b.Close())
			look()
			if rapid.IntRange(0, 4).Draw(t, "restore") == 0 {
				other := s.Shard(2)
				b := other.NewBatch()
				require.NoError(t, b.Namespace(1).PutVersion([]byte("a"), 1, []byte("restored")))
				require.NoError(t, b.Commit())
				require.NoError(t, b.Close())

				var stream bytes.Buffer
				snapshot := other.Snapshot()
				require.NoError(t, snapshot.WriteTo(&stream, nil))
				require.NoError(t, snapshot.Close())
				require.NoError(t, sh.Restore(&stream, nil))
				stored = map[versionID]string{{1, "a", 1}: "restored"}
				require.NoError(t, other.Destroy())

				open()
				look()
			}
		}
		for _, v := range views {
			require.NoError(t, v.view.Close())
		}
		require.NoError(t, s.Close())
	})
}

// A reader that fills the cache must not reinsert a version that a writer has replaced in the meantime.
func TestReadersDoNotReinsertOldVersionsIntoTheCache(t *testing.T) {
	t.Parallel()
	s := openStore(t, testConfig(vfs.NewMem()))
	s.newest = rowcache.NewVersions(rowcache.PageBytes)
	sh, key := s.Shard(1), []byte("k")
	const writes = 2000
	var readers sync.WaitGroup
	var acknowledged atomic.Uint64
	commit(t, sh, func(b *Batch) { putVersion(t, b, "k", 1, "1") })

	for range 3 {
		readers.Go(func() {
			for seen := mvcc.Revision(0); seen < writes; {
				least := mvcc.Revision(acknowledged.Load())
				view := sh.NewView()
				present, _, _, err := view.Namespace(1).Version(key, writes) // bypasses the version cache
				rev, value, ok, newestErr := view.NamespaceAt(1, present).Version(key, present)
				if err != nil || newestErr != nil || !ok || rev != present || rev < least || string(value) != fmt.Sprint(rev) {
					t.Errorf("read %d %q, the view has %d, and %d was written: %v %v", rev, value, present, least, err, newestErr)
					rev = writes
				}

				seen = max(seen, rev)
				_ = view.Close()
			}
		})
	}
	prefix := appendRow(nil, 1, 1, machine.TableVersions, key)
	for rev := mvcc.Revision(2); rev <= writes; rev++ {
		commit(t, sh, func(b *Batch) { putVersion(t, b, "k", rev, fmt.Sprint(rev)) })
		s.newest.Remove(s.recents.hash(prefix), prefix, nil) // simulate an eviction
		acknowledged.Store(uint64(rev))
	}

	readers.Wait()
}

// Dropping a namespace invalidates its cached versions, but not those of other namespaces.
func TestDroppingANamespaceInvalidatesItsCachedVersions(t *testing.T) {
	t.Parallel()
	s := openStore(t, testConfig(vfs.NewMem()))
	s.newest = rowcache.NewVersions(rowcache.PageBytes)
	sh := s.Shard(1)
	known := func(ns tenancy.NamespaceID) bool {
		prefix := appendRow(nil, 1, ns, machine.TableVersions, []byte("k"))
		var buffer []byte
		seen := sh.newest().Stamp()
		_, _, ok := s.newest.Find(&seen, &buffer, s.recents.hash(prefix), prefix, 9)
		return ok
	}

	put := func(ns tenancy.NamespaceID) {
		commit(t, sh, func(b *Batch) { require.NoError(t, b.Namespace(ns).PutVersion([]byte("k"), 5, []byte("v"))) })
	}
	put(1)
	put(2)
	require.True(t, known(1))

	commit(t, sh, func(b *Batch) { require.NoError(t, b.DropNamespace(1)) })
	require.False(t, known(1))
	require.True(t, known(2))
	for ns := range tenancy.NamespaceID(rowcache.DroppedMax) {
		sh.newest().Drop(droppedNamespace(appendRow(nil, 1, ns+10, machine.TableVersions, nil)[:namespaceBytes]))
	}
	require.False(t, known(1), "the row stays invalid after its namespace has left the list of dropped namespaces")

	put(2)
	require.True(t, known(2))
}
