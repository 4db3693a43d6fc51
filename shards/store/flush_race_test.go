package store

import (
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/machine"
)

func TestReaderWaitsForACommitThatOverlapsAFlush(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var r flushRace
		blocked := func(shard uint32) bool {
			done := make(chan struct{}, 1)
			go func() {
				r.await(r.ofShard(shard), r.begun.Load())
				done <- struct{}{}
			}()
			synctest.Wait()
			return len(done) == 0
		}
		r.begun.Add(1)
		require.NoError(t, r.commit(r.ofShard(1), func() error {
			r.flushEnded(true)
			require.False(t, blocked(1), "the flush began before the commit")
			r.begun.Add(1)
			require.True(t, blocked(1))
			r.flushEnded(false)
			require.False(t, blocked(1), "the flush failed")
			r.begun.Add(1)
			r.flushEnded(true)
			require.True(t, blocked(1))
			require.False(t, blocked(2))
			return nil
		}))
		require.False(t, blocked(1)) // synctest also fails if an earlier reader is still waiting
	})
}

func TestReaderReopensItsIteratorAfterAConcurrentFlush(t *testing.T) {
	t.Parallel()
	s := openStore(t, testConfig(vfs.NewMem()))
	b := s.Shard(1).NewBatch()
	require.NoError(t, b.SetRow(machine.TableAges, 1, nil, nil))
	require.NoError(t, b.Commit())
	require.NoError(t, b.Close())
	opened := 0
	it, err := openCurrent(s.Shard(1), func() (*pebble.Iterator, error) {
		if opened++; opened == 1 {
			require.NoError(t, s.Flush(t.Context()))
		}
		return s.db.NewIter(nil)
	})
	require.NoError(t, err)
	require.NoError(t, it.Close())
	require.Equal(t, 2, opened)
}
