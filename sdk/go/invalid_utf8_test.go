package flotilla_test

import (
	"fmt"
	"sync"
	"testing"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// Invalid UTF-8 fails immediately with a known outcome, without affecting the rest of the batch.
func TestInvalidUTF8FailsImmediately(t *testing.T) {
	t.Parallel()
	s, kv := start(t, func(*flotillav1.Operation) *flotillav1.OperationResult { return putAnswer(2) })
	var calls sync.WaitGroup
	for i := range 200 {
		calls.Go(func() {
			opts := &flotilla.PutOptions{RequestID: fmt.Sprint("once ", i)}
			if i%10 == 0 {
				opts.RequestID += "\xff"
			}
			_, err := kv.Put(t.Context(), "a", nil, opts)
			if i%10 != 0 {
				require.NoError(t, err)
				return
			}
			require.ErrorContains(t, err, "not UTF-8")
			require.False(t, flotilla.OutcomeUnknown(err))
			require.Equal(t, connect.CodeInvalidArgument, codeOf(t, err))
		})
	}
	calls.Wait()
	require.EqualValues(t, 1, s.streams.Load(), "the stream stays open")
	require.Len(t, s.operations(), 180)
}

func codeOf(t *testing.T, err error) connect.Code {
	t.Helper()
	var refused *flotilla.Error
	require.ErrorAs(t, err, &refused)
	return refused.Code
}
