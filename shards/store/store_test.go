package store

import (
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// These are the timeout and the polling interval for conditions that depend on background work.
const (
	waitMax  = 30 * time.Second
	waitTick = 5 * time.Millisecond
)

// testConfig returns the configuration for a small store on the given file system.
func testConfig(files vfs.FS) Config {
	return Config{Dir: "data", FS: files, CacheBytes: 1 << 20, MemTableBytes: memTableBytesMin, blobBytesMin: 2, blobAge: 1, fewRows: 3}
}

// openStore opens a store and closes it when the test ends.
func openStore(tb testing.TB, cfg Config) *Store {
	tb.Helper()
	s, err := Open(cfg)
	require.NoError(tb, err)
	require.NoError(tb, s.KeepValuesApart())
	tb.Cleanup(func() {
		if !tb.Failed() { // after a failure, views may still be open, and Close would wait for them
			require.NoError(tb, s.Close())
		}
	})
	return s
}

// commit applies f to a shard as one batch.
func commit(tb testing.TB, sh *Shard, f func(b *Batch)) {
	tb.Helper()
	b := sh.NewBatch()
	f(b)
	require.NoError(tb, b.Commit())
	require.NoError(tb, b.Close())
}

func putVersion(tb testing.TB, b *Batch, key string, rev mvcc.Revision, value string) {
	tb.Helper()
	require.NoError(tb, b.Namespace(1).PutVersion([]byte(key), rev, []byte(value)))
}

// setApplied records the number of the last batch within the batch itself, as the state machine does (invariant R1).
func setApplied(tb testing.TB, b *Batch, index int) {
	tb.Helper()
	require.NoError(tb, b.SetRow(machine.TableState, 0, []byte("applied"), fmt.Appendf(nil, "%d", index)))
}
