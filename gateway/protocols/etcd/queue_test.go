package etcd_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
	"github.com/flotillakv/flotilla/proto/gen/etcd/v3electionpb"
	"github.com/flotillakv/flotilla/proto/gen/etcd/v3lockpb"
	"github.com/flotillakv/flotilla/tenancy"
)

// contest is a lock or an election named "queue". The leases 1, 2 and 3 exist.
type contest struct {
	*served
	conn *grpc.ClientConn
	// enter calls Lock or Campaign.
	enter func(ctx context.Context, conn *grpc.ClientConn, lease int64) error
	// lost is the error of a waiter whose key is gone.
	lost string
}

// forLockAndElection runs a test once with the Lock RPC and once with the Campaign RPC.
func forLockAndElection(t *testing.T, test func(ctx context.Context, c contest)) {
	t.Helper()
	name := []byte("queue")
	for rpc, c := range map[string]contest{
		"Campaign": {lost: "election: not leader", enter: func(ctx context.Context, conn *grpc.ClientConn, lease int64) error {
			return conn.Invoke(ctx, "/v3electionpb.Election/Campaign", &v3electionpb.CampaignRequest{Name: name, Lease: lease}, new(v3electionpb.CampaignResponse))
		}},
		"Lock": {lost: "mutex: session is expired", enter: func(ctx context.Context, conn *grpc.ClientConn, lease int64) error {
			return conn.Invoke(ctx, "/v3lockpb.Lock/Lock", &v3lockpb.LockRequest{Name: name, Lease: lease}, new(v3lockpb.LockResponse))
		}},
	} {
		t.Run(rpc, func(t *testing.T) {
			t.Parallel()
			c.served = serve(t, etcd.Config{})
			c.conn = dial(t, c.address)
			ctx, cancel := context.WithTimeout(as(t.Context(), c.newTenant("waiters")), waitMax)
			defer cancel()
			for _, lease := range []int64{1, 2, 3} {
				_, err := pb.NewLeaseClient(c.conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: lease, TTL: 600})
				require.NoError(t, err)
			}
			test(ctx, c)
		})
	}
}

// read returns the keys in the queue.
func (c contest) read(ctx context.Context) *pb.RangeResponse {
	c.t.Helper()
	response, err := pb.NewKVClient(c.conn).Range(ctx, &pb.RangeRequest{Key: []byte("queue/"), RangeEnd: []byte("queue0")})
	require.NoError(c.t, err)
	return response
}

// queued returns the number of keys in the queue.
func (c contest) queued(ctx context.Context) int64 { return c.read(ctx).GetCount() }

// revision returns the namespace's revision, which every write increments.
func (c contest) revision(ctx context.Context) int64 { return c.read(ctx).GetHeader().GetRevision() }

// enqueue starts a call, and waits until its key is in the queue.
func (c contest) enqueue(ctx context.Context, lease int64) <-chan error {
	c.t.Helper()
	before := c.queued(ctx)
	done := make(chan error, 1)
	go func() { done <- c.enter(ctx, c.conn, lease) }()
	require.Eventually(c.t, func() bool { return c.queued(ctx) > before }, waitMax, 5*time.Millisecond)
	return done
}

func (c contest) revoke(ctx context.Context, lease int64) {
	c.t.Helper()
	_, err := pb.NewLeaseClient(c.conn).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease})
	require.NoError(c.t, err)
}

// otherGateway starts another gateway for the same shards, and connects to it.
func (c contest) otherGateway() (*served, *grpc.ClientConn) {
	c.t.Helper()
	other := &served{t: c.t, host: c.host, catalog: c.catalog, meter: c.meter, metrics: prometheus.NewRegistry()}
	return other, dial(c.t, other.serve(etcd.Config{}, slog.New(slog.DiscardHandler)))
}

// enterAndCancel starts a call on another gateway, and cancels it before its first write reaches the shard. The returned function
// lets that write proceed, and waits until the gateway has finished the call.
func (c contest) enterAndCancel(ctx context.Context, lease int64) (finish func()) {
	c.t.Helper()
	other, conn := c.otherGateway()
	calling, cancel := context.WithCancel(ctx)
	defer cancel()
	release := make(chan struct{})
	other.onWrite.Store(new(func() {
		cancel()
		select {
		case <-release:
		case <-ctx.Done():
		}
	}))
	require.Error(c.t, c.enter(calling, conn, lease))
	// The gateway receives this call after the cancellation, because they share a connection.
	_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("queue")})
	require.NoError(c.t, err)
	return func() {
		close(release)
		other.stop()
	}
}

// enterAndStall starts a call on another gateway, which stalls after it has joined the queue. The returned function makes that
// call fail, and waits for its response.
func (c contest) enterAndStall(ctx context.Context, lease int64) (fail func()) {
	c.t.Helper()
	other, conn := c.otherGateway()
	stalled, release := make(chan struct{}), make(chan struct{})
	other.onRead.Store(new(func() error {
		close(stalled)
		select {
		case <-release:
		case <-ctx.Done():
		}
		return &tenancy.QuotaError{}
	}))
	done := make(chan error, 1)
	go func() { done <- c.enter(ctx, conn, lease) }()
	select {
	case <-stalled:
	case err := <-done:
		require.FailNow(c.t, "the call returned before it read the queue", "%v", err)
	}
	return func() {
		close(release)
		require.Error(c.t, <-done)
	}
}

// A waiter watches only the keys ahead of it. If its own lease ends, it must not win together with the waiter behind it.
func TestWaiterWhoseLeaseHasEndedDoesNotWin(t *testing.T) {
	t.Parallel()
	forLockAndElection(t, func(ctx context.Context, c contest) {
		require.NoError(c.t, c.enter(ctx, c.conn, 1))
		second, third := c.enqueue(ctx, 2), c.enqueue(ctx, 3)
		c.revoke(ctx, 2)
		c.revoke(ctx, 1)
		require.ErrorContains(c.t, <-second, c.lost)
		require.NoError(c.t, <-third)
	})
}

func TestFailedCallLeavesTheQueue(t *testing.T) {
	t.Parallel()
	forLockAndElection(t, func(ctx context.Context, c contest) {
		c.enterAndStall(ctx, 1)()
		require.Zero(c.t, c.queued(ctx), "the call was first, but nobody was told")

		require.NoError(c.t, c.enter(ctx, c.conn, 1))
		c.enterAndStall(ctx, 2)()
		require.EqualValues(c.t, 1, c.queued(ctx), "the call was waiting")

		failFirst, failRetry := c.enterAndStall(ctx, 2), c.enterAndStall(ctx, 2)
		failFirst()
		require.EqualValues(c.t, 2, c.queued(ctx), "the retry keeps the position")
		failRetry()
		require.EqualValues(c.t, 1, c.queued(ctx), "both calls have failed")
	})
}

func TestCallThatIsCanceledWhileItJoinsLeavesTheQueue(t *testing.T) {
	t.Parallel()
	forLockAndElection(t, func(ctx context.Context, c contest) {
		before := c.revision(ctx)
		c.enterAndCancel(ctx, 1)()
		require.Equal(c.t, before+2, c.revision(ctx), "the key is created and deleted")
		require.Zero(c.t, c.queued(ctx))
	})
}

// A node that was paused runs a call late, after the client has canceled it and has retried on another node.
func TestCanceledCallThatArrivesLateDoesNotAffectItsRetry(t *testing.T) {
	t.Parallel()
	forLockAndElection(t, func(ctx context.Context, c contest) {
		require.NoError(c.t, c.enter(ctx, c.conn, 1))
		whileWaiting, whileHolding := c.enterAndCancel(ctx, 2), c.enterAndCancel(ctx, 2)
		retry := c.enqueue(ctx, 2)
		before := c.revision(ctx)
		whileWaiting()
		require.Equal(c.t, before, c.revision(ctx), "the waiter's key is unchanged")
		c.revoke(ctx, 1)
		require.NoError(c.t, <-retry)

		before = c.revision(ctx)
		whileHolding()
		require.Equal(c.t, before, c.revision(ctx), "the holder's key keeps its value")
	})
}

// Several calls with one lease time out while the shard has no quorum, and are applied when it recovers.
func TestCanceledRetryDoesNotKeepTheKeyOfAFailedCall(t *testing.T) {
	t.Parallel()
	forLockAndElection(t, func(ctx context.Context, c contest) {
		failFirst := c.enterAndStall(ctx, 1)
		c.enterAndCancel(ctx, 1)()
		failFirst()
		require.Zero(c.t, c.queued(ctx))
	})
}

func TestFailedCallOfTheHolderDoesNotReleaseTheLock(t *testing.T) {
	t.Parallel()
	forLockAndElection(t, func(ctx context.Context, c contest) {
		require.NoError(c.t, c.enter(ctx, c.conn, 1))
		c.enterAndStall(ctx, 1)()
		require.EqualValues(c.t, 1, c.queued(ctx))
	})
}

func TestLateFailureDoesNotReleaseTheLockThatARetryAcquired(t *testing.T) {
	t.Parallel()
	forLockAndElection(t, func(ctx context.Context, c contest) {
		fail := c.enterAndStall(ctx, 1)
		require.NoError(c.t, c.enter(ctx, c.conn, 1))
		fail()
		require.EqualValues(c.t, 1, c.queued(ctx))
	})
}

func TestFailedRetryDoesNotReleaseTheLockThatTheFirstCallAcquired(t *testing.T) {
	t.Parallel()
	forLockAndElection(t, func(ctx context.Context, c contest) {
		require.NoError(c.t, c.enter(ctx, c.conn, 1))
		first := c.enqueue(ctx, 2)
		failRetry := c.enterAndStall(ctx, 2)
		c.revoke(ctx, 1)
		require.NoError(c.t, <-first)
		failRetry()
		require.EqualValues(c.t, 1, c.queued(ctx))
	})
}
