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
)

// at applies a command with separate values for the wall clock and the shard clock.
func (s *shard) at(timeMS, clockMS uint64, c *internalv1.Command) machine.Result {
	s.t.Helper()
	encoded, err := proto.Marshal(c)
	require.NoError(s.t, err)
	results, err := s.try(machine.AppendCommand(machine.AppendHeader(nil, machine.Header{Proposer: 1, TimeMS: timeMS, ClockMS: clockMS}), encoded))
	require.NoError(s.t, err)
	return results[0]
}

const (
	minuteMS = 60 * 1000
	yearMS   = 365 * 24 * 60 * minuteMS
)

// A node whose wall clock is a year ahead is the leader for a short time. Once another node leads, the shard's time, the expiry
// of stored responses and the storage usage must all be correct again.
func TestShardRecoversFromALeaderWithAFastClock(t *testing.T) {
	t.Parallel()
	const now = 50 * yearMS
	s := newShard(t)
	s.at(now, 1, raise(machine.Level))
	first := revision(t, s.at(now, 1, put(1, 1, "k", "a", "id")))
	s.at(now+yearMS, 2, put(1, 1, "k", "longer", ""))
	require.EqualValues(t, now+yearMS, s.machine.Now())

	s.at(now+3, 3, put(1, 1, "k", "b", ""))
	require.EqualValues(t, now+3, s.machine.Now())
	s.load()
	require.EqualValues(t, now+3, s.machine.Now())
	require.Equal(t, first, revision(t, s.at(now+4, 4, put(1, 1, "k", "a", "id"))), "the stored response is still available for retries")
	s.at(now+1, 5, put(1, 1, "k", "b", ""))
	require.EqualValues(t, now+4, s.machine.Now(), "the time does not follow a small step backward")

	// The namespace stores less than 100 bytes, so no hour's usage may include the year-long jump.
	s.at(now+2*hourMS, 6, put(1, 1, "k", "", ""))
	view := s.rows.NewView()
	defer func() { require.NoError(t, view.Close()) }()
	stored, err := machine.StoredUsage(view, 1, &internalv1.StoredUsageRequest{StartHour: now / hourMS, EndHour: now/hourMS + 3, NowMs: now + 2*hourMS})
	require.NoError(t, err)
	require.NotEmpty(t, stored.GetHours())
	for _, hour := range stored.GetHours() {
		require.LessOrEqual(t, hour.GetByteSeconds(), uint64(100*3600))
	}
}

// Stored responses expire after ten minutes on the shard clock, regardless of the wall clock.
func TestStoredResponsesExpireByTheShardClock(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.at(yearMS, 0, raise(machine.Level))
	first := revision(t, s.at(yearMS, 0, put(1, 1, "k", "a", "id")))
	s.at(2*yearMS, 10*minuteMS, put(1, 1, "k", "b", "other"))
	require.Equal(t, first, revision(t, s.at(2*yearMS, 10*minuteMS, put(1, 1, "k", "a", "id"))))
	s.at(2*yearMS, 10*minuteMS+2, put(1, 1, "k", "b", "another"))
	require.Greater(t, revision(t, s.at(2*yearMS, 10*minuteMS+2, put(1, 1, "k", "a", "id"))), first, "the request is applied again")
}

// Timers must fire in the order of their due times. The test uses the timers that expire lock waiters.
func TestTimersFireInDueTimeOrder(t *testing.T) {
	t.Parallel()
	s := newShard(t)
	s.at(0, 0, raise(machine.Level))
	s.at(0, 0, grant(1, 1, time.Hour))
	held := tokenOf(t, s.at(0, 0, lockOn(t, 1, 1, "a", "")))
	next, ok := s.machine.NextExpiry()
	require.True(t, ok)
	require.Greater(t, next, uint64(3600*1000), "only the lease has a deadline")
	wait := func(clockMS uint64, seconds int64) {
		tokenOf(t, s.at(0, clockMS, callOf(t, 1, &flotillav1.AcquireLockRequest{Name: "a", Lease: 1, Wait: durationpb.New(time.Duration(seconds) * time.Second)})))
	}
	wait(1, 30)
	wait(2, 5)
	wait(3, 5)
	next, _ = s.machine.NextExpiry()
	require.EqualValues(t, 15_002, next)
	s.load()
	next, _ = s.machine.NextExpiry()
	require.EqualValues(t, 15_002, next, "timers are stored")

	wake := func(clockMS uint64, most uint32) bool {
		r := s.at(0, clockMS, &internalv1.Command{Operation: &internalv1.Command_ExpireLeases{ExpireLeases: &internalv1.ExpireLeases{LeasesMax: most, KeysMax: 10}}})
		require.NoError(t, r.Err)
		response, _ := r.Response.(*internalv1.ExpireLeasesResponse)
		return response.GetMore()
	}
	waiters := func() uint32 { return s.lockNamed(1, "a").GetWaiterCount() }
	require.False(t, wake(15_001, 10))
	require.EqualValues(t, 3, waiters())
	require.True(t, wake(15_002, 0), "a command that only logs the clock fires no timer")
	require.False(t, wake(15_002, 10))
	require.EqualValues(t, 2, waiters())
	require.False(t, wake(20_000, 10))
	require.EqualValues(t, 1, waiters())
	next, _ = s.machine.NextExpiry()
	require.EqualValues(t, 40_001, next)

	require.NoError(t, s.at(0, 20_001, unlock(t, 1, "a", held)).Err)
	require.False(t, wake(50_000, 10))
	require.EqualValues(t, 1, s.lockNamed(1, "a").GetHolderCount(), "the lock's holder does not time out")
	require.Zero(t, waiters())
	next, _ = s.machine.NextExpiry()
	require.Greater(t, next, uint64(3600*1000))
}
