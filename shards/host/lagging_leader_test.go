package host_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/machine"
)

// A laggingLeader is a shard leader that has not yet applied a committed change to a work group. A follower has applied that
// change, and has returned it to a worker.
type laggingLeader struct {
	*node
	group *group
	// seen is a blocking query. It waits until the worker's assignment differs from the assignment that the follower returned.
	seen *flotillav1.AwaitAssignmentRequest
	// resume lets the leader apply the change.
	resume func()
}

func joinCommand(t *testing.T, worker string) *internalv1.Command {
	t.Helper()
	call := callOf(t, &flotillav1.JoinWorkGroupRequest{Name: "g", Worker: worker, Lease: 1, Partitions: 12})
	return &internalv1.Command{NamespaceId: 10, Epoch: 1, Level: machine.Level, Operation: &internalv1.Command_Call{Call: call}}
}

func decodeResponse[Response proto.Message](t *testing.T, request, encoded proto.Message) Response {
	t.Helper()
	called, _ := encoded.(*internalv1.CallAnswer)
	decoded, err := machine.OpOf(request).Answer(called)
	require.NoError(t, err)
	response, ok := decoded.(Response)
	require.True(t, ok)
	return response
}

// keptPartitions counts the partitions that the worker was not asked to release.
func keptPartitions(assignment *flotillav1.AwaitAssignmentResponse) (kept int) {
	for _, p := range assignment.GetPartitions() {
		if !p.GetRelease() {
			kept++
		}
	}
	return kept
}

func newLaggingLeader(t *testing.T) *laggingLeader {
	t.Helper()
	g := newGroup(t, host.Config{})
	leader, follower, _ := g.three()
	stalled, resumed := make(chan struct{}), make(chan struct{})
	l := &laggingLeader{node: &node{t: t, host: leader}, group: g, resume: sync.OnceFunc(func() { close(resumed) })}
	var joins sync.WaitGroup
	t.Cleanup(joins.Wait)
	t.Cleanup(l.resume)
	join := func(worker string) {
		command := joinCommand(t, worker)
		joins.Go(func() { _, _ = leader.Propose(t.Context(), dataShard, "tenant", command) }) // the follower shows the result
	}

	l.grant(10, 1, 3600)
	joined, err := leader.Propose(g.ctx(), dataShard, "tenant", joinCommand(t, "first"))
	require.NoError(t, err)
	token := decodeResponse[*flotillav1.JoinWorkGroupResponse](t, &flotillav1.JoinWorkGroupRequest{}, joined).GetToken()
	require.NoError(t, leader.Current(g.ctx(), dataShard))

	leader.StallAfterNextApply(dataShard, func() { close(stalled); <-resumed })
	join("second")
	<-stalled
	join("third")
	l.seen = &flotillav1.AwaitAssignmentRequest{Name: "g", Token: token}
	for ; l.seen.KnownVersion == nil; <-time.After(time.Millisecond) {
		response, err := follower.Query(g.ctx(), dataShard, 10, shards.Linearizable, callOf(t, l.seen))
		require.NoError(t, err)
		if assignment := decodeResponse[*flotillav1.AwaitAssignmentResponse](t, l.seen, response); keptPartitions(assignment) == 4 {
			l.seen.KnownVersion = new(assignment.GetVersion())
		}
	}
	return l
}

// If the leader returned an older assignment, the worker would restart a partition that it has already released and that another worker
// now owns.
func TestBlockingQueryOnALaggingLeaderDoesNotReturnOlderState(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		l := newLaggingLeader(t)
		responses := make(chan *internalv1.CallAnswer, 1)
		require.NoError(t, l.host.Await(dataShard, &shards.Wait{
			Tenant: "tenant", Namespace: 10, Call: callOf(t, l.seen),
			Done: func(response *internalv1.CallAnswer, _ error) { responses <- response },
		}))
		<-time.After(2 * time.Second) // the leader lags for this long
		l.resume()
		l.propose(10, joinCommand(t, "fourth"))
		require.Equal(t, 3, keptPartitions(decodeResponse[*flotillav1.AwaitAssignmentResponse](t, l.seen, <-responses)))
	})
}

// If a watch started on a lagging leader, it would deliver changes that its caller had already read before starting the watch.
func TestWatchDoesNotStartOnALaggingLeader(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		l := newLaggingLeader(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := l.host.Watches(ctx, dataShard, 0)
		require.ErrorIs(t, err, context.DeadlineExceeded)

		l.resume()
		_, err = l.host.Watches(t.Context(), dataShard, 0)
		require.NoError(t, err)
	})
}

func TestWatchOnALaggingLeaderFailsSoonAfterItLosesItsQuorum(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		l := newLaggingLeader(t)
		l.group.network.Cut(nodeID("01"), true)
		began := time.Now()
		_, err := l.host.Watches(t.Context(), dataShard, 200*time.Millisecond)
		require.ErrorAs(t, err, new(*shards.NotLeaderError))
		require.Less(t, time.Since(began), 2*time.Second)
	})
}

// A stream creates its watches one at a time, so a round trip for each of them would be slow.
func TestWatchesOnAnUpToDateLeaderNeedNoRoundTrips(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		const latency = 10 * time.Millisecond
		g := newGroup(t, host.Config{})
		leader, _, _ := g.three() // the last entry is a membership change, which the state machine does not see
		for _, name := range []string{"01", "02", "03"} {
			g.network.Slow(nodeID(name), latency)
		}
		requireFastWatches := func(when string) {
			began := time.Now()
			for range 200 {
				_, err := leader.Watches(t.Context(), dataShard, time.Second)
				require.NoError(t, err)
			}
			require.Less(t, time.Since(began), 20*latency, when)
		}
		requireFastWatches("while the shard is idle")

		ctx, cancel := context.WithCancel(t.Context())
		var writers sync.WaitGroup
		defer writers.Wait()
		defer cancel()
		for range 4 {
			writers.Go(func() {
				for ctx.Err() == nil {
					_, _ = leader.Propose(ctx, dataShard, "other", putCommand(11, "k", "v"))
				}
			})
			<-time.After(latency * 7 / 10) // spread the writes over a round trip
		}
		requireFastWatches("while another tenant writes")
	})
}
