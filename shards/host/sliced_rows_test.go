package host

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/store"
)

func TestExportScanPausesPeriodicallyInEveryKindOfTable(t *testing.T) {
	t.Parallel()
	const rows = 10 * sliceRows
	st, err := store.Open(store.Config{Dir: "state", FS: vfs.NewMem()})
	require.NoError(t, err)
	defer func() { require.NoError(t, st.Close()) }()
	b := st.Shard(2).NewBatch()
	for i := range mvcc.Revision(rows) {
		key := fmt.Append(nil, i)
		require.NoError(t, b.StoreVersion(1, key, i+2, nil))
		require.NoError(t, b.Namespace(1).PutEvent(i+2, 0, key))
		require.NoError(t, b.SetRow(machine.TableProcedures, 1, key, nil))
	}
	require.NoError(t, b.Commit())
	require.NoError(t, b.Close())
	view := st.Shard(2).NewView()
	defer func() { require.NoError(t, view.Close()) }()

	pauses := 0
	sliced := &slicedRows{Stored: view, pause: func() error { pauses++; return nil }}
	for _, it := range []interface {
		Next() bool
		Close() error
	}{sliced.AllVersions(1, nil, 0), sliced.Namespace(1).Events(0, 0), sliced.Rows(machine.TableProcedures, 1, nil, nil)} {
		pauses = 0
		read := 0
		for it.Next() {
			read++
		}
		require.NoError(t, it.Close())
		require.Equal(t, rows, read)
		require.Equal(t, rows/sliceRows, pauses)
	}
}
