package machine_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// If a stored row of a state machine module (here, a lock's row) is malformed, Apply must fail, which halts the replica. It must not
// merely reject the request. The test covers acquiring the lock, checking its fencing token and revoking its lease. A read must fail too,
// and must close its iterators.
func TestMalformedLockRowHaltsTheReplica(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	token := tokenOf(t, s.entry(1, grant(1, 5, time.Minute), lockOn(t, 1, 5, "a", ""))[1])
	view := s.rows.NewView()
	it := view.Rows(machine.TableProcedures, 1, nil, nil)
	var keys [][]byte
	for it.Next() {
		keys = append(keys, append([]byte(nil), it.Key()...))
	}
	require.NoError(t, errors.Join(it.Close(), view.Close()))
	require.Len(t, keys, 2, "one row for the lock and one for its holder")
	batch := s.rows.NewBatch()
	for _, key := range keys {
		require.NoError(t, batch.SetRow(machine.TableProcedures, 1, key, []byte{0xff}))
	}
	require.NoError(t, errors.Join(batch.Commit(), batch.Close()))

	for name, entry := range map[string][]byte{
		"operation": encodeEntry(t, 2, lockOn(t, 1, 5, "a", "")),
		"fence":     encodeEntry(t, 2, fenced(put(1, 1, "k", "v", ""), "a", token)),
		"lease":     encodeEntry(t, 2, revoke(1, 5)),
	} {
		_, err := s.try(entry)
		require.ErrorIs(t, err, procedure.ErrBadRow, name)
		s.load()
	}
	call, err := machine.OpOf(&flotillav1.ListLocksRequest{}).Call(&flotillav1.ListLocksRequest{})
	require.NoError(t, err)
	view = s.rows.NewView()
	_, err = machine.ReadCall(view, 1, 0, nil, call)
	require.ErrorIs(t, err, procedure.ErrBadRow)
	require.NoError(t, view.Close())
}
