package store

import (
	"strconv"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/machine"
)

// A view's point lookups, which may skip the memtables, see the same data as its scans. One goroutine increments a row and
// another flushes, while views read the row both ways.
func TestPointLookupsSeeTheSameDataAsScans(t *testing.T) {
	t.Parallel()
	s := openStore(t, testConfig(vfs.NewMem()))
	sh := s.Shard(1)
	const rounds = 3000
	stop := make(chan struct{})
	var background sync.WaitGroup
	background.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
				_ = s.Flush(t.Context())
			}
		}
	})

	background.Go(func() {
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			default:
				b := sh.NewBatch()
				_ = b.SetRow(machine.TableAges, 1, nil, strconv.AppendInt(nil, int64(i), 10))
				_ = b.Commit()
				_ = b.Close()
			}
		}
	})

	last := -1
	for range rounds {
		view := sh.NewView()
		value, found, err := view.Row(machine.TableAges, 1, nil)
		require.NoError(t, err)
		looked := string(value)
		scan := view.Rows(machine.TableAges, 1, nil, nil)
		require.Equal(t, found, scan.Next())
		if found {
			value, err = scan.Value()
			require.NoError(t, err)
			require.Equal(t, string(value), looked)

			now, err := strconv.Atoi(looked)
			require.NoError(t, err)
			require.GreaterOrEqual(t, now, last, "a later view shows an earlier state")
			last = now
		}
		require.NoError(t, scan.Close())
		require.NoError(t, view.Close())
	}

	close(stop)
	background.Wait()
}

// The "recents" type tracks the keys that may be in a memtable, so that lookups of other keys can skip the memtables. A commit records
// its keys there before it takes effect, and a flush must not start in between. Such a flush would remove the keys from the set, although
// their rows are not in any table yet.
func TestRotatingTheSetOfRecentKeysWaitsForRunningCommits(t *testing.T) {
	t.Parallel()
	r := newRecents(memTableBytesMin)
	entries := []overlayEntry{{hash: 12345}}
	_, err := r.commit(entries, nil, 1, func() error {
		require.True(t, (*r.generations.Load())[0].has(12345), "the key is recorded before the commit")
		require.False(t, r.committing.TryLock(), "the commit must hold the lock, so that seal waits for it")
		return nil
	})
	require.NoError(t, err)
	r.seal()
	require.Len(t, *r.generations.Load(), 2)
	r.dropSealed()
	require.False(t, (*r.generations.Load())[0].has(12345))
}

func TestLookupReopensItsIteratorIfTheSetOfRecentKeysIsRotated(t *testing.T) {
	t.Parallel()
	s := openStore(t, testConfig(vfs.NewMem()))
	opened := 0
	l, err := s.recents.lookups(func() (*pebble.Iterator, error) {
		if opened++; opened == 1 {
			// Start a new set of recently written keys while the iterator is being opened. The iterator could see a commit whose
			// keys are only in the new set, so lookups must notice the change and reopen the iterator.
			s.recents.seal()
		}
		return s.db.NewIter(nil)
	})
	require.NoError(t, err)
	require.Equal(t, 2, opened)
	require.Equal(t, *s.recents.generations.Load(), l.recent)
	require.NoError(t, l.close())
}

func TestSetOfRecentKeysContainsEveryAddedKey(t *testing.T) {
	t.Parallel()
	r := newRecents(memTableBytesMin)
	keys, wrong := newRecentKeys(r.keysBytes), 0
	const n = 2000 // about as many rows of 130 bytes as fit in a memtable
	for i := range n {
		keys.add(r.hash(strconv.AppendInt(nil, int64(i), 10)))
	}
	for i := range n {
		require.True(t, keys.has(r.hash(strconv.AppendInt(nil, int64(i), 10))))
		if keys.has(r.hash(strconv.AppendInt(nil, int64(n+i), 10))) {
			wrong++
		}
	}
	require.Less(t, wrong, n/20)
}
