package unread

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/scheduling/cork"
)

// sending runs the queue's Send method until the queue is closed. Each send blocks until the test reads the message from the returned
// channel.
func sending(q *Queue[int], messageBytes int) (messages chan []int, result chan error) {
	messages, result = make(chan []int), make(chan error, 1)
	go func() {
		result <- q.Send(messageBytes, func(answers []int) error {
			messages <- slices.Clone(answers)
			return nil
		})
	}()
	return messages, result
}

// Responses that arrive during a send are batched in order. A message exceeds the size limit only if it holds a single
// oversized response.
func TestResponsesAreBatched(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := NewQueue[int](1000, nil)
		messages, result := sending(q, 10)
		require.True(t, q.Add(0, 1, 0, 0))
		synctest.Wait()
		for i, size := range []int{5, 5, 1, 50, 4, 6, 1} {
			require.True(t, q.Add(i+1, size, 0, 0))
		}
		for _, want := range [][]int{{0}, {1, 2}, {3}, {4}, {5, 6}} {
			require.Equal(t, want, <-messages)
		}
		q.Close()
		require.Equal(t, []int{7}, <-messages, "it was added before the queue was closed")
		require.NoError(t, <-result)
		require.Zero(t, q.UnsentBytes())
	})
}

// A heartbeat is sent as a separate message only if no response is pending.
func TestHeartbeats(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := NewQueue[int](1000, nil)
		q.Sign()
		q.Add(1, 1, 0, 0)
		messages, result := sending(q, 10)
		require.Equal(t, []int{1}, <-messages)
		synctest.Wait()
		q.Sign()
		require.Empty(t, <-messages)
		q.Close()
		require.NoError(t, <-result)
	})
}

// The Wait method returns when there is capacity, when its context is done, or when the queue is closed.
func TestWaits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := NewQueue[int](1000, nil)
		wait := func(ctx context.Context, fits func(Load) bool) chan error {
			waited := make(chan error, 1)
			go func() { waited <- q.Wait(ctx, fits) }()
			synctest.Wait()
			return waited
		}
		answered := func(l Load) bool { return l.Begun == 0 }
		sent := func(l Load) bool { return l == Load{} }
		require.NoError(t, q.Wait(t.Context(), sent))

		q.Begin(2, 20)
		forAnswers, forAll := wait(t.Context(), answered), wait(t.Context(), sent)
		q.Add(1, 5, 1, 15)
		require.NoError(t, q.Wait(t.Context(), func(l Load) bool { return l == Load{1, 5, 1, 5} }))
		synctest.Wait()
		require.Empty(t, forAnswers)
		q.Add(2, 5, 1, 5)
		require.NoError(t, <-forAnswers)
		synctest.Wait()
		require.Empty(t, forAll)
		messages, result := sending(q, 10)
		require.Equal(t, []int{1, 2}, <-messages)
		require.NoError(t, <-forAll)

		q.Begin(1, 1)
		impatient, cancel := context.WithCancelCause(t.Context())
		left, ended := wait(impatient, answered), wait(t.Context(), answered)
		gone, over := errors.New("gone"), errors.New("over")
		cancel(gone)
		require.Equal(t, gone, <-left)
		synctest.Wait()
		require.Empty(t, ended)
		q.End(over)
		q.End(gone)
		require.Equal(t, over, <-ended)
		require.Equal(t, over, <-result)
	})
}

// A response queue enforces both its own limit and its tenant's limit. After it rejects one response it rejects all later responses, but
// still sends those already queued.
func TestFullQueueRejectsResponses(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ bytesMax, ofOthers int }{
		"the bound":           {100, 0},
		"the tenant's limit":  {1 << 20, 1<<18 - 100},
		"both limits at once": {100, 1<<18 - 100},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			all := New(1 << 20)
			part := all.Open("tenant")
			require.True(t, part.Take(tt.ofOthers))
			q := NewQueue[int](tt.bytesMax, part)
			require.True(t, q.Add(1, 60, 0, 0))
			require.True(t, q.Add(2, 40, 0, 0))
			require.False(t, q.Add(3, 1, 0, 0))
			require.Equal(t, tt.ofOthers+100, all.Bytes())
			failed := errors.New("failed")
			require.Equal(t, failed, q.Send(60, func(answers []int) error {
				if answers[0] == 2 {
					return failed
				}
				require.Equal(t, []int{1}, answers)
				return nil
			}))
			require.False(t, q.Add(4, 1, 0, 0))
			require.Equal(t, tt.ofOthers, all.Bytes())
		})
	}
}

// A closed response queue releases its reserved memory exactly once, and accepts no more responses.
func TestClosedQueueReleasesItsBytes(t *testing.T) {
	t.Parallel()
	all := New(1 << 20)
	q := NewQueue[int](1000, all.Open("tenant"))
	q.Add(1, 10, 0, 0)
	over := errors.New("over")
	require.Equal(t, over, q.Send(10, func([]int) error {
		q.Add(2, 20, 0, 0)
		require.Equal(t, 30, all.Bytes())
		q.End(over)
		require.Zero(t, all.Bytes())
		require.True(t, q.Add(3, 30, 0, 0), "it is dropped, but the queue is not full")
		return nil
	}))
	require.Zero(t, all.Bytes())
	require.Zero(t, q.UnsentBytes())
}

// Many goroutines add responses and wait for capacity. Each response is sent exactly once.
func TestConcurrentProducers(t *testing.T) {
	t.Parallel()
	const adders, each = 8, 2000
	all := New(1 << 20)
	q := NewQueue[int](1000+adders*10, all.Open("tenant"))
	var adding sync.WaitGroup
	for i := range adders {
		adding.Go(func() {
			for j := range each {
				q.Begin(1, 3)
				if err := q.Wait(t.Context(), func(l Load) bool { return l.UnsentBytes < 1000 }); err != nil {
					t.Error(err)
				}
				if !q.Add(i*each+j, 1+j%10, 1, 3) {
					t.Error("there is no room")
				}
			}
		})
	}
	go func() {
		adding.Wait()
		q.Close()
	}()
	var got []int
	require.NoError(t, q.Send(100, func(answers []int) error {
		got = append(got, answers...)
		return nil
	}))
	require.Len(t, got, adders*each)
	slices.Sort(got)
	require.Len(t, slices.Compact(got), adders*each)
	require.NoError(t, q.Wait(t.Context(), func(l Load) bool { return l == Load{} }))
	require.Zero(t, all.Bytes())
}

func TestResponsesHeldBackForBatchingAreSentInOneMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := NewQueue[int](1000, nil)
		defer q.Close()
		messages, _ := sending(q, 10)
		q.Begin(10, 0)
		add := func(response int) {
			synctest.Wait()
			require.True(t, q.Add(response, 1, 1, 0))
		}
		first, second := cork.For(2), cork.For(2)
		q.Cork(first)
		add(1)
		q.Cork(first)
		add(2)
		q.Cork(second)
		first.Release()
		require.Equal(t, []int{1, 2}, <-messages, "another shard's cork does not delay them")
		second.Release()
		add(3)
		require.Equal(t, []int{3}, <-messages)
	})
}
