package store

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

const scrubKeys = 60

// scrubValue returns an incompressible value for a key and a revision. For every third key, the value is large enough to be
// stored in a blob file.
func scrubValue(key int, rev mvcc.Revision) string {
	value := make([]byte, []int{250, 90, 90}[key%3])
	_, _ = rand.NewChaCha8([32]byte{byte(key), byte(rev)}).Read(value)
	return string(value)
}

func scrubConfig(files vfs.FS) Config {
	cfg := smallConfig(files)
	cfg.blobBytesMin = blobBytesDefault
	return cfg
}

func flushScrubKeys(t *testing.T, s *Store) {
	t.Helper()
	commit(t, s.Shard(1), func(b *Batch) {
		for i := range 2 * scrubKeys {
			putVersion(t, b, fmt.Sprint(100+i/2), mvcc.Revision(1+i%2), scrubValue(i/2, mvcc.Revision(1+i%2)))
		}
	})
	require.NoError(t, s.Flush(t.Context()))
}

// newScrubImage returns the files of a store that has every kind of block. It has a table with data blocks, value blocks and a
// filter, and a blob file with several blocks.
func newScrubImage(t *testing.T) image {
	t.Helper()
	files := vfs.NewMem()
	s := openStore(t, scrubConfig(files))
	flushScrubKeys(t, s)
	require.NoError(t, s.Scrub(t.Context(), unpaced))
	require.NoError(t, s.Close())
	return contents(t, files, "data")
}

// offsets returns the offsets in a file at which a test flips bits. They are closer together near the end of the file, where the
// small blocks and the footer are.
func offsets(size, stride int) (list []int) {
	if os.Getenv("FLOTILLA_SLOW_TESTS") != "" {
		stride = 1
	}
	for at := size - 1; at >= 0; at -= min(1+(size-at)/8, stride) {
		list = append(list, at)
	}
	return list
}

func TestScrubFindsFlippedBits(t *testing.T) {
	t.Parallel()
	im := newScrubImage(t)
	files := im.files(t)
	s := openStore(t, scrubConfig(files))
	for _, suffix := range []string{tableSuffix, blobSuffix} {
		intact, name := im[im.last(suffix)], "999999"+suffix
		for _, at := range offsets(len(intact), 23) {
			writeFile(t, files, s.path(name), []byte(flip(intact, at, at%8)))
			var damage *DamagedError
			require.ErrorAs(t, s.scrubFile(t.Context(), files, name, uint64(len(intact)), unpaced), &damage, "byte %d of %d", at, len(intact))
			require.Equal(t, s.path(name), damage.File)
		}
	}
	require.NoError(t, s.Scrub(t.Context(), unpaced), "the database does not use those files")
}

func TestScrubFindsLostFiles(t *testing.T) {
	t.Parallel()
	im := newScrubImage(t)
	for _, part := range []string{tableSuffix, blobSuffix} {
		for _, fault := range []string{"deleted", "truncated", "unreadable", "out of descriptors"} {
			files, name := im.files(t), im.last(part)
			var failing atomic.Bool
			s := openStore(t, scrubConfig(errorfs.Wrap(files, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if !failing.Load() || op.Path != name {
					return nil
				}
				return map[string]error{"unreadable": syscall.EIO, "out of descriptors": syscall.EMFILE}[fault]
			}))))
			switch failing.Store(true); fault {
			case "deleted":
				require.NoError(t, files.Remove(name))
			case "truncated":
				writeFile(t, files, name, []byte(im[name][:10]))
			}
			require.Error(t, s.Scrub(t.Context(), unpaced))
			if failing.Store(false); fault == "out of descriptors" {
				require.Nil(t, s.Damage())
			} else {
				require.Equal(t, name, s.Damage().File, fault)
			}
		}
	}
}

func TestScrubIgnoresFilesThatAreReplacedWhileItRuns(t *testing.T) {
	t.Parallel()
	s := openStore(t, scrubConfig(newScrubImage(t).files(t)))
	destroyed := false
	require.NoError(t, s.Scrub(t.Context(), func(int) error {
		if !destroyed {
			destroyed = true
			require.NoError(t, s.Shard(1).Destroy())
			s.db.TestOnlyWaitForCleaning()
		}
		return nil
	}))
	require.Nil(t, s.Damage())
}

func TestCancelledScrubIgnoresADeletedFile(t *testing.T) {
	t.Parallel()
	s := openStore(t, scrubConfig(newScrubImage(t).files(t)))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	require.ErrorIs(t, s.Scrub(ctx, func(int) error {
		if ctx.Err() == nil {
			require.NoError(t, s.Shard(1).Destroy())
			s.db.TestOnlyWaitForCleaning()
			cancel()
		}
		return nil // the scrub continues with the next file, which is gone
	}), context.Canceled)
	require.Nil(t, s.Damage())
}

// readScrubKeys reads the keys through one view, with lookups and with scans in both directions, and returns the errors. A read
// that succeeds must be correct and complete.
func readScrubKeys(t *testing.T, s *Store) (errs []error) {
	t.Helper()
	view := s.Shard(1).NewView()
	defer func() { _ = view.Close() }() // Close would repeat the read errors
	for rev := mvcc.Revision(1); rev <= 2; rev++ {
		for key := 0; key < scrubKeys; key += 14 {
			_, value, _, err := view.Namespace(1).Version(fmt.Append(nil, 100+key), rev)
			if errs = append(errs, err); err == nil {
				require.Equal(t, scrubValue(key, rev), string(value))
			}
		}

		descending := rev == 1
		it, count := view.Namespace(1).Versions(nil, nil, rev, descending), 0
		var err error
		for ; err == nil && it.Next(); count++ {
			key := map[bool]int{false: count, true: scrubKeys - 1 - count}[descending]
			var value []byte
			if value, err = it.Value(); err == nil {
				require.Equal(t, scrubValue(key, rev), string(value))
			}
		}

		if err = errors.Join(err, it.Close()); err == nil {
			require.Equal(t, scrubKeys, count)
		}
		errs = append(errs, err)
	}
	return errs
}

// A read of a corrupt file must return either the correct data or an error that identifies the file (invariant S7).
func TestReadOfADamagedFileFailsAndNamesTheFile(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		im := newScrubImage(t)
		for _, name := range []string{im.last(tableSuffix), im.last(blobSuffix)} {
			failed := 0
			for _, at := range offsets(len(im[name]), 1500) {
				s := openStore(t, scrubConfig(im.with(name, flip(im[name], at, at%8)).files(t)))
				for _, err := range readScrubKeys(t, s) {
					if err != nil {
						failed++
						require.True(t, s.NoteDamage(err), "byte %d of %s: %v", at, name, err)
						require.Equal(t, name, s.Damage().File)
					}
				}
				require.NoError(t, s.Close())
			}
			require.Positive(t, failed)
		}
	})
}

// By default, Pebble retries failed compactions and failed statistics collection in a tight loop. The store must make it back
// off. The fake clock advances only when all goroutines are idle, so a tight loop would also make this test hang.
func TestPebbleBackgroundWorkBacksOffIfAFileIsDamaged(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		im := newScrubImage(t)
		name := im.last(tableSuffix)
		for _, at := range []int{10, len(im[name]) - 1} { // damage a data block in one run, and the footer in the other
			s := openStore(t, scrubConfig(im.with(name, flip(im[name], at, 0)).files(t)))
			for range s.opts.L0CompactionThreshold {
				flushScrubKeys(t, s)
			}
			<-s.Damaged()
			before := s.db.Metrics().Compact.FailedCount
			<-time.After(2*compactionBackoff + time.Second)
			require.InDelta(t, 2, s.db.Metrics().Compact.FailedCount-before, 1)
			var err error
			for err == nil { // the store must reject writes before Pebble would block them forever
				b := s.Shard(1).NewBatch()
				putVersion(t, b, "100", 3, "")
				err = errors.Join(b.Commit(), b.Close())
				require.NoError(t, s.Flush(t.Context()))
			}
			require.Equal(t, s.Damage(), s.asDamage(err))
			require.NoError(t, s.Close())
		}
	})
}

func TestBlobRewriteSurvivesDamage(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		im := newScrubImage(t)
		name := im.last(blobSuffix)
		s := openStore(t, scrubConfig(im.with(name, flip(im[name], 100, 0)).files(t)))
		// Overwrite most values, but not the damaged value, until Pebble tries to rewrite the blob file.
		for round := 0; s.Damage() == nil; round++ {
			require.Less(t, round, 5)
			commit(t, s.Shard(1), func(b *Batch) {
				for i := 2; i < 2*scrubKeys; i++ {
					putVersion(t, b, fmt.Sprint(100+i/2), mvcc.Revision(1+i%2), "")
				}
			})
			require.NoError(t, s.db.Compact(t.Context(), s.Shard(1).lower, s.Shard(1).upper, false))
			<-time.After(time.Minute)
		}
		require.Equal(t, name, s.Damage().File)
	})
}
