package lock_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/lock"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

func (n *namespace) acquire(t *testing.T, req *flotillav1.AcquireLockRequest) uint64 {
	t.Helper()
	return must[*flotillav1.AcquireLockResponse](t, n, req).GetToken()
}

func TestOnlyAHoldersFencingTokenIsAccepted(t *testing.T) {
	t.Parallel()
	n := newNamespace()
	first := n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 1})
	second := n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, LineUp: true})
	leads := must[*flotillav1.CampaignResponse](t, n, &flotillav1.CampaignRequest{Name: "b", Lease: 1}).GetToken()
	passes := func(name string, token uint64) bool {
		err := n.CheckFence(t, &flotillav1.Fence{Lock: name, Token: token})
		if err != nil {
			require.ErrorIs(t, err, mvcc.ErrFencingTokenStale)
		}
		return err == nil
	}
	require.True(t, passes("a", first))
	require.True(t, passes("b", leads), "a leader's token works like a holder's")
	require.False(t, passes("a", second), "a waiter's token is rejected")
	for _, wrong := range []uint64{0, leads, 99} {
		require.False(t, passes("a", wrong))
	}
	require.False(t, passes("a\x00", first))
	require.False(t, passes(strings.Repeat("a", 1025), first))
	must[*flotillav1.ReleaseLockResponse](t, n, &flotillav1.ReleaseLockRequest{Name: "a", Token: first})
	require.False(t, passes("a", first))
	require.True(t, passes("a", second))
}

func TestGetListsHoldersAndWaiters(t *testing.T) {
	t.Parallel()
	n := newNamespace()
	n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 7, Shared: true})
	for range 200 {
		n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 8, LineUp: true})
		n.acquire(t, &flotillav1.AcquireLockRequest{Name: "aa", Lease: 8, LineUp: true})
	}
	got := must[*flotillav1.GetLockResponse](t, n, &flotillav1.GetLockRequest{Name: "a"}).GetLock()
	require.Len(t, got.GetWaiters(), 100)
	require.EqualValues(t, 2, got.GetWaiters()[0].GetToken())
	require.EqualValues(t, 200, got.GetWaiterCount())
	got.Waiters = nil
	since := must[*flotillav1.GetLockResponse](t, n, &flotillav1.GetLockRequest{Name: "a"}).GetLock().GetHolders()[0].GetSince()
	require.EqualValues(t, 12_345, since.AsTime().UnixMilli())
	want := &flotillav1.Lock{
		Name: "a", HolderCount: 1, WaiterCount: 200, Holders: []*flotillav1.LockClaim{{Token: 1, Lease: 7, Shared: true, Since: since}},
	}
	require.Empty(t, cmp.Diff(want, got, protocmp.Transform()))
	require.Nil(t, must[*flotillav1.GetLockResponse](t, n, &flotillav1.GetLockRequest{Name: "b"}).GetLock())
}

func TestListIsPaginated(t *testing.T) {
	t.Parallel()
	n := newNamespace()
	for i, name := range []string{"a", "b/1", "b/2", "b/3", "c"} {
		require.EqualValues(t, 2*i+1, n.acquire(t, &flotillav1.AcquireLockRequest{Name: name, Lease: 1}))
		n.acquire(t, &flotillav1.AcquireLockRequest{Name: name, Lease: 1, LineUp: true})
	}

	for _, tt := range []struct {
		prefix, after string
		limit         uint32
		want          string
	}{
		{want: "a1 b/1:3 b/2:5 b/3:7 c9"},
		{limit: 2, want: "a1 b/1:3 more"},
		{after: "b/1", limit: 3, want: "b/2:5 b/3:7 c9"},
		{prefix: "b/", want: "b/1:3 b/2:5 b/3:7"},
		{prefix: "b/", after: "b/1", limit: 1, want: "b/2:5 more"},
		{prefix: "b/", after: "a", want: "b/1:3 b/2:5 b/3:7"},
		{prefix: "b/", after: "c"},
		{prefix: "none"},
	} {
		page := must[*flotillav1.ListLocksResponse](t, n, &flotillav1.ListLocksRequest{Prefix: tt.prefix, After: tt.after, Limit: tt.limit})
		var told []string
		for _, l := range page.GetLocks() {
			require.Len(t, l.GetHolders(), 1)
			require.EqualValues(t, 1, l.GetWaiterCount())
			colon := strings.Repeat(":", len(l.GetName())/2)
			told = append(told, fmt.Sprint(l.GetName(), colon, l.GetHolders()[0].GetToken()))
		}
		if page.GetMore() {
			told = append(told, "more")
		}
		require.Equal(t, tt.want, strings.Join(told, " "), fmt.Sprint(tt))
	}
}

// An operation reads the same number of rows with 10 waiters as with 10,000.
func TestCostIsIndependentOfQueueLength(t *testing.T) {
	t.Parallel()
	reads := func(waiters int) (counts []int) {
		n := newNamespace()
		holder := n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 1})
		var line []uint64
		for range waiters {
			line = append(line, n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 2, LineUp: true}))
		}
		counts = append(counts, n.Reads)
		for _, token := range []uint64{line[waiters/2], line[waiters-1], holder, line[0]} {
			must[*flotillav1.ReleaseLockResponse](t, n, &flotillav1.ReleaseLockRequest{Name: "a", Token: token})
			counts = append(counts, n.Reads)
			require.LessOrEqual(t, len(n.Signals), 2, "only the removed claim and the new holder are signaled")
		}
		return counts
	}
	require.Equal(t, reads(10), reads(10_000))
}

func TestHoldersAndWaitersAreLimited(t *testing.T) {
	t.Parallel()
	n := newNamespace()
	for range 1000 {
		n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, Shared: true})
	}
	_, err := n.Do(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, Shared: true})
	require.ErrorIs(t, err, lock.ErrHeld, "the number of shared holders is limited")
	n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, LineUp: true})
	line := &internalv1.LockLine{}
	require.NoError(t, proto.Unmarshal(n.Rows["\x01a"], line))
	line.Waiters = 99_999 // simulate an almost full wait queue
	n.SetRow(t, "\x01a", procedure.EncodeRow(line))
	n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, LineUp: true})
	_, err = n.Do(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, LineUp: true})
	var full *tenancy.QuotaError
	require.ErrorAs(t, err, &full)
	require.Equal(t, "lock_waiters_max", full.Limit)
}

// When a blocking call has to queue for a lock, the server builds two more requests: one waits for the lock, and the other leaves
// the wait queue. Both must carry the token that the caller was given.
func TestWaitAndLeaveRequestsUseTheCallersToken(t *testing.T) {
	t.Parallel()
	table := procedure.NewTable(lock.Procedure())
	wait := durationpb.New(time.Minute)
	for _, tt := range []struct{ request, granted, waiting, lineUp, await, leave proto.Message }{
		{
			request: &flotillav1.AcquireLockRequest{Namespace: "n", Name: "a", Wait: wait}, lineUp: &flotillav1.AcquireLockRequest{LineUp: true},
			granted: &flotillav1.AcquireLockResponse{Token: 7}, waiting: &flotillav1.AcquireLockResponse{Token: 7, Waiting: true},
			await: &flotillav1.AwaitLockRequest{Namespace: "n", Name: "a", Token: 7, Wait: wait},
			leave: &flotillav1.ReleaseLockRequest{Namespace: "n", Name: "a", Token: 7, RequestId: "leave the line: 7"},
		},
		{
			request: &flotillav1.CampaignRequest{Namespace: "n", Name: "a", Wait: wait}, lineUp: &flotillav1.CampaignRequest{LineUp: true},
			granted: &flotillav1.CampaignResponse{Token: 7}, waiting: &flotillav1.CampaignResponse{Token: 7, Waiting: true},
			await: &flotillav1.AwaitLeadershipRequest{Namespace: "n", Name: "a", Token: 7, Wait: wait},
			leave: &flotillav1.ResignRequest{Namespace: "n", Name: "a", Token: 7, RequestId: "leave the line: 7"},
		},
	} {
		op := table.Op(tt.request)
		for _, answered := range [][2]proto.Message{{tt.request, tt.granted}, {tt.lineUp, tt.waiting}} {
			_, await, _, _ := op.Queue(answered[0], answered[1])
			require.Nil(t, await)
		}
		limit, await, leave, late := op.Queue(tt.request, tt.waiting)
		require.Equal(t, time.Minute, limit)
		require.Empty(t, cmp.Diff(tt.await, await, protocmp.Transform()))
		require.Empty(t, cmp.Diff(tt.leave, leave, protocmp.Transform()))
		told, _ := refusal.Of(late)
		require.Equal(t, flotillav1.Reason_REASON_LOCK_HELD, told.Reason)
		require.True(t, table.Op(await).Waits())
	}
}

func TestBadRequestsChangeNothing(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 1025)
	hours := durationpb.New(time.Hour + time.Second)
	for name, req := range map[string]proto.Message{
		"no name":              &flotillav1.AcquireLockRequest{Lease: 1},
		"name too long":        &flotillav1.AcquireLockRequest{Name: long, Lease: 1},
		"no lease":             &flotillav1.AcquireLockRequest{Name: "a"},
		"negative lease":       &flotillav1.AcquireLockRequest{Name: "a", Lease: -1},
		"lease that is gone":   &flotillav1.AcquireLockRequest{Name: "a", Lease: 11},
		"too many permits":     &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, Permits: 1001},
		"counted and shared":   &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, Permits: 2, Shared: true},
		"wait too long":        &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, Wait: hours},
		"wait less than 0":     &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, Wait: durationpb.New(-1)},
		"wait that is no time": &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, Wait: &durationpb.Duration{Seconds: 1, Nanos: -1}},
		"wait and line up":     &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, Wait: durationpb.New(1), LineUp: true},
		"await too long":       &flotillav1.AwaitLockRequest{Name: "a", Token: 1, Wait: hours},
		"await nothing":        &flotillav1.AwaitLockRequest{Name: "a", Token: 1},
		"release nothing":      &flotillav1.ReleaseLockRequest{Token: 1},
		"get nothing":          &flotillav1.GetLockRequest{},
		"page too large":       &flotillav1.ListLocksRequest{Limit: 1001},
		"prefix too long":      &flotillav1.ListLocksRequest{Prefix: long},
		"force open nothing":   &flotillav1.ForceReleaseLockRequest{},
		"release a free lock":  &flotillav1.ReleaseLockRequest{Name: "a", Token: 1},
		"campaign for nothing": &flotillav1.CampaignRequest{Lease: 1},
		"value too long":       &flotillav1.CampaignRequest{Name: "a", Lease: 1, Value: make([]byte, 4097)},
		"candidate waits long": &flotillav1.CampaignRequest{Name: "a", Lease: 1, Wait: hours},
		"proclaim too much":    &flotillav1.ProclaimRequest{Name: "a", Token: 1, Value: make([]byte, 4097)},
		"proclaim for nobody":  &flotillav1.ProclaimRequest{Name: "a", Token: 1},
		"resign from nothing":  &flotillav1.ResignRequest{Name: "a", Token: 1},
		"leader too late":      &flotillav1.LeaderRequest{Name: "a", Wait: hours},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNamespace()
			_, err := n.Do(t, req)
			require.True(t, mvcc.IsRefusal(err), "%v", err)
			told, ok := refusal.Of(err)
			require.True(t, ok)
			require.NotEmpty(t, told.Message)
			require.Empty(t, n.Rows)
		})
	}
}

// A waiter is removed from the lock's wait queue 10 seconds after its timeout, even if no request removes it.
func TestLockWaitersTimeOut(t *testing.T) {
	t.Parallel()
	n := newNamespace()
	held := n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, Wait: durationpb.New(time.Second)})
	require.Empty(t, n.Timers, "a holder has no wait timer")
	gone := n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 2, Wait: durationpb.New(5 * time.Second)})
	patient := n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 3, LineUp: true})
	n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 4, Wait: durationpb.New(5 * time.Second)})
	left := n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 5, Wait: durationpb.New(5 * time.Second)})
	must[*flotillav1.ReleaseLockResponse](t, n, &flotillav1.ReleaseLockRequest{Name: "a", Token: left})
	require.Len(t, n.Timers, 2)
	n.Pass(t, 14_999)
	require.Empty(t, n.Signals)
	n.Pass(t, 1)
	require.Len(t, n.Signals, 2, "both expired claims are signaled")
	require.Empty(t, n.Timers)
	_, err := n.Do(t, &flotillav1.AwaitLockRequest{Name: "a", Token: gone})
	require.ErrorIs(t, err, lock.ErrNoClaim)
	must[*flotillav1.ReleaseLockResponse](t, n, &flotillav1.ReleaseLockRequest{Name: "a", Token: held})
	require.NoError(t, n.CheckFence(t, &flotillav1.Fence{Lock: "a", Token: patient}))
	n.EndLease(t, 3)
	require.Empty(t, n.Rows)
	require.Equal(t, map[string]int64{}, n.Attached)
}

// A caller that was disconnected while waiting retries with the same request ID, and keeps its position in the wait queue.
func TestRetriesKeepTheirQueuePosition(t *testing.T) {
	t.Parallel()
	wait := durationpb.New(20 * time.Second)
	for name, tt := range map[string]struct {
		request, hold proto.Message
		late          error
	}{
		"lock": {
			request: &flotillav1.AcquireLockRequest{Name: "a", Lease: 2, RequestId: "id", Wait: wait},
			hold:    &flotillav1.AcquireLockRequest{Name: "a", Lease: 1}, late: lock.ErrHeld,
		},
		"election": {
			request: &flotillav1.CampaignRequest{Name: "a", Lease: 2, RequestId: "id", Wait: wait},
			hold:    &flotillav1.CampaignRequest{Name: "a", Lease: 1}, late: lock.ErrLed,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			table := procedure.NewTable(lock.Procedure())
			begin := func(t *testing.T) (n *namespace, await, leave proto.Message) {
				t.Helper()
				n = newNamespace()
				must[proto.Message](t, n, tt.hold)
				_, await, leave, _ = table.Op(tt.request).Queue(tt.request, must[proto.Message](t, n, tt.request))
				require.False(t, n.Ready(t, await))
				return n, await, leave
			}
			t.Run("a retry extends the timeout", func(t *testing.T) {
				t.Parallel()
				n, await, _ := begin(t)
				for range 3 { // the caller is disconnected after 18 s, and each retry allows another 20 s
					n.Pass(t, 18_000)
					must[proto.Message](t, n, tt.request)
				}
				n.Pass(t, 29_999)
				require.False(t, n.Ready(t, await), "the claim is still waiting")
				n.EndLease(t, 1)
				must[proto.Message](t, n, await)
				must[proto.Message](t, n, tt.request)
				require.Empty(t, n.Timers, "a holder has no wait timer")
			})
			t.Run("a retry fails after leaving the queue", func(t *testing.T) {
				t.Parallel()
				n, _, leave := begin(t)
				must[proto.Message](t, n, leave)
				for range 2 {
					_, err := n.Do(t, tt.request)
					require.ErrorIs(t, err, tt.late, "a retry gets the same error")
				}
			})
			t.Run("a retry fails after the timeout", func(t *testing.T) {
				t.Parallel()
				n, _, leave := begin(t)
				n.Pass(t, 30_000)
				_, err := n.Do(t, tt.request)
				require.ErrorIs(t, err, tt.late)
				must[proto.Message](t, n, leave)
			})
			t.Run("a retry fails after the lease has ended", func(t *testing.T) {
				t.Parallel()
				n, _, _ := begin(t)
				n.EndLease(t, 2)
				_, err := n.Do(t, tt.request)
				require.ErrorIs(t, err, lock.ErrNoClaim)
			})
		})
	}
}

// ReleaseLock rejects the token of an election, and Resign rejects the token of a lock.
func TestTokensOfTheWrongKindAreRejected(t *testing.T) {
	t.Parallel()
	n := newNamespace()
	mistaken := map[proto.Message]error{}
	for range 2 { // the loop creates one holder and one waiter
		lockToken := n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, LineUp: true})
		mistaken[&flotillav1.ResignRequest{Name: "a", Token: lockToken}] = lock.ErrOfLock
		leads := must[*flotillav1.CampaignResponse](t, n, &flotillav1.CampaignRequest{Name: "b", Lease: 1, LineUp: true}).GetToken()
		mistaken[&flotillav1.ReleaseLockRequest{Name: "b", Token: leads}] = lock.ErrOfLeader
	}
	before := maps.Clone(n.Rows)
	for req, want := range mistaken {
		_, err := n.Do(t, req)
		require.ErrorIs(t, err, want)
		told, _ := refusal.Of(err)
		require.Equal(t, flotillav1.Reason_REASON_LOCK_DIFFERS, told.Reason)
	}
	require.Equal(t, before, n.Rows)
}

func TestResigningInATransactionRequiresFeatureLevel12(t *testing.T) {
	t.Parallel()
	for level, want := range map[uint32]error{11: lock.ErrOfLeader, 12: nil} {
		n := newNamespace()
		token := must[*flotillav1.CampaignResponse](t, n, &flotillav1.CampaignRequest{Name: "a", Lease: 1}).GetToken()
		n.OldLevel, n.InTxn = level, true
		_, err := n.Do(t, &flotillav1.ReleaseLockRequest{Name: "a", Token: token})
		require.ErrorIs(t, err, want)
		require.Equal(t, want == nil, len(n.Rows) == 0)
	}
}

// The size limits for names and values are fixed, and GetLimits does not report them. The advice in a size error must therefore not
// suggest calling GetLimits.
func TestSizeErrorsHaveUsefulAdvice(t *testing.T) {
	t.Parallel()
	for limit, req := range map[string]proto.Message{
		"lock_name_bytes_max":       &flotillav1.GetLockRequest{Name: strings.Repeat("x", 1025)},
		"candidate_value_bytes_max": &flotillav1.ProclaimRequest{Name: "a", Token: 1, Value: make([]byte, 4097)},
		"list_locks_max":            &flotillav1.ListLocksRequest{Limit: 1001},
	} {
		_, err := newNamespace().Do(t, req)
		told, _ := refusal.Of(err)
		require.Equal(t, flotillav1.Reason_REASON_TOO_LARGE, told.Reason)
		require.Equal(t, limit, told.Metadata["limit"])
		require.NotEmpty(t, told.Advice)
		require.NotContains(t, told.Advice, "GetLimits", "GetLimits does not report this limit")
	}
}

// Error messages about a fencing token must be accurate even if the token was never issued, or if its owner is still waiting for the
// lock.
func TestTokenErrorsAreAccurate(t *testing.T) {
	t.Parallel()
	n := newNamespace()
	n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 1})
	waits := n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, LineUp: true})
	for _, token := range []uint64{waits, 99} {
		require.NotContains(t, n.CheckFence(t, &flotillav1.Fence{Lock: "a", Token: token}).Error(), "no longer")
	}
	_, err := n.Do(t, &flotillav1.ReleaseLockRequest{Name: "a", Token: 99})
	require.ErrorContains(t, err, "never issued")
}

// The audit log entry for a forced release says whether a holder or a waiter was removed.
func TestAuditDistinguishesHoldersFromWaiters(t *testing.T) {
	t.Parallel()
	n := newNamespace()
	holds := n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 1})
	waits := n.acquire(t, &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, LineUp: true})
	op := procedure.NewTable(lock.Procedure()).Op(&flotillav1.ForceReleaseLockRequest{})
	for _, tt := range []struct {
		token uint64
		want  string
	}{
		{waits, "waiter with fencing token 2 removed from the lock's queue"},
		{holds, "lock force-released (holders: 1, first fencing token: 1)"},
		{holds, ""},
	} {
		req := &flotillav1.ForceReleaseLockRequest{Name: "a", Token: tt.token}
		_, detail := op.Audit(req, must[proto.Message](t, n, req))
		require.Equal(t, tt.want, detail)
	}
}
