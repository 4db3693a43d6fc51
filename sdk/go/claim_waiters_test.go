package flotilla

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/anypb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Operations that are delayed for batching are sent in order, either with the next operation or after a short delay.
func TestDeferredOperationsAreBatched(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := &pipeline{wake: make(chan struct{}, 1), inFlight: make(map[uint64]*pending)}
		enqueue := func(patient bool) {
			require.NoError(t, p.enqueue(&pending{operation: &flotillav1.Operation{}, deferrable: patient}))
		}
		taken := func() (ids []uint64) {
			for _, call := range p.take(nil, messageOperationsMax, messageBytesMax) {
				ids = append(ids, call.operation.GetId())
			}
			return ids
		}
		enqueue(true)
		enqueue(true)
		require.Empty(t, p.wake)
		require.Empty(t, taken(), "take does not return deferred operations on their own")
		enqueue(false)
		require.Len(t, p.wake, 1)
		enqueue(true)
		require.Equal(t, []uint64{1, 2, 3, 4}, taken())
		<-p.wake

		<-time.After(time.Second)
		enqueue(true)
		<-time.After(deferMax / 2)
		enqueue(true)
		require.Empty(t, p.wake)
		<-time.After(deferMax / 2)
		<-p.wake
		require.Equal(t, []uint64{5, 6}, taken(), "deferred operations are sent on their own after deferMax")

		clear(p.inFlight)
		enqueue(true)
		p.requeue() // requeue is called when the client stops using a blocked stream
		require.Len(t, p.wake, 1)
		require.Equal(t, []uint64{7}, taken())
		<-time.After(time.Second)
	})
}

// If the client is already waiting for a lock, another blocking request for that lock is briefly delayed so that it can be batched. A
// non-blocking request is never delayed.
func TestSecondBlockingRequestForTheSameLockIsDelayedForBatching(t *testing.T) {
	t.Parallel()
	c := &Client{cfg: Config{Timeout: time.Minute}}
	lease := &Lease{id: 1, held: newHolding()}
	join := func(name string, waits bool, then func()) (patient bool) {
		joining := &claim{client: c, leases: &Leases{client: c, namespace: "n"}, name: name, waits: waits, lease: lease, ops: claimOps{
			join: func(_ context.Context, _ string, _ int64, deferrable bool) (uint64, bool, error) {
				patient = deferrable
				return 1, then != nil, nil
			},
			waitRequest: func(uint64, bool) (*anypb.Any, error) {
				then()
				return nil, context.Canceled // stop waiting
			},
		}}
		err := joining.get(t.Context())
		require.Equal(t, then != nil, err != nil)
		return patient
	}
	require.False(t, join("a", true, func() {
		require.True(t, join("a", true, func() { require.True(t, join("a", true, nil)) }))
		require.False(t, join("a", false, nil), "it does not wait")
		require.False(t, join("b", true, nil), "another lock")
	}))
	require.False(t, join("a", true, nil), "nobody waits any more")
	require.Empty(t, c.waiterCounts.counts)
}
