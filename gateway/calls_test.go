package gateway_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// A batch can mix key operations with other calls, such as acquiring a lock. Blocking calls and administrative calls are rejected.
func TestBatchesCanMixKeyOperationsWithOtherCalls(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{}).holders()
	lease, err := s.leases.GrantLease(t.Context(), &flotillav1.GrantLeaseRequest{Ttl: durationpb.New(time.Hour)})
	require.NoError(t, err)
	acquire := &flotillav1.AcquireLockRequest{Name: "a", Lease: lease.GetId(), RequestId: "r"}
	call := func(message proto.Message) *flotillav1.Operation {
		packed, err := anypb.New(message)
		require.NoError(t, err)
		return &flotillav1.Operation{Operation: &flotillav1.Operation_Call{Call: packed}}
	}
	put := &flotillav1.Operation{Operation: &flotillav1.Operation_Put{Put: &flotillav1.PutRequest{Key: []byte("k")}}}
	batch := func(ops ...*flotillav1.Operation) []*flotillav1.OperationResult {
		response, err := s.kv().Batch(t.Context(), &flotillav1.BatchRequest{Operations: ops})
		require.NoError(t, err)
		return response.GetResults()
	}
	done := batch(call(acquire), put)
	require.NotNil(t, done[1].GetPut())
	acquired := &flotillav1.AcquireLockResponse{}
	require.NoError(t, done[0].GetCall().UnmarshalTo(acquired))
	require.Positive(t, acquired.GetToken())
	again := &flotillav1.AcquireLockResponse{}
	require.NoError(t, batch(call(acquire))[0].GetCall().UnmarshalTo(again))
	require.Equal(t, acquired.GetToken(), again.GetToken(), "a retry takes effect once")

	number := []byte("n")
	counted := batch(
		&flotillav1.Operation{Operation: &flotillav1.Operation_Put{Put: &flotillav1.PutRequest{Key: number, Value: []byte("5")}}},
		call(&flotillav1.AddRequest{Key: number, Delta: 2}), call(&flotillav1.AddRequest{Key: number, Delta: -10}),
		&flotillav1.Operation{Operation: &flotillav1.Operation_Get{Get: &flotillav1.GetRequest{Key: number}}},
	)
	sum := &flotillav1.AddResponse{}
	require.NoError(t, counted[1].GetCall().UnmarshalTo(sum))
	require.EqualValues(t, 7, sum.GetValue())
	require.Equal(t, "-3", string(counted[3].GetGet().GetKv().GetValue()), "operations on the same key run in order")

	waits := &flotillav1.AcquireLockRequest{Name: "a", Lease: lease.GetId(), Wait: durationpb.New(time.Second)}
	for name, op := range map[string]*flotillav1.Operation{
		"a blocking call":         call(waits),
		"an administrative call":  call(&flotillav1.ForceReleaseLockRequest{Name: "a"}),
		"a Get wrapped as a call": call(&flotillav1.GetRequest{Key: []byte("k")}),
		"an unknown request type": {Operation: &flotillav1.Operation_Call{Call: &anypb.Any{TypeUrl: "x/y"}}},
	} {
		require.Equal(t, flotillav1.Reason_REASON_INVALID_FIELD, batch(op)[0].GetError().GetInfo().GetReason(), name)
	}
	require.Equal(t, flotillav1.Reason_REASON_LOCK_HELD, batch(call(&flotillav1.AcquireLockRequest{Name: "a", Lease: lease.GetId()}))[0].GetError().GetInfo().GetReason())
}

// If acquiring a lock fails because the lock is held, a retry with the same request ID gets that same result.
func TestRetryOfAFailedAcquireGetsTheSameResult(t *testing.T) {
	t.Parallel()
	s := serve(t, gateway.Config{}).holders()
	s.join("a")
	lease, err := s.leases.GrantLease(t.Context(), &flotillav1.GrantLeaseRequest{Ttl: durationpb.New(time.Hour)})
	require.NoError(t, err)
	for range 2 {
		_, err := s.locks.AcquireLock(t.Context(), &flotillav1.AcquireLockRequest{
			Name: "a", Lease: lease.GetId(), RequestId: "r", Wait: durationpb.New(50 * time.Millisecond),
		})
		require.Equal(t, flotillav1.Reason_REASON_LOCK_HELD, infoIn(t, err).GetReason())
	}
}
