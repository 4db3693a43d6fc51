package connectapi

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

func largeAnswer() *flotillav1.OperationResult {
	return &flotillav1.OperationResult{Result: &flotillav1.OperationResult_Get{Get: &flotillav1.GetResponse{
		Kv: &flotillav1.KeyValue{Value: bytes.Repeat([]byte("v"), pipelineResponseBytesMax/2)},
	}}}
}

// A pipeline (a stream of concurrent operations) pauses its read operations while responses are waiting to be sent. Otherwise small
// requests could fill memory with large responses.
func TestReadsPauseWhileResponsesAreUnread(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := newResponseQueue(unread.New(unread.BytesMax).Open("tenant"))
		require.NoError(t, q.admit(t.Context(), 3, 3))
		require.NoError(t, q.awaitCapacity(t.Context()))
		q.add(largeAnswer(), 1)
		q.add(largeAnswer(), 1)

		impatient, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, q.awaitCapacity(impatient), context.DeadlineExceeded)

		found := make(chan error, 1)
		go func() { found <- q.awaitCapacity(t.Context()) }()
		synctest.Wait()
		require.Empty(t, found, "nothing was sent yet")
		sent := make(chan error, 1)
		go func() { sent <- q.send(func(*flotillav1.PipelineResponse) error { return nil }) }()
		require.NoError(t, <-found)
		synctest.Wait()
		require.Zero(t, q.UnsentBytes())
		q.Close()
		require.NoError(t, <-sent)
	})
}

func TestSendMethodReturnsTheErrorWhenTheClientDisconnects(t *testing.T) {
	t.Parallel()
	gone := errors.New("the caller went away")
	q := newResponseQueue(unread.New(unread.BytesMax).Open("tenant"))
	require.NoError(t, q.admit(t.Context(), 1, 1))
	q.add(largeAnswer(), 1)
	require.ErrorIs(t, q.send(func(*flotillav1.PipelineResponse) error { return gone }), gone)
}

// Responses to writes are queued by the code that applies Raft entries, which must not block. If the client does not read the responses,
// the server closes its stream to bound memory.
func TestUnreadResponsesAreBounded(t *testing.T) {
	t.Parallel()
	q := newResponseQueue(unread.New(unread.BytesMax).Open("tenant"))
	kept := 0
	for q.add(largeAnswer(), 1) {
		kept++
		require.LessOrEqual(t, int64(kept)*pipelineResponseBytesMax/2, int64(pipelineUnsentBytesMax))
	}
	require.Positive(t, kept)
	small := &flotillav1.OperationResult{Result: &flotillav1.OperationResult_Put{Put: &flotillav1.PutResponse{}}}
	require.False(t, q.add(small, 1), "once one answer was dropped the stream is over")
}

// All of a tenant's pipeline streams share one memory limit for unsent responses. A closed stream releases its share.
func TestUnsentResponsesCountTowardOneMemoryLimitPerTenant(t *testing.T) {
	t.Parallel()
	all := unread.New(unread.BytesMax)
	account, other := all.Open("tenant"), all.Open("other")
	full, idle, others := newResponseQueue(account), newResponseQueue(account), newResponseQueue(other)
	for account.Take(1 << 20) { // simulates the tenant's other pipelines
	}
	account.GiveBack(pipelineResponseBytesMax)
	require.NoError(t, idle.awaitCapacity(t.Context()))
	for full.add(largeAnswer(), 0) && !account.Full() {
		require.NoError(t, idle.awaitCapacity(t.Context()))
	}
	before := account.Max()
	require.False(t, full.add(largeAnswer(), 0), "a response over the limit is dropped")
	require.Equal(t, before, account.Max(), "what was dropped does not count")
	require.NoError(t, others.awaitCapacity(t.Context()), "another tenant is unaffected")
	require.True(t, others.add(largeAnswer(), 0))

	full.giveUp()
	require.NoError(t, idle.awaitCapacity(t.Context()))
	for account.Take(1) {
	}
	var quota *tenancy.QuotaError
	require.ErrorAs(t, idle.awaitCapacity(t.Context()), &quota)
	require.NotZero(t, quota.RetryAfter)
	require.Equal(t, uint64(account.Max()), quota.Value)
}
