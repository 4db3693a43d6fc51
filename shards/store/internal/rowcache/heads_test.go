package rowcache

import (
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

// The cache returns a key's metadata (an mvcc.Head) exactly as it was stored, for any field values.
func TestKeyMetadataCachePreservesAllFields(t *testing.T) {
	t.Parallel()
	h := NewHeads(1 << 20)
	rapid.Check(t, func(r *rapid.T) {
		mod := rapid.Uint64().Draw(r, "mod")
		head := mvcc.Head{
			Exists: true, ModRevision: mvcc.Revision(mod), CreateRevision: mvcc.Revision(rapid.Uint64Max(mod).Draw(r, "create")),
			Version: rapid.Uint64().Draw(r, "version"), Lease: rapid.Int64().Draw(r, "lease"),
			ValueBytes: rapid.IntMin(0).Draw(r, "value bytes"),
		}
		key := Key{tag: rapid.Uint64().Draw(r, "tag"), hash: rapid.Uint64().Draw(r, "hash")}
		h.Put(key, head)
		found, ok := h.Find(key)
		require.True(r, ok)
		require.Equal(r, head, found)
	})
}
