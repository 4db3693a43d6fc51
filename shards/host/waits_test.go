package host_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

func callOf(t *testing.T, req proto.Message) *internalv1.Call {
	t.Helper()
	call, err := machine.OpOf(req).Call(req)
	require.NoError(t, err)
	return call
}

// lineUp adds a lease to the wait queue of a lock.
func (n *node) lineUp(ns uint64, lease int64) (token uint64) {
	n.t.Helper()
	propose := func(c *internalv1.Command) proto.Message {
		c.NamespaceId, c.Epoch = ns, 1
		response, err := n.host.Propose(n.t.Context(), dataShard, "tenant", c)
		require.NoError(n.t, err)
		return response
	}
	propose(&internalv1.Command{Operation: &internalv1.Command_GrantLease{GrantLease: &internalv1.GrantLease{
		Request: &flotillav1.GrantLeaseRequest{Id: lease, Ttl: durationpb.New(time.Hour)}, LeasesMax: 100,
	}}})
	req := &flotillav1.AcquireLockRequest{Name: "l", Lease: lease, LineUp: true}
	called, _ := propose(&internalv1.Command{Level: machine.Level, Operation: &internalv1.Command_Call{Call: callOf(n.t, req)}}).(*internalv1.CallAnswer)
	answer, err := machine.OpOf(req).Answer(called)
	require.NoError(n.t, err)
	acquired, _ := answer.(*flotillav1.AcquireLockResponse)
	return acquired.GetToken()
}

// await starts a wait for a lock, and returns a channel that receives its result.
func (n *node) await(ns tenancy.NamespaceID, token uint64) (*shards.Wait, chan error) {
	n.t.Helper()
	over := make(chan error, 2)
	wait := &shards.Wait{
		Tenant: "tenant", Namespace: ns, Call: callOf(n.t, &flotillav1.AwaitLockRequest{Name: "l", Token: token}),
		Done: func(_ *internalv1.CallAnswer, err error) { over <- err },
	}
	require.NoError(n.t, n.host.Await(dataShard, wait))
	return wait, over
}

func TestBlockingQueriesEndOnCancellationNamespaceDropOrShutdown(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	holder, next := n.lineUp(10, 1), n.lineUp(10, 2)
	n.lineUp(11, 3)
	other := n.lineUp(11, 4)

	_, had := n.await(10, holder)
	require.NoError(t, <-had, "the caller already holds the lock")
	given, givenUp := n.await(10, next)
	require.True(t, given.Cancel())
	require.False(t, given.Cancel(), "the wait was already canceled")
	_, stopped := n.await(11, other) // this wait comes first, so it has been checked when the next one fails
	_, dropped := n.await(10, next)
	_, err := n.host.Propose(t.Context(), dataShard, tenancy.SystemTenant, &internalv1.Command{
		NamespaceId: 10, Epoch: 2, Operation: &internalv1.Command_DropNamespaceSlice{DropNamespaceSlice: &internalv1.DropNamespaceSlice{RowsMax: 100}},
	})
	require.NoError(t, err)
	require.ErrorAs(t, <-dropped, new(*machine.WrongEpochError))
	n.stop()
	require.ErrorIs(t, <-stopped, shards.ErrStopping)
	for _, more := range []chan error{had, givenUp, dropped, stopped} {
		require.Empty(t, more, "each wait gets exactly one result")
	}
}

// If the leader's log history has diverged, the lock may belong to a different client on another replica.
func TestLeaderWithADivergedHistoryDoesNotReportALockAsHeld(t *testing.T) {
	for name, c := range map[string]struct {
		verdict shards.Verdict
		want    any
	}{
		"split":    {shards.VerdictSplit, new(*shards.DifferError)},
		"outvoted": {shards.VerdictOutvoted, new(*shards.NotLeaderError)},
	} {
		t.Run(name, func(t *testing.T) {
			fakeclock.Test(t, func(t *testing.T) {
				n := newNode(t, host.Config{})
				holder := n.lineUp(10, 1)
				n.host.SetVerdict(dataShard, c.verdict)
				_, rejected := n.await(10, holder)
				require.ErrorAs(t, <-rejected, c.want)

				n.host.SetVerdict(dataShard, shards.VerdictAgrees)
				_, held := n.await(10, holder)
				require.NoError(t, <-held)
			})
		})
	}
}

// call applies a write request, such as SendMessagesRequest, in namespace 10.
func (n *node) call(req proto.Message) {
	n.t.Helper()
	n.propose(10, &internalv1.Command{Level: machine.LevelServing, Operation: &internalv1.Command_Call{Call: callOf(n.t, req)}})
}

// Consumers that wait for messages are woken in order, and a new consumer does not overtake them.
func TestWaitingConsumersAreWokenInOrder(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) { // on the real clock, a slow run wakes a second worker after one second
		n := newNode(t, host.Config{})
		holder := n.lineUp(10, 1)
		told := make(chan int, 100)
		wait := func(worker int) {
			require.NoError(t, n.host.Await(dataShard, &shards.Wait{
				Tenant: "tenant", Namespace: 10, Call: callOf(t, &flotillav1.AwaitMessagesRequest{Queue: "q"}),
				Done: func(_ *internalv1.CallAnswer, err error) {
					if err == nil {
						told <- worker
					}
				},
			}))
		}
		// settled returns once the host has evaluated all earlier blocking queries. The host evaluates them in order, so it is enough to
		// start one more query that succeeds immediately.
		settled := func() {
			_, had := n.await(10, holder)
			require.NoError(t, <-had)
		}
		send := func() {
			n.call(&flotillav1.SendMessagesRequest{Queue: "q", Messages: []*flotillav1.NewMessage{{Body: []byte("x")}}})
		}
		const workers = 4
		for worker := range workers {
			wait(worker)
		}
		settled()
		for i := range 3 * workers {
			send()
			require.Equal(t, i%workers, <-told)
			n.call(&flotillav1.PurgeQueueRequest{Queue: "q"}) // simulates the woken consumer taking the message
			wait(i % workers)
			settled()
		}
		send()
		require.Equal(t, 0, <-told) // this consumer is woken, but never takes the message
		wait(workers)
		require.Equal(t, 1, <-told)
	})
}

// After a leader change, waiting consumers reach the new leader in any order. They must be woken in the order in which they
// originally started to wait.
func TestWaitOrderSurvivesALeaderChange(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	n.lineUp(10, 1)
	now, told := time.Now(), make(chan int, 10)
	for _, waited := range []int{2, 4, 0, 3, 1} {
		require.NoError(t, n.host.Await(dataShard, &shards.Wait{
			Tenant: "tenant", Namespace: 10, Call: callOf(t, &flotillav1.AwaitMessagesRequest{Queue: "q"}),
			Since: now.Add(-time.Duration(waited) * time.Minute),
			Done:  func(*internalv1.CallAnswer, error) { told <- waited },
		}))
	}
	n.call(&flotillav1.SendMessagesRequest{Queue: "q", Messages: []*flotillav1.NewMessage{{}, {}, {}, {}, {}}})
	for _, waited := range []int{4, 3, 2, 1, 0} {
		require.Equal(t, waited, <-told)
	}
}
