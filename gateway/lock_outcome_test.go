package gateway_test

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// faultyShards passes requests to real shards, unless a test has set a hook.
type faultyShards struct {
	*host.Host
	// onSubmit and onAwait run before a write or a wait. An error rejects the request.
	onSubmit atomic.Pointer[func(*shards.Call) error]
	onAwait  atomic.Pointer[func() error]
	// rejectsReads makes every read fail.
	rejectsReads atomic.Bool
}

func (f *faultyShards) QueryBatch(ctx context.Context, shard shards.ShardID, batch *shards.QueryBatch) error {
	if f.rejectsReads.Load() {
		return &shards.DifferError{Shard: shard}
	}
	return f.Host.QueryBatch(ctx, shard, batch)
}

func (f *faultyShards) Submit(shard shards.ShardID, call *shards.Call) error {
	if hook := f.onSubmit.Load(); hook != nil {
		if err := (*hook)(call); err != nil {
			return err
		}
	}
	return f.Host.Submit(shard, call)
}

func (f *faultyShards) Await(shard shards.ShardID, wait *shards.Wait) error {
	if hook := f.onAwait.Load(); hook != nil {
		if err := (*hook)(); err != nil {
			return err
		}
	}
	return f.Host.Await(shard, wait)
}

// rejectWrites makes the shards behave as they do while their replicas have diverged.
func (f *faultyShards) rejectWrites() {
	f.onSubmit.Store(new(func(*shards.Call) error { return &shards.DifferError{Shard: 2} }))
}

// contended has a lock named "lock" and an election named "election", which another client holds. Lease 7 is free to use.
type contended struct {
	lockHolders
	shards    *faultyShards
	elections flotillav1connect.ElectionServiceClient
}

func newContended(t *testing.T) contended {
	t.Helper()
	faulty := &faultyShards{}
	s := serveThrough(t, gateway.Config{}, func(h *host.Host) route.Local {
		faulty.Host = h
		return faulty
	})
	c := contended{s.holders(), faulty, flotillav1connect.NewElectionServiceClient(http2(), s.url, connect.WithInterceptors(bearer(s.key)))}
	for _, id := range []int64{6, 7} {
		_, err := c.leases.GrantLease(t.Context(), &flotillav1.GrantLeaseRequest{Id: id, Ttl: durationpb.New(time.Hour)})
		require.NoError(t, err)
	}
	c.join("lock")
	_, err := c.elections.Campaign(t.Context(), &flotillav1.CampaignRequest{Name: "election", Lease: 6})
	require.NoError(t, err)
	return c
}

func (c contended) acquire(name, requestID string, wait time.Duration) error {
	_, err := c.locks.AcquireLock(c.t.Context(), &flotillav1.AcquireLockRequest{Name: name, Lease: 7, RequestId: requestID, Wait: durationpb.New(wait)})
	return err
}

// lock reads a lock or an election directly, which also works after the gateway has stopped.
func (c contended) lock(name string) *flotillav1.Lock {
	c.t.Helper()
	direct := route.NewExecutor(route.NewRouter(route.RouterConfig{Local: c.host}), c.catalog, nil)
	ctx := tenancy.NewContext(c.t.Context(), &tenancy.Principal{Tenant: "tenant", Permissions: tenancy.FullAccess(), Limits: tenancy.Limits{}.WithDefaults()})
	response, err := route.Do[*flotillav1.GetLockResponse](ctx, direct, &flotillav1.GetLockRequest{Name: name})
	require.NoError(c.t, err)
	return response.GetLock()
}

// stopper returns a function that starts the gateway's shutdown in the background.
func (c contended) stopper() (stop func()) {
	var stopping sync.WaitGroup
	c.t.Cleanup(stopping.Wait)
	return sync.OnceFunc(func() { stopping.Go(func() { _ = c.server.Stop(c.t.Context()) }) })
}

// A waiter that stays in the queue may be granted the lock later, so its caller must not conclude that nothing was applied.
func TestOutcomeIsUnknownIfAWaiterCannotBeRemoved(t *testing.T) {
	t.Parallel()
	c := newContended(t)
	campaign := func() error {
		_, err := c.elections.Campaign(t.Context(), &flotillav1.CampaignRequest{Name: "election", Lease: 7, Wait: durationpb.New(waitMax)})
		return err
	}
	c.shards.onAwait.Store(new(func() error {
		c.shards.rejectWrites()
		return &shards.DifferError{Shard: 2}
	}))
	for name, wait := range map[string]func() error{"lock": func() error { return c.acquire("lock", "", waitMax) }, "election": campaign} {
		c.shards.onSubmit.Store(nil)
		err := wait()
		require.EqualValues(t, 1, c.lock(name).GetWaiterCount(), name)
		require.Equal(t, flotillav1.Reason_REASON_OUTCOME_UNKNOWN, infoIn(t, err).GetReason(), name)
	}
	c.shards.onSubmit.Store(nil)
	require.Equal(t, http.StatusGatewayTimeout, <-c.request(t.Context(), c.key, http.MethodPost, "/v1/locks/lock?wait=1m", http.NoBody))
}

func TestTimedOutWaiterThatCannotBeRemovedGetsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	c := newContended(t)
	c.shards.onAwait.Store(new(func() error {
		c.shards.rejectWrites()
		return nil
	}))
	require.Equal(t, flotillav1.Reason_REASON_OUTCOME_UNKNOWN, infoIn(t, c.acquire("lock", "", 50*time.Millisecond)).GetReason())
}

func TestWaiterThatWasRemovedGetsTheErrorOfItsWait(t *testing.T) {
	t.Parallel()
	c := newContended(t)
	c.shards.onAwait.Store(new(func() error { return &shards.DifferError{Shard: 2} }))
	require.Equal(t, flotillav1.Reason_REASON_NOT_LEADER, infoIn(t, c.acquire("lock", "", waitMax)).GetReason())
	require.Zero(t, c.lock("lock").GetWaiterCount())

	// The wait itself shows that the waiter is gone, so it does not matter that the shard then rejects writes.
	c.shards.onAwait.Store(new(func() error {
		_, err := c.leases.RevokeLease(t.Context(), &flotillav1.RevokeLeaseRequest{Id: 7})
		c.shards.rejectWrites()
		return err
	}))
	require.Equal(t, flotillav1.Reason_REASON_FENCING_TOKEN_STALE, infoIn(t, c.acquire("lock", "", waitMax)).GetReason())
}

// The reason stays SHUTTING_DOWN, because clients fail over when they see it.
func TestShutdownReportsThatAWaiterWithARequestIDIsStillQueued(t *testing.T) {
	t.Parallel()
	c := newContended(t)
	stop := c.stopper()
	c.shards.onAwait.Store(new(func() error {
		stop()
		return nil
	}))
	err := c.acquire("lock", "first", waitMax)
	require.EqualValues(t, 1, c.lock("lock").GetWaiterCount())
	require.Equal(t, connect.CodeUnavailable, connect.CodeOf(err))
	require.Equal(t, flotillav1.Reason_REASON_SHUTTING_DOWN, infoIn(t, err).GetReason())
	require.ErrorContains(t, err, "keeps its position")
	require.NotContains(t, strings.ToLower(err.Error()), "nothing was applied")
}

// A client that got SHUTTING_DOWN here would try again, and would wait for the lock that its own lease holds.
func TestOutcomeIsUnknownIfAShutdownInterruptsTheWriteOfABlockingAcquire(t *testing.T) {
	t.Parallel()
	c := newContended(t)
	stop := c.stopper()
	c.shards.onSubmit.Store(new(func(call *shards.Call) error {
		call.Done = func(machine.Result) { stop() } // the response is delayed indefinitely
		return nil
	}))
	err := c.acquire("free", "", waitMax)
	require.Len(t, c.lock("free").GetHolders(), 1)
	require.Equal(t, flotillav1.Reason_REASON_OUTCOME_UNKNOWN, infoIn(t, err).GetReason())
}

// The HTTP API reads and renews a lock after acquiring it. If that fails, the caller never learns the token that releases the lock.
func TestHTTPLockIsReleasedIfItsTokenCannotBeReturned(t *testing.T) {
	t.Parallel()
	c := newContended(t)
	c.shards.rejectsReads.Store(true)
	status := <-c.request(t.Context(), c.key, http.MethodPost, "/v1/locks/free?ttl=1h", http.NoBody)
	require.Empty(t, c.lock("free").GetHolders())
	require.Equal(t, http.StatusGatewayTimeout, status, "the outcome is unknown, because the release may fail too")
}

// With an Idempotency-Key, the lock stays held, so that a retry can return its token.
func TestHTTPLockWithAnIdempotencyKeyHasAnUnknownOutcomeIfItsRenewalFails(t *testing.T) {
	t.Parallel()
	c := newContended(t)
	acquire := func() int {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, c.url+"/v1/locks/free?ttl=1h", http.NoBody)
		require.NoError(t, err)
		request.Header.Set("Authorization", "Bearer "+c.key)
		request.Header.Set("Idempotency-Key", "key")
		response, err := http2().Do(request)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		return response.StatusCode
	}
	var writes atomic.Int32
	c.shards.onSubmit.Store(new(func(*shards.Call) error {
		if writes.Add(1) == 2 { // the first write grants the lease, and the second acquires the lock
			c.shards.rejectWrites()
		}
		return nil
	}))
	require.Equal(t, http.StatusGatewayTimeout, acquire())
	require.Len(t, c.lock("free").GetHolders(), 1)
	c.shards.onSubmit.Store(nil)
	require.Equal(t, http.StatusOK, acquire())
}

func TestWaiterLearnsTheAddressOfTheClusterThatItsNamespaceMovedTo(t *testing.T) {
	t.Parallel()
	c := newContended(t)
	moved := &namespaces.ElsewhereError{Address: "https://other.example"}
	c.shards.onAwait.Store(new(func() error {
		c.shards.onSubmit.Store(new(func(*shards.Call) error { return moved }))
		return moved
	}))
	err := c.acquire("lock", "", waitMax)
	require.Equal(t, moved.Address, infoIn(t, err).GetMetadata()["elsewhere"])
	require.ErrorContains(t, err, "keeps its position")
}
