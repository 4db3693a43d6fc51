package flotilla_test

import (
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func TestTypedUpdate(t *testing.T) {
	t.Parallel()
	ctx, kv := t.Context(), namespace("typed-update")
	numbers := flotilla.JSON[int](kv)
	_, err := numbers.Put(ctx, "n", 7, &flotilla.PutOptions{TTL: time.Hour})
	require.NoError(t, err)

	calls := 0
	_, err = numbers.Update(ctx, "n", func(n *int, _ bool) error {
		*n, calls = 8, calls+1
		return flotilla.ErrRevisionMismatch
	}, nil)
	require.ErrorIs(t, err, flotilla.ErrRevisionMismatch)
	require.Equal(t, 1, calls, "the function's own error is not a conflict")
	_, err = flotilla.JSON[string](kv).Update(ctx, "n", func(*string, bool) error { return nil }, nil)
	require.ErrorAs(t, err, new(*json.UnmarshalTypeError))
	value, read, err := numbers.GetWithTTL(ctx, "n")
	require.NoError(t, err)
	require.Equal(t, 7, value)
	require.True(t, read.Expires)

	value, err = numbers.Update(ctx, "n", func(n *int, exists bool) (err error) {
		if *n++; exists {
			_, err = kv.Delete(ctx, "n", nil)
		}
		return err
	}, nil)
	require.NoError(t, err)
	require.Equal(t, 1, value, "a key that is deleted during an update starts from zero")
}

func TestTypedUpdateGivesUpAfterRepeatedConflicts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, client := startInProcess(t, func(op *flotillav1.Operation) *flotillav1.OperationResult {
			if op.GetPut() != nil {
				return refusal(connect.CodeFailedPrecondition, flotillav1.Reason_REASON_KEY_EXISTS, nil)
			}
			return &flotillav1.OperationResult{Result: &flotillav1.OperationResult_Get{Get: &flotillav1.GetResponse{}}}
		})
		_, err := flotilla.JSON[int](client.Namespace("default").KV).Update(t.Context(), "n", func(*int, bool) error { return nil }, nil)
		require.ErrorIs(t, err, flotilla.ErrKeyExists)
		require.Greater(t, len(s.operations()), 10)
	})
}
