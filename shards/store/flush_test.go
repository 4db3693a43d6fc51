package store

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"
)

// fakeFlushes is a flusher that does not use Pebble. A test completes a flush by closing that flush's channel in the "begun" field.
type fakeFlushes struct {
	*flusher
	begun     []chan struct{}
	successes int
}

func newFakeFlushes() *fakeFlushes {
	f := &fakeFlushes{flusher: newFlusher()}
	f.start = func() (<-chan struct{}, error) {
		f.begun = append(f.begun, make(chan struct{}))
		return f.begun[len(f.begun)-1], nil
	}
	f.succeeded = func() { f.successes++ }
	return f
}

// call starts a flush call in the background. The returned slice stays empty until the call has returned.
func (f *fakeFlushes) call() *[]error {
	answer := new([]error)
	go func() { *answer = append(*answer, f.flush(nil, nil)) }()
	synctest.Wait()
	return answer
}

func TestCallersThatArriveDuringAFlushShareTheNextFlush(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeFlushes()
		f.commits.Store(1)
		first := f.call()
		require.Len(t, f.begun, 1)

		f.commits.Store(2)
		second, third := f.call(), f.call()
		require.Len(t, f.begun, 1, "one flush at a time")
		close(f.begun[0])
		synctest.Wait()
		require.Equal(t, []error{nil}, *first)
		require.Empty(t, *second, "its batch may have missed the first flush")
		require.Len(t, f.begun, 2)
		f.commits.Store(3)
		close(f.begun[1])
		synctest.Wait()
		require.Equal(t, []error{nil}, *second)
		require.Equal(t, []error{nil}, *third)

		fourth := f.call()
		require.Empty(t, *fourth, "its batch was committed while the second flush ran")
		close(f.begun[2])
		synctest.Wait()
		require.Equal(t, []error{nil}, *fourth)
		require.Equal(t, []error{nil}, *f.call(), "nothing to flush")
		require.Len(t, f.begun, 3)
		require.Equal(t, 3, f.successes)
		f.close()
	})
}

func TestFailedFlushUnblocksItsCallers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeFlushes()
		f.commits.Store(1)
		running := f.call()
		waiting := f.call()
		broken, other := errors.New("disk failed"), errors.New("compaction failed")
		f.ended(broken)
		f.backgroundError(other) // this error is unrelated to the flush, so it is ignored
		synctest.Wait()
		require.Empty(t, *running)
		f.backgroundError(broken)
		synctest.Wait()
		require.ErrorIs(t, (*running)[0], broken)
		require.ErrorIs(t, (*waiting)[0], broken)
		require.Equal(t, uint64(1), f.failures)

		// Pebble's retry succeeds, so a new caller gets no error.
		again := f.call()
		close(f.begun[0])
		synctest.Wait()
		require.Len(t, f.begun, 2)
		close(f.begun[1])
		synctest.Wait()
		require.Equal(t, []error{nil}, *again)
		f.close()
	})
}

func TestFlushCallReturnsWhenItsStopChannelIsClosed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeFlushes()
		f.commits.Store(1)
		stop := make(chan struct{})
		close(stop)
		require.ErrorIs(t, f.flush(stop, func() error { return ErrStopped }), ErrStopped)
		f.close()
	})
}

func TestFatalErrorFailsAllFlushCalls(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeFlushes()
		f.commits.Store(1)
		running, waiting := f.call(), f.call()
		fatal := &FatalError{Reason: "no manifest"}
		f.fail(fatal)
		synctest.Wait()
		require.Equal(t, []error{fatal}, *running)
		require.Equal(t, []error{fatal}, *waiting)
		require.Equal(t, []error{fatal}, *f.call())
		f.close()
	})
}

// A failed flush stops the process. Pebble also cancels a flush when a shard is replaced concurrently, and that must not count
// as a failure.
func TestCancelledFlushIsNotAFailure(t *testing.T) {
	t.Parallel()
	s := &Store{flusher: newFlusher()}
	s.flusher.running = &flushRound{done: make(chan struct{})}
	listener := s.eventListener(nil)
	listener.FlushEnd(pebble.FlushInfo{Err: pebble.ErrCancelledCompaction})
	listener.BackgroundError(pebble.ErrCancelledCompaction)
	require.False(t, s.flusher.running.ended)
}
