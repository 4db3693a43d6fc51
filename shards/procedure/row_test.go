package procedure_test

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/procedure"
)

// The Try function returns the error that was passed to the Fail function, and does not recover other panics.
func TestTryReturnsTheErrorPassedToFail(t *testing.T) {
	t.Parallel()
	failed := errors.New("the disk is gone")
	require.ErrorIs(t, procedure.Try(func() { procedure.Fail(failed) }), failed)
	require.NoError(t, procedure.Try(func() {}))
	require.PanicsWithValue(t, "a mistake", func() { _ = procedure.Try(func() { panic("a mistake") }) })
}
