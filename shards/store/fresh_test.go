package store

import (
	"bytes"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store/internal/rowcache"
)

// A lock's row is looked up on every acquire and release. Each write leaves an obsolete copy of the row in Pebble's memtable. The
// lookup must not get slower as those copies accumulate.
func TestRewrittenRowsStayCheapToLookUp(t *testing.T) {
	t.Parallel()
	sh := openStore(t, testConfig(vfs.NewMem())).Shard(1)
	const cycles = 500
	all := 0
	for range cycles {
		for _, present := range []bool{false, true} {
			commit(t, sh, func(b *Batch) {
				value, ok, err := b.Row(machine.TableProcedures, 1, []byte("lock"))
				require.NoError(t, err)
				require.Equal(t, present, ok)
				if present {
					require.Equal(t, "held", string(value))
					require.NoError(t, b.DeleteRow(machine.TableProcedures, 1, []byte("lock")))
				} else {
					require.NoError(t, b.SetRow(machine.TableProcedures, 1, []byte("lock"), []byte("held")))
				}
				all += stepsOfLookups(b)
			})
		}
	}
	require.LessOrEqual(t, all, 2)
}

// stepsOfLookups returns the number of internal keys that a batch's lookups have stepped over.
func stepsOfLookups(b *Batch) int {
	steps := 0
	for _, it := range []*pebble.Iterator{b.committed.all, b.committed.flushed} {
		if it != nil {
			steps += it.Stats().ForwardStepCount[pebble.InternalIterCall]
		}
	}
	return steps
}

// The row cache never changes what a batch reads. The test repeatedly creates and deletes a few rows, in batches that are
// committed or discarded, mixed with flushes, restores and dropped namespaces. It compares all reads with a model.
func TestRowCacheAgreesWithAModel(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(r *rapid.T) {
		s, err := Open(testConfig(vfs.NewMem()))
		require.NoError(r, err)
		sh := s.Shard(1)
		committed := newModel()
		saved, savedRows := streamOf(t, sh), newModel()
		for range rapid.IntRange(2, 20).Draw(r, "batches") {
			b, m := sh.NewBatch(), committed.clone()
			for range rapid.IntRange(1, 6).Draw(r, "operations") {
				m.comeOrGo(r, b)
			}

			m.lookAtAll(r, b)
			if rapid.IntRange(0, 2).Draw(r, "give up") > 0 {
				require.NoError(r, b.Commit())
				committed = m
			}
			require.NoError(r, b.Close())

			switch rapid.SampledFrom([]string{"", "", "", "", "flush", "save", "restore", "destroy"}).Draw(r, "between") {
			case "flush":
				require.NoError(r, sh.Flush())
			case "save":
				saved, savedRows = streamOf(t, sh), committed.clone()
			case "restore":
				require.NoError(r, sh.Restore(bytes.NewReader(saved), nil))

				committed = savedRows.clone()
			case "destroy":
				require.NoError(r, sh.Destroy())
				committed = newModel()
			}
			b = sh.NewBatch()
			committed.lookAtAll(r, b)
			require.NoError(r, b.Close())
		}
		require.NoError(r, s.Close())
	})
}

// flickering is a helper that returns the rows that the test repeatedly creates and deletes.
func flickering() []rowID {
	return []rowID{
		{machine.TableProcedures, 1, "lock"}, {machine.TableProcedures, 2, "lock"}, {machine.TableState, 1, "lock"},
	}
}

// comeOrGo creates or deletes a random row, or drops its namespace.
func (m *model) comeOrGo(r *rapid.T, b *Batch) {
	id := rapid.SampledFrom(flickering()).Draw(r, "row")
	_, there := m.rows[id]
	switch {
	case rapid.IntRange(0, 9).Draw(r, "drop") == 9:
		require.NoError(r, b.DropNamespace(id.ns))
		m.drop(id.ns)
	case there:
		require.NoError(r, b.DeleteRow(id.table, id.ns, []byte(id.key)))
		delete(m.rows, id)
	default:
		value := rapid.SampledFrom([]string{"", "x", "y", strings.Repeat("z", rowcache.ValueBytesMax)}).Draw(r, "value")
		require.NoError(r, b.SetRow(id.table, id.ns, []byte(id.key), []byte(value)))
		m.rows[id] = value
	}
}

func (m *model) lookAtAll(r *rapid.T, b *Batch) {
	for _, id := range flickering() {
		value, ok, err := b.Row(id.table, id.ns, []byte(id.key))
		require.NoError(r, err)
		want, there := m.rows[id]
		require.Equal(r, there, ok, id)
		require.Equal(r, want, string(value), id)
	}
}
