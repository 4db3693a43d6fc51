package peer_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// call proposes the request of a mutating RPC, and returns the decoded response.
func call(ctx context.Context, r *route.Router, req proto.Message) (proto.Message, error) {
	op := machine.OpOf(req)
	asked, err := op.Call(req)
	if err != nil {
		return nil, err
	}
	response, err := r.Propose(ctx, shard, "t", &internalv1.Command{
		NamespaceId: 7, Epoch: 1, Level: op.Level, Compared: asked.GetRequestId() != "",
		Operation: &internalv1.Command_Call{Call: asked},
	})
	answer, ok := response.(*internalv1.CallAnswer)
	if err != nil || !ok {
		return nil, errors.Join(err, fmt.Errorf("the answer is a %T", response))
	}
	return op.Answer(answer)
}

// lineUp grants a lease and uses it to acquire lock "l", or to join the lock's wait queue. It returns the fencing token of that lock
// request.
func lineUp(ctx context.Context, t *testing.T, r *route.Router, lease int64) (token uint64) {
	t.Helper()
	_, err := r.Propose(ctx, shard, "t", &internalv1.Command{NamespaceId: 7, Epoch: 1, Operation: &internalv1.Command_GrantLease{
		GrantLease: &internalv1.GrantLease{Request: &flotillav1.GrantLeaseRequest{Id: lease, Ttl: durationpb.New(time.Hour), RequestId: fmt.Sprint("g", lease)}, LeasesMax: 100},
	}})
	require.NoError(t, err)
	answer, err := call(ctx, r, &flotillav1.AcquireLockRequest{Name: "l", Lease: lease, LineUp: true, RequestId: fmt.Sprint("a", lease)})
	require.NoError(t, err)
	acquired, _ := answer.(*flotillav1.AcquireLockResponse)
	return acquired.GetToken()
}

func release(ctx context.Context, r *route.Router, token uint64) error {
	_, err := call(ctx, r, &flotillav1.ReleaseLockRequest{Name: "l", Token: token, RequestId: fmt.Sprint("r", token)})
	return err
}

// await waits until the lock request with the given fencing token has acquired the lock.
func await(ctx context.Context, r *route.Router, token uint64) error {
	asked, err := machine.OpOf(&flotillav1.AwaitLockRequest{}).Call(&flotillav1.AwaitLockRequest{Name: "l", Token: token})
	if err != nil {
		return err
	}
	_, err = r.Await(ctx, shard, "t", 7, asked)
	return err
}

// TestWaitingForALockWorksThroughAnyNode waits for a lock through every node except the leader, including a node without replicas. The
// waiters must acquire the lock in order, even after the leader has changed.
func TestWaitingForALockWorksThroughAnyNode(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		c := newCluster(t)
		edge := c.join(&node{id: "edge"})
		ctx, cancel := context.WithTimeout(t.Context(), 4*waitMax)
		defer cancel()
		leader := c.leader()
		var through []*node
		for _, n := range c.nodes {
			if n != leader {
				through = append(through, n, n)
			}
		}
		holder := lineUp(ctx, t, edge.router, 1)
		require.NoError(t, await(ctx, edge.router, holder), "the lock is free")

		type turn struct {
			token uint64
			err   error
		}
		var order []uint64
		turns := make(chan turn, len(through))
		for i, n := range through {
			token := lineUp(ctx, t, n.router, int64(2+i))
			order = append(order, token)
			go func() { turns <- turn{token, await(ctx, n.router, token)} }()
		}
		for i, token := range order {
			if i == len(order)/2 {
				c.network.Cut(leader.id, true)
				leader.stop()
			}
			require.NoError(t, release(ctx, edge.router, holder))
			got := <-turns
			require.NoError(t, got.err)
			require.Equal(t, token, got.token)
			holder = token
		}
		require.ErrorIs(t, await(ctx, edge.router, order[0]), mvcc.ErrFencingTokenStale, "the lock was released")
	})
}

// Wait requests that are forwarded to the leader are served in order of their original start time. A caller therefore keeps its position
// after a leader change.
func TestForwardedWaitRequestsKeepTheirQueuePosition(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		c := newCluster(t)
		edge, leader, ctx := c.join(&node{id: "edge"}), c.leader(), c.ctx()
		holder := lineUp(ctx, t, edge.router, 1)
		asked, err := machine.OpOf(&flotillav1.AwaitMessagesRequest{}).Call(&flotillav1.AwaitMessagesRequest{Queue: "q"})
		require.NoError(t, err)

		now, told := time.Now(), make(chan int, 4)
		for _, waited := range []int{1, 4, 3, 2} {
			require.NoError(t, edge.pool.Await(leader.id, shard, &shards.Wait{
				Tenant: "t", Namespace: 7, Call: asked, Since: now.Add(-time.Duration(waited) * time.Hour),
				Done: func(_ *internalv1.CallAnswer, err error) {
					if err == nil {
						told <- waited
					}
				},
			}, ""))
		}
		// This wait request uses the same stream as those above. Once it returns, the leader has therefore received them all.
		require.NoError(t, await(ctx, edge.router, holder))

		_, err = call(ctx, edge.router, &flotillav1.SendMessagesRequest{Queue: "q", RequestId: "s", Messages: []*flotillav1.NewMessage{{}, {}, {}, {}}})
		require.NoError(t, err)
		for _, waited := range []int{4, 3, 2, 1} {
			require.Equal(t, waited, <-told)
		}
	})
}

// Two calls wait for the same lock request. If one is canceled, it returns immediately, and the other is not affected.
func TestCancelingOneLockWaiterDoesNotAffectAnother(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		c := newCluster(t)
		edge := c.join(&node{id: "edge"})
		ctx := c.ctx()
		for i, n := range []*node{c.leader(), edge} {
			holder, second := lineUp(ctx, t, n.router, int64(1+2*i)), lineUp(ctx, t, n.router, int64(2+2*i))
			short, cancel := context.WithCancel(ctx)
			over, other := make(chan error, 1), make(chan error, 1)
			go func() { over <- await(short, n.router, second) }()
			go func() { other <- await(ctx, n.router, second) }()
			cancel()
			require.ErrorIs(t, <-over, context.Canceled)
			require.NoError(t, release(ctx, n.router, holder))
			require.NoError(t, <-other)
			require.NoError(t, release(ctx, n.router, second))
		}
	})
}
