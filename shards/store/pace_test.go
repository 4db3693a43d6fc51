package store

import (
	"bytes"
	"crypto/rand"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

func TestCompactionsAreThrottledWhileBatchesAreBeingCommitted(t *testing.T) {
	const work = 100 * burst
	for name, c := range map[string]struct {
		category vfs.DiskWriteCategory
		commits  uint64 // the number of batches that are committed during each burst of compaction work
		depth    int
		rests    time.Duration
	}{
		"nothing is committed": {compactionFiles, 0, 1, 0},
		"the tree is in shape": {compactionFiles, 1, depthEasy, restMax * work},
		"it is a bit behind":   {compactionFiles, 1, (depthEasy + depthHurried) / 2, restMax * work / 2},
		"it is far behind":     {compactionFiles, 1, depthHurried + 5, 0},
		"values are rewritten": {rewriteFiles, 1, 1, restMax * work},
		"another file":         {vfs.WriteCategoryUnspecified, 1, 1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var commits atomic.Uint64
				files := &pacedFiles{vfs.NewMem(), &pace{commits: &commits, depth: func() int { return c.depth }}}
				file, err := files.Create("table", c.category)
				require.NoError(t, err)

				began := time.Now()
				for range work / burst {
					<-time.After(burst)
					commits.Add(c.commits)
					_, err := file.Write([]byte("block"))
					require.NoError(t, err)
				}
				require.Equal(t, c.rests, time.Since(began)-work)
			})
		})
	}
}

func TestFlushesAreThrottledWhileTheMemTableHasSpace(t *testing.T) {
	const count = 100
	for name, c := range map[string]struct {
		commits uint64
		filled  float64
		closing bool
		pauses  time.Duration
	}{
		"nothing is committed":      {},
		"there is space":            {commits: 1, pauses: count * flushPause},
		"the memtable is filling":   {commits: 1, filled: flushHurried},
		"the store is being closed": {commits: 1, closing: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var commits atomic.Uint64
				files := &pacedFiles{vfs.NewMem(), &pace{commits: &commits, filled: func() float64 { return c.filled }}}
				files.pace.canceled.Store(c.closing)
				table, err := files.Create("1"+tableSuffix, flushFiles)
				require.NoError(t, err)
				blob, err := files.Create("2"+blobSuffix, flushFiles)
				require.NoError(t, err)

				began := time.Now()
				for range count {
					<-time.After(flushBurst)
					for _, file := range []vfs.File{table, blob} { // a pause in one file must not count as work in the other
						commits.Add(c.commits)
						_, err := file.Write([]byte("block"))
						require.NoError(t, err)
					}
				}
				require.Equal(t, c.pauses, time.Since(began)-count*flushBurst)
			})
		})
	}
}

// categories records the write categories of the files that are created.
type categories struct {
	vfs.FS
	seen sync.Map
}

func (c *categories) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	c.seen.Store(category, true)
	return c.FS.Create(name, category)
}

// Pebble does not export its write categories, so this test detects a change to their names.
func TestCompactionsAreRecognizedByTheirWriteCategory(t *testing.T) {
	files := &categories{FS: vfs.NewMem()}
	s := openStore(t, Config{Dir: "store", FS: files})
	for rev := range mvcc.Revision(2) {
		commit(t, s.Shard(1), func(b *Batch) {
			require.NoError(t, b.Namespace(1).PutVersion([]byte("key"), rev+2, encodedPut(nil)))
			require.NoError(t, b.Namespace(1).PutEvent(rev+2, 0, []byte("key")))
		})
		require.NoError(t, s.Flush(t.Context()))
	}
	require.NoError(t, s.db.Compact(t.Context(), shardBound(1), shardBound(2), false))
	for _, category := range []vfs.DiskWriteCategory{compactionFiles, flushFiles} {
		_, seen := files.seen.Load(category)
		require.True(t, seen, category)
	}
}

// heldCompactions blocks compactions when they create a file, until the resume channel is closed.
type heldCompactions struct {
	vfs.FS
	resume        chan struct{}
	tables, blobs atomic.Int32
}

func (h *heldCompactions) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category == compactionFiles {
		if strings.HasSuffix(name, blobSuffix) {
			h.blobs.Add(1)
		} else {
			h.tables.Add(1)
		}
		<-h.resume
	}
	return h.FS.Create(name, category)
}

func TestCloseAndOpenDoNotWaitForCompactions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		files := &heldCompactions{FS: vfs.NewMem(), resume: make(chan struct{})}
		s, err := Open(Config{Dir: "store", FS: files, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		require.NoError(t, err)
		// The compaction moves this value to a blob file. The compaction must be able to finish writing that file.
		commit(t, s.Shard(1), func(b *Batch) { putVersion(t, b, "m", 2, strings.Repeat("v", 1000)) })
		require.NoError(t, s.Flush(t.Context()))
		require.NoError(t, s.KeepValuesApart())
		for rev := mvcc.Revision(3); files.tables.Load() == 0; rev++ {
			commit(t, s.Shard(1), func(b *Batch) {
				putVersion(t, b, "a", rev, "small")
				putVersion(t, b, "z", rev, "small")
			})
			require.NoError(t, s.Flush(t.Context()))
			synctest.Wait()
		}
		before, err := dataFiles(s.db)
		require.NoError(t, err)

		closed := make(chan error)
		go func() { closed <- s.Close() }()
		synctest.Wait()
		close(files.resume)
		require.NoError(t, <-closed)
		require.Positive(t, files.blobs.Load())
		require.NotContains(t, log.String(), "level=ERROR")

		files.resume = make(chan struct{})
		defer close(files.resume)
		files.tables.Store(0)
		s = openStore(t, Config{Dir: "store", FS: files})
		after, err := dataFiles(s.db)
		require.NoError(t, err)
		require.Equal(t, before, after, "the compaction must not have replaced any file")
		synctest.Wait()
		require.Positive(t, files.tables.Load(), "the compaction must start again")
	})
}

func TestFlushedValuesDoNotCountAsCompacted(t *testing.T) {
	s := openStore(t, Config{Dir: "store", FS: vfs.NewMem()})
	require.NoError(t, s.KeepValuesApart())
	value := make([]byte, 100_000)
	_, _ = rand.Read(value)
	commit(t, s.Shard(1), func(b *Batch) {
		require.NoError(t, b.Namespace(1).PutVersion([]byte("key"), 2, encodedPut(value)))
	})
	require.NoError(t, s.Flush(t.Context()))
	require.Greater(t, s.Metrics().FlushedBytes, uint64(len(value)))
	require.Less(t, s.Metrics().CompactedBytes, uint64(len(value)/10))
}
