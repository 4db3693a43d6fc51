package mvcc_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/mvcc/mvcctest"
)

// TestTransaction builds a transaction step by step. It must read its own writes, and commit all of them at one revision.
func TestTransaction(t *testing.T) {
	t.Parallel()
	store, state, hooks := mvcctest.NewStore(), mvcc.NewState(), mvcctest.NewHooks()
	for _, key := range []string{"old", "older", "leased"} {
		_, err := mvcc.Put(store, &state, hooks, &flotillav1.PutRequest{Key: b(key), Value: b("before")})
		require.NoError(t, err)
	}
	before := state
	tx := mvcc.Begin(store, &state, hooks)
	require.Equal(t, before.Revision, tx.Revision())
	_, err := tx.Put(&flotillav1.PutRequest{Key: b("new"), Value: b("1")})
	require.NoError(t, err)
	require.Equal(t, before.Revision+1, tx.Revision())
	_, err = tx.Delete(deleteKey("old"))
	require.NoError(t, err)
	deleted, err := tx.DeleteKeys([][]byte{b("leased"), b("absent")})
	require.NoError(t, err)
	require.Equal(t, 1, deleted)

	compared, err := tx.Run(&flotillav1.TxnRequest{
		Compare: []*flotillav1.Compare{exists("new"), {
			Subject: &flotillav1.Compare_Key{Key: b("new")}, Target: &flotillav1.Compare_Value{Value: b("1")},
		}},
		Success: operations(putOf("newest")),
	})
	require.NoError(t, err)
	require.True(t, compared.GetSucceeded())
	got, err := tx.Get(&flotillav1.GetRequest{Key: b("new")})
	require.NoError(t, err)
	require.Equal(t, "1", string(got.GetKv().GetValue()))
	require.Equal(t, before, state, "nothing is stored yet")

	require.NoError(t, tx.Commit())
	require.Equal(t, before.Revision+1, state.Revision)
	listed, err := mvcc.Range(store, &state, &flotillav1.RangeRequest{}, mvcc.ReadLimits{})
	require.NoError(t, err)
	var keys []string
	for _, kv := range listed.GetKvs() {
		keys = append(keys, string(kv.GetKey()))
	}
	require.Equal(t, []string{"new", "newest", "older"}, keys)
}

// A transaction must reject a second write to a key, for any combination of write methods.
func TestTransactionRejectsASecondWriteToAKey(t *testing.T) {
	t.Parallel()
	put := func(tx *mvcc.Transaction) error { _, err := tx.Put(putOf("key")); return err }
	remove := func(tx *mvcc.Transaction) error { _, err := tx.Delete(deleteKey("key")); return err }
	removeAll := func(tx *mvcc.Transaction) error {
		_, err := tx.Delete(deleteRange(&flotillav1.KeyRange{}))
		return err
	}

	removeKeys := func(tx *mvcc.Transaction) error { _, err := tx.DeleteKeys([][]byte{b("key")}); return err }
	run := func(tx *mvcc.Transaction) error {
		_, err := tx.Run(&flotillav1.TxnRequest{Success: operations(putOf("key"))})
		return err
	}

	for name, steps := range map[string][2]func(*mvcc.Transaction) error{
		"put, put": {put, put}, "put, delete": {put, remove}, "put, delete a range": {put, removeAll},
		"put, delete keys": {put, removeKeys}, "delete, put": {remove, put}, "delete, run": {remove, run}, "run, put": {run, put},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			store, state, hooks := mvcctest.NewStore(), mvcc.NewState(), mvcctest.NewHooks()
			_, err := mvcc.Put(store, &state, hooks, putOf("key"))
			require.NoError(t, err)
			tx := mvcc.Begin(store, &state, hooks)
			require.NoError(t, steps[0](tx))
			require.Equal(t, &mvcc.DuplicateKeyError{}, steps[1](tx))
		})
	}
}
