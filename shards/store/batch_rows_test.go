package store

import (
	"bytes"
	"strconv"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/machine"
)

func TestBatchPassesOnlyTheLastWriteOfARowToPebble(t *testing.T) {
	t.Parallel()
	sh := openStore(t, testConfig(vfs.NewMem())).Shard(1)
	// The value is large enough for the batch to replace its buffer several times.
	first := bytes.Repeat([]byte("first"), 1000)
	b := sh.NewBatch()
	defer func() { require.NoError(t, b.Close()) }()
	require.NoError(t, b.SetRow(machine.TableProcedures, 1, []byte("once"), first))
	for i := range 1000 {
		require.NoError(t, b.SetRow(machine.TableProcedures, 1, []byte("state"), []byte(strconv.Itoa(i))))
		require.NoError(t, b.SetRow(machine.TableProcedures, 1, []byte("deleted"), first))
		require.NoError(t, b.DeleteRow(machine.TableProcedures, 1, []byte("deleted")))
	}
	require.NoError(t, b.joinPending())
	require.EqualValues(t, 3, b.writes.Count())
	require.NoError(t, b.Commit())

	view := sh.NewView()
	defer func() { require.NoError(t, view.Close()) }()
	for key, want := range map[string]string{"once": string(first), "state": "999", "deleted": ""} {
		value, ok, err := view.Row(machine.TableProcedures, 1, []byte(key))
		require.NoError(t, err)
		require.Equal(t, want != "", ok, key)
		require.Equal(t, want, string(value), key)
	}
}
