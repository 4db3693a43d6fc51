package store

import (
	"context"
	"fmt"
	"math"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/store/internal/rowcache"
)

// After any sequence of writes, deletions, discarded batches and Destroy calls, the Head method returns the metadata of a key's newest
// version. The cache has only a few buckets, so that keys evict each other.
func TestHeadMethodReturnsTheMetadataOfAKeysNewestVersion(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(r *rapid.T) {
		s, err := Open(testConfig(vfs.NewMem()))
		require.NoError(r, err)
		s.heads = rowcache.NewTinyHeads(rapid.SampledFrom([]int{1, 4}).Draw(r, "buckets"))
		sh := s.Shard(1)
		rev := mvcc.Revision(1)
		stored := map[string][]mvcc.Revision{} // the committed revisions of each key
		for range rapid.IntRange(1, 8).Draw(r, "batches") {
			b := sh.NewBatch()
			ns := b.Namespace(1)
			pending := map[string][]mvcc.Revision{}
			for key, revs := range stored {
				pending[key] = append([]mvcc.Revision(nil), revs...)
			}

			for range rapid.IntRange(1, 20).Draw(r, "operations") {
				key := fmt.Sprint("key", rapid.IntRange(0, 40).Draw(r, "key"))
				switch kind := rapid.SampledFrom([]string{"put", "put", "put", "delete", "purge newest"}).Draw(r, "kind"); {
				case kind == "put":
					rev++
					value := rapid.SliceOfN(rapid.Byte(), 0, 5).Draw(r, "value")
					require.NoError(r, ns.PutVersion([]byte(key), rev, encodedPut(value)))

					pending[key] = append(pending[key], rev)
				case kind == "delete":
					rev++
					require.NoError(r, ns.PutVersion([]byte(key), rev, []byte{tombstoneKind}))
					pending[key] = append(pending[key], rev)
				case len(pending[key]) > 0:
					last := len(pending[key]) - 1
					require.NoError(r, ns.DeleteVersion([]byte(key), pending[key][last], 0))

					pending[key] = pending[key][:last]
				}
				requireHead(r, ns, key)
			}
			switch rapid.SampledFrom([]string{"commit", "commit", "give up"}).Draw(r, "end") {
			case "commit":
				require.NoError(r, b.Commit())

				stored = pending
			case "give up":
			}
			require.NoError(r, b.Close())
			check := sh.NewBatch()
			for key := range pending {
				requireHead(r, check.Namespace(1), key)
			}
			require.NoError(r, check.Close())
		}
		require.NoError(r, sh.Destroy())

		b := sh.NewBatch()
		for key := range stored {
			head, err := b.Namespace(1).Head([]byte(key))
			require.NoError(r, err)
			require.Zero(r, head, "a destroyed shard has no heads")
		}
		require.NoError(r, b.Close())
		require.NoError(r, s.Close())
	})
}

// The head cache holds the metadata of each key's newest version. A discarded batch must evict the entries that it wrote, before it
// frees the memory that holds their keys. The batches of other shards reuse that memory immediately.
func TestDiscardedBatchEvictsTheKeyMetadataThatItCached(t *testing.T) {
	t.Parallel()
	cfg := testConfig(vfs.NewMem())
	cfg.HeadBytes = 16 << 20
	s := openStore(t, cfg)
	ctx, stop := context.WithCancel(t.Context())
	var others sync.WaitGroup
	for shard := range uint64(3) {
		others.Go(func() {
			for ctx.Err() == nil {
				b := s.Shard(2 + shard).NewBatch()
				for i := range 5000 {
					if err := b.Namespace(1).PutVersion(fmt.Appendf(nil, "other-%d", i), 2, encodedPut(nil)); err != nil {
						t.Errorf("put: %v", err)
					}
				}

				if err := b.Close(); err != nil {
					t.Errorf("close: %v", err)
				}
			}
		})
	}

	sh := s.Shard(1)
	const keys = 20_000
	for range 5 {
		b := sh.NewBatch()
		for i := range keys {
			require.NoError(t, b.Namespace(1).PutVersion(fmt.Appendf(nil, "key-%d", i), 2, encodedPut(nil)))
		}
		require.NoError(t, b.Close())

		b = sh.NewBatch()
		for i := range keys {
			head, err := b.Namespace(1).Head(fmt.Appendf(nil, "key-%d", i))
			require.NoError(t, err)
			require.Zero(t, head)
		}
		require.NoError(t, b.Close())
	}

	stop()
	others.Wait()
}

// If the metadata of a key's newest version is cached, the Head method does not read from Pebble.
func TestCachedVersionMetadataNeedsNoStorageRead(t *testing.T) {
	t.Parallel()
	s := openStore(t, testConfig(vfs.NewMem()))
	sh := s.Shard(1)
	commit(t, sh, func(b *Batch) {
		require.NoError(t, b.Namespace(1).PutVersion([]byte("k"), 7, encodedPut([]byte("value"))))
	})
	b := sh.NewBatch()
	defer func() { require.NoError(t, b.Close()) }()
	head, err := b.Namespace(1).Head([]byte("k"))
	require.NoError(t, err)
	require.Equal(t, mvcc.Head{Exists: true, ModRevision: 7, CreateRevision: 3, Version: 2, Lease: -4, ValueBytes: 5}, head)
	require.Nil(t, b.committed.all, "no iterator was opened")
}

const tombstoneKind = 2

// encodedPut encodes a stored version with create revision 3, version 2 and lease -4.
func encodedPut(value []byte) []byte { return append([]byte{1, 3, 2, 7}, value...) }

func requireHead(t require.TestingT, ns mvcc.Writer, key string) {
	rev, stored, ok, err := ns.Version([]byte(key), math.MaxUint64)
	require.NoError(t, err)
	var expected mvcc.Head
	if ok {
		expected, err = mvcc.HeadOf(rev, stored)
		require.NoError(t, err)
	}
	head, err := ns.Head([]byte(key))
	require.NoError(t, err)
	require.Equal(t, expected, head)
}

func TestReservingSpaceKeepsABatchsEarlierWrites(t *testing.T) {
	t.Parallel()
	sh := openStore(t, testConfig(vfs.NewMem())).Shard(1)
	b := sh.NewBatch()
	w := b.Namespace(1)
	keys := []string{"before", "after"}
	for i, key := range keys {
		require.NoError(t, w.PutVersion([]byte(key), 2, encodedPut([]byte(key))))
		require.NoError(t, w.PutEvent(2, uint32(i), []byte(key)))
		require.NoError(t, (&namespaceBatch{b, 1}).Reserve(100_000, 1<<20, 8<<20))
	}
	require.NoError(t, b.Commit())
	require.NoError(t, b.Close())
	view := sh.NewView()
	events := view.Namespace(1).Events(2, 0)
	for _, key := range keys {
		_, stored, _, err := view.Namespace(1).Version([]byte(key), 2)
		require.NoError(t, err)
		require.Equal(t, encodedPut([]byte(key)), stored)
		require.True(t, events.Next())
	}
	require.False(t, events.Next())
	require.NoError(t, events.Close())
	require.NoError(t, view.Close())
}
