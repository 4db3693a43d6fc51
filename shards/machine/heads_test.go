package machine_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/shards/store/storetest"
	"github.com/flotillakv/flotilla/shards/work"
)

const largeKeys = 50

// withLargeKeys creates a namespace that has lease 1 and keys with large values, and moves it to another shard. It returns the mover, and
// a function that empties the target shard's caches. A third of the keys are written before the move, a third during it, and a third
// afterwards. If the level argument is an older feature level, the shard is upgraded at the end.
func withLargeKeys(t *testing.T, level uint32) (m *mover, reopen func()) {
	t.Helper()
	disk := storetest.NewDisk()
	st, err := store.Open(disk.Config())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, st.Close()) })
	require.NoError(t, st.KeepValuesApart())
	m = &mover{t: t, from: newShard(t), to: &shard{t: t, rows: st.Shard(1)}, epoch: 1, bytesMax: 1 << 20}
	m.to.load()
	m.from.entry(1, raise(level))
	m.to.entry(1, raise(level))

	at := m.from
	require.NoError(t, m.do(at, grant(moving, 1, time.Hour)).Err)
	for i := range largeKeys {
		switch i {
		case largeKeys / 3:
			m.begin()
			m.copy()
		case largeKeys / 3 * 2:
			m.finish()
			at = m.to
		}
		c := put(moving, m.epoch, fmt.Sprint("k", i), strings.Repeat("v", 60_000+i), "")
		if c.GetPut().Lease = 1; i%2 == 0 {
			c = inTxn(c)
		}
		require.NoError(t, m.do(at, m.inNamespace(c)).Err)
	}
	require.NoError(t, m.do(m.to, raise(machine.Level)).Err)
	for m.to.expire(m.now, 100, 100).GetMore() {
		m.to.load()
	}
	return m, func() {
		require.NoError(t, st.Flush(t.Context()))
		require.NoError(t, st.Close())
		st, err = store.Open(disk.Config())
		require.NoError(t, err)
		m.to.rows = st.Shard(1)
		m.to.load()
	}
}

func TestRemovingLargeValuesDoesNotLoadThem(t *testing.T) {
	t.Parallel()
	removeLargeValues(t, machine.Level)
}

func TestRemovingLargeValuesWrittenBeforeAnUpgradeDoesNotLoadThem(t *testing.T) {
	t.Parallel()
	removeLargeValues(t, work.Level-1)
}

func removeLargeValues(t *testing.T, level uint32) {
	t.Helper()
	var puts []*internalv1.Command
	for i := range largeKeys {
		puts = append(puts, put(moving, 0, fmt.Sprint("k", i), "small", ""))
	}
	for name, commands := range map[string][]*internalv1.Command{
		"overwrite": puts,
		"revoke":    {revoke(moving, 1)},
		"delete": {{Operation: &internalv1.Command_Delete{Delete: &flotillav1.DeleteRequest{
			Target: &flotillav1.DeleteRequest_Range{Range: &flotillav1.KeyRange{Prefix: []byte("k")}},
		}}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			warm, _ := withLargeKeys(t, level)
			m, reopen := withLargeKeys(t, level)
			reopen()
			for _, c := range commands {
				m.inNamespace(c)
			}
			warm.to.entry(m.now, commands...)

			batch := m.to.rows.NewBatch()
			m.to.index++
			_, err := m.to.machine.Apply(batch, m.to.index, encodeEntry(t, m.now, commands...), nil)
			_, finishErr := m.to.machine.Finish(batch, nil)
			skipped := batch.Skipped()
			require.NoError(t, errors.Join(err, finishErr, batch.Commit(), batch.Close()))
			require.Less(t, skipped, largeKeys, "loading even one large value would exceed this count")
			require.Equal(t, warm.to.hash(), m.to.hash())

			newest := revision(t, m.do(m.to, put(moving, m.epoch, "last", "", "")))
			require.NoError(t, m.do(m.to, m.inNamespace(compactTo(newest))).Err)
			m.to.purge(m.now)
			view := m.to.rows.NewView()
			heads := view.Rows(machine.TableHeads, moving, nil, nil)
			left := heads.Next()
			require.NoError(t, errors.Join(heads.Close(), view.Close()))
			require.False(t, left, "the rows are purged with their versions")
		})
	}
}
