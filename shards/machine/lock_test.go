package machine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedures/lock"
	"github.com/flotillakv/flotilla/tenancy"
)

// callOf wraps a request, such as AcquireLockRequest, in a command for the Raft log.
func callOf(t *testing.T, ns uint64, req proto.Message) *internalv1.Command {
	t.Helper()
	op := machine.OpOf(req)
	call, err := op.Call(req)
	require.NoError(t, err)
	return &internalv1.Command{
		NamespaceId: ns, Epoch: 1, Level: op.Level, Compared: call.GetRequestId() != "",
		Operation: &internalv1.Command_Call{Call: call},
	}
}

func lockOn(t *testing.T, ns uint64, lease int64, name, requestID string) *internalv1.Command {
	t.Helper()
	return callOf(t, ns, &flotillav1.AcquireLockRequest{Name: name, Lease: lease, RequestId: requestID})
}

func unlock(t *testing.T, ns uint64, name string, token uint64) *internalv1.Command {
	t.Helper()
	return callOf(t, ns, &flotillav1.ReleaseLockRequest{Name: name, Token: token})
}

func tokenOf(t *testing.T, r machine.Result) uint64 {
	t.Helper()
	require.NoError(t, r.Err)
	called, _ := r.Response.(*internalv1.CallAnswer)
	answer, err := machine.OpOf(&flotillav1.AcquireLockRequest{}).Answer(called)
	require.NoError(t, err)
	acquired, _ := answer.(*flotillav1.AcquireLockResponse)
	return acquired.GetToken()
}

func fenced(c *internalv1.Command, name string, token uint64) *internalv1.Command {
	c.GetPut().Fence = &flotillav1.Fence{Lock: name, Token: token}
	return c
}

// ask runs a read-only request.
func (s *shard) ask(ns tenancy.NamespaceID, req proto.Message) proto.Message {
	s.t.Helper()
	view := s.rows.NewView()
	defer func() { require.NoError(s.t, view.Close()) }()
	op := machine.OpOf(req)
	call, err := op.Call(req)
	require.NoError(s.t, err)
	encoded, err := machine.ReadCall(view, ns, 0, nil, call)
	require.NoError(s.t, err)
	answer, err := op.Answer(encoded)
	require.NoError(s.t, err)
	return answer
}

// locks returns the names of a namespace's held locks.
func (s *shard) locks(ns tenancy.NamespaceID) (names []string) {
	s.t.Helper()
	list, _ := s.ask(ns, &flotillav1.ListLocksRequest{}).(*flotillav1.ListLocksResponse)
	for _, l := range list.GetLocks() {
		names = append(names, l.GetName())
	}
	return names
}

// lockNamed returns a lock, or nil if it is not held.
func (s *shard) lockNamed(ns tenancy.NamespaceID, name string) *flotillav1.Lock {
	s.t.Helper()
	got, _ := s.ask(ns, &flotillav1.GetLockRequest{Name: name}).(*flotillav1.GetLockResponse)
	return got.GetLock()
}

// procedureRows counts the rows that state machine modules, such as locks, have stored in a namespace, and the size of those rows in
// bytes.
func (s *shard) procedureRows(ns tenancy.NamespaceID) (count, bytes int) {
	s.t.Helper()
	view := s.rows.NewView()
	defer func() { require.NoError(s.t, view.Close()) }()
	it := view.Rows(machine.TableProcedures, ns, nil, nil)
	for it.Next() {
		value, err := it.Value()
		require.NoError(s.t, err)
		count, bytes = count+1, bytes+len(it.Key())+len(value)
	}
	require.NoError(s.t, it.Close())
	return count, bytes
}

// state returns a namespace's counters.
func (s *shard) state(ns tenancy.NamespaceID) mvcc.State {
	s.t.Helper()
	view := s.rows.NewView()
	defer func() { require.NoError(s.t, view.Close()) }()
	row, _, err := view.Row(machine.TableState, ns, nil)
	require.NoError(s.t, err)
	state, _, err := machine.DecodeNamespaceState(row)
	require.NoError(s.t, err)
	return state
}

// A lock is released when its lease ends. The machine restarts between entries, to show that all lock state is stored.
func TestLockIsReleasedWhenItsLeaseEnds(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*shard) error{
		"expired": func(s *shard) error { s.expire(endMS(0, 1), 10, 10); return nil },
		"revoked": func(s *shard) error { return s.entry(5, revoke(1, 7))[0].Err },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShard(t)
			s.entry(0, grant(1, 7, time.Second), grant(1, 8, time.Hour), putOn(1, 7, "leased"))
			s.load()
			first := tokenOf(t, s.entry(1, lockOn(t, 1, 7, "a", ""))[0])
			s.load()
			other := tokenOf(t, s.entry(1, lockOn(t, 1, 8, "b", ""))[0])
			require.Greater(t, other, first)
			s.load()
			results := s.entry(2, fenced(put(1, 1, "k", "v", ""), "a", first), lockOn(t, 1, 8, "a", ""))
			require.NoError(t, results[0].Err)
			require.ErrorIs(t, results[1].Err, lock.ErrHeld)
			require.Equal(t, []string{"a", "b"}, s.locks(1))

			s.load()
			require.NoError(t, end(s))
			require.Equal(t, []string{"b"}, s.locks(1))
			require.Equal(t, "revision 4: k@0", s.keys(1), "the lease's key was deleted too")
			s.load()
			results = s.entry(9000, fenced(put(1, 1, "k", "late", ""), "a", first), lockOn(t, 1, 8, "a", ""))
			require.ErrorIs(t, results[0].Err, mvcc.ErrFencingTokenStale)
			next := tokenOf(t, results[1])
			require.Greater(t, next, other, "fencing tokens always increase")
			results = s.entry(9001,
				fenced(put(1, 1, "k", "late", ""), "a", first), fenced(put(1, 1, "k", "new", ""), "a", next), unlock(t, 1, "a", next), revoke(1, 8))
			require.ErrorIs(t, results[0].Err, mvcc.ErrFencingTokenStale)
			for _, r := range results[1:] {
				require.NoError(t, r.Err)
			}
			require.Empty(t, s.locks(1))
		})
	}
}

func TestLockRequestIsAppliedOnce(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.entry(0, &internalv1.Command{Operation: &internalv1.Command_RaiseLevel{RaiseLevel: &internalv1.RaiseLevel{Level: machine.Level}}},
		grant(1, 7, time.Hour))
	first := tokenOf(t, s.entry(1, lockOn(t, 1, 7, "a", "id"))[0])
	s.load()
	require.Equal(t, first, tokenOf(t, s.entry(2, lockOn(t, 1, 7, "a", "id"))[0]))
	var reused *machine.RequestIDReusedError
	require.ErrorAs(t, s.entry(3, lockOn(t, 1, 7, "b", "id"))[0].Err, &reused)
	require.Equal(t, []string{"a"}, s.locks(1))
}

func TestRejectedLockRequestLeavesNoRows(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.entry(0, grant(1, 7, time.Hour))
	first, second := lockOn(t, 1, 7, "a", ""), lockOn(t, 1, 7, "b", "")
	first.KeysMax, second.KeysMax = 3, 3 // a held lock uses one row, and its holder uses another
	results := s.entry(1, lockOn(t, 1, 9, "a", ""), first, second)
	require.ErrorIs(t, results[0].Err, mvcc.ErrLeaseNotFound)
	held := tokenOf(t, results[1])
	var full *tenancy.QuotaError
	require.ErrorAs(t, results[2].Err, &full)
	require.Equal(t, "keys_max", full.Limit)
	require.Equal(t, []string{"a"}, s.locks(1))
	results = s.entry(2, unlock(t, 1, "a", held), second)
	require.NoError(t, results[0].Err)
	require.Equal(t, held+1, tokenOf(t, results[1]), "a rejected request does not consume a token")
}

// A caller cannot revoke a lease or attach anything to it if the lease holds a lock that the caller may not acquire.
func TestUsingALeaseRequiresAccessToItsLocks(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.entry(0, grant(1, 7, time.Hour), lockOn(t, 1, 7, "a/1", ""), lockOn(t, 1, 7, "c/1", ""))
	locking := func(c *internalv1.Command, prefixes ...string) *internalv1.Command {
		return touching(c, lock.ID, prefixes...)
	}
	for _, prefixes := range [][]string{nil, {"a/"}, {"a/", "b/"}, {"c/"}, {"a/1", "c/11"}} {
		for name, c := range map[string]*internalv1.Command{
			"revoke": revoke(1, 7), "put": putOn(1, 7, "k"), "lock": lockOn(t, 1, 7, "a/2", ""),
		} {
			var denied *tenancy.LeaseKeysError
			require.ErrorAs(t, s.entry(1, locking(c, prefixes...))[0].Err, &denied, "%s with %v", name, prefixes)
			require.Equal(t, tenancy.ActionLock, denied.Action)
		}
	}
	require.Equal(t, []string{"a/1", "c/1"}, s.locks(1))
	for _, c := range []*internalv1.Command{putOn(1, 7, "k"), lockOn(t, 1, 7, "a/2", ""), revoke(1, 7)} {
		require.NoError(t, s.entry(2, locking(c, "a/", "c/"))[0].Err)
	}
	require.Empty(t, s.locks(1))
}

func TestLocksAreDeletedWithTheirNamespace(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.entry(0, grant(1, 7, time.Hour), lockOn(t, 1, 7, "a", ""), grant(2, 7, time.Hour), lockOn(t, 2, 7, "a", ""))
	drop := &internalv1.Command{NamespaceId: 1, Epoch: 2, Operation: &internalv1.Command_DropNamespaceSlice{
		DropNamespaceSlice: &internalv1.DropNamespaceSlice{RowsMax: 100},
	}}
	require.NoError(t, s.entry(1, drop)[0].Err)
	require.Empty(t, s.locks(1))
	require.Equal(t, []string{"a"}, s.locks(2))
	s.expire(endMS(0, 3600), 10, 10)
	require.Empty(t, s.locks(2))
}

// If one replica has lost a lock's row, the next request for that lock must make its history hash differ from that of the others.
func TestLocksAffectTheHistoryHash(t *testing.T) {
	t.Parallel()
	history := func(forget bool) uint64 {
		s := newShard(t)
		s.entry(0, &internalv1.Command{Operation: &internalv1.Command_RaiseLevel{RaiseLevel: &internalv1.RaiseLevel{Level: machine.Level}}},
			grant(1, 7, time.Hour), lockOn(t, 1, 7, "a", ""))
		if forget { // simulate a row lost to a storage fault
			batch := s.rows.NewBatch()
			require.NoError(t, batch.DeleteRow(machine.TableProcedures, 1, []byte("\x01\x01a")))
			require.NoError(t, batch.Commit())
			require.NoError(t, batch.Close())
		}
		s.entry(1, lockOn(t, 1, 7, "a", ""))
		return s.machine.History()
	}
	one, same, other := history(false), history(false), history(true)
	require.Equal(t, one, same)
	require.NotEqual(t, one, other)
}

// A call that the machine does not know must come from a newer version. It must halt the replica, because skipping it would
// make replicas diverge.
func TestUnknownCallHaltsTheReplica(t *testing.T) {
	t.Parallel()
	for name, call := range map[string]*internalv1.Call{
		"operation": {Operation: 0xffff}, "request": {Operation: lock.ID<<8 | 1, Request: []byte{0xff}}, "a read": {Operation: lock.ID<<8 | 3},
	} {
		s := newShard(t)
		_, err := s.try(encodeEntry(t, 1, &internalv1.Command{NamespaceId: 1, Epoch: 1, Operation: &internalv1.Command_Call{Call: call}}))
		require.ErrorIs(t, err, machine.ErrBadEntry, name)
		require.True(t, mvcc.IsRefusal(machine.CheckCall(call, false)), "such a call is rejected if another node forwards it")
	}
}

// A retry keeps the waiter's position in the wait queue, and fails once the wait has expired. Both must hold across restarts.
func TestRetryingWaiterKeepsItsQueuePosition(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.entry(0, &internalv1.Command{Operation: &internalv1.Command_RaiseLevel{RaiseLevel: &internalv1.RaiseLevel{Level: machine.Level}}},
		grant(1, 7, time.Hour), grant(1, 8, time.Hour), lockOn(t, 1, 7, "a", ""))
	waiting := callOf(t, 1, &flotillav1.AcquireLockRequest{Name: "a", Lease: 8, RequestId: "id", Wait: durationpb.New(20 * time.Second)})
	token := tokenOf(t, s.entry(1000, waiting)[0])
	s.load()
	require.Equal(t, token, tokenOf(t, s.entry(19_000, waiting)[0]))
	s.load()
	s.expire(48_999, 10, 10)
	require.EqualValues(t, 1, s.lockNamed(1, "a").GetWaiterCount())
	s.expire(49_000, 10, 10)
	require.Zero(t, s.lockNamed(1, "a").GetWaiterCount())
	for range 2 {
		s.load()
		require.ErrorIs(t, s.entry(50_000, waiting)[0].Err, lock.ErrHeld)
	}
}

// A new shard, or one whose level is about to be raised, must not apply a new call by the rules of an older level.
func TestNewCallGetsCurrentBehaviorOnAShardThatLagsBehind(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	acquire := &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, Process: &flotillav1.ClientProcess{Host: "host"}}
	require.NoError(t, s.entry(1, grant(1, 1, time.Minute), callOf(t, 1, acquire))[1].Err)
	held, _ := s.ask(1, &flotillav1.GetLockRequest{Name: "a"}).(*flotillav1.GetLockResponse)
	require.Equal(t, "host", held.GetLock().GetHolders()[0].GetProcess().GetHost(), "claims have recorded the process since level 10")
	require.EqualValues(t, machine.LevelServing, machine.OpOf(acquire).Level)
}
