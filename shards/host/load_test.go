package host

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// The reported load is a moving average. It must be accurate from the first measurement of a steady load, follow a sustained change
// within two minutes, and react little to a brief spike.
func TestLoadIsSmoothed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		t.Helper()
		l := &load{}
		told := func() (told shards.Load) {
			l.report(&told)
			return told
		}
		pass := func(writes int, d time.Duration) shards.Load {
			for ; d > 0; d -= loadEvery {
				<-time.After(loadEvery)
				l.work.applied(engine.Batch{Entries: 1, Commands: 5 * writes, Bytes: 50}, time.Second)
				l.work.reads.Add(10)
				l.measure(time.Now())
			}
			return told()
		}
		l.measure(time.Now())
		require.Zero(t, told(), "no load has been measured yet")
		steady := pass(100, loadEvery)
		require.InDelta(t, 100, steady.Writes, 0.01)
		require.InDelta(t, 2, steady.Reads, 0.01)
		require.InDelta(t, 10, steady.AppliedBytes, 0.01)
		require.InDelta(t, 0.2, steady.Applying, 0.001)
		require.InDelta(t, 100, pass(100, 5*time.Minute).Writes, 0.01)
		require.InDelta(t, 180, pass(1100, loadEvery).Writes, 1)
		require.InDelta(t, 100, pass(100, 5*time.Minute).Writes, 1)
		require.Less(t, pass(0, 2*time.Minute).Writes, 15.0)
	})
}

// The load report must pick out three busy namespaces among thousands of quiet ones. The first has many reads, the second writes
// large values, and the third has many small writes.
func TestBusiestNamespacesAreFound(t *testing.T) {
	t.Parallel()
	const reader, uploader, writer = 1, 2, 3
	l, now := &load{}, time.Now()
	reads := &shards.QueryBatch{Tenant: "acme", Queries: []shards.Query{{Namespace: reader}}}
	exports := &shards.QueryBatch{Tenant: tenancy.SystemTenant, Queries: []shards.Query{{Namespace: 4}}}
	response := &flotillav1.GetResponse{Kv: &flotillav1.KeyValue{Value: make([]byte, 1000)}}
	l.measure(now)
	for i := range 5000 {
		l.count([]machine.Work{
			{Namespace: tenancy.NamespaceID(100 + i), Commands: 10}, {Namespace: uploader, Commands: 1, Bytes: 20_000}, {Namespace: writer, Commands: 5},
		})
		for range 40 {
			l.countRead(reads, 0, response, nil)
			l.countRead(exports, 0, response, nil)
		}
	}
	l.measure(now.Add(loadEvery))

	var told shards.Load
	l.report(&told)
	require.Len(t, told.Busiest, busiestReported)
	require.EqualValues(t, reader, told.Busiest[0].Namespace)
	require.InEpsilon(t, 40_000, told.Busiest[0].Reads, 0.1) // the tolerance is more than ten standard deviations of the sampling error
	require.InEpsilon(t, 40e6, told.Busiest[0].ReadBytes, 0.1)
	require.InEpsilon(t, 40e6, told.ReadBytes, 0.1)
	require.InEpsilon(t, 20e6, told.Busiest[1].WrittenBytes, 0.01)
	require.InEpsilon(t, 5000, told.Busiest[2].Writes, 0.01)
	require.InEpsilon(t, 2, told.Busiest[3].Writes, 0.01, "a quiet namespace does not inherit the traffic of others")
}

// Under an even load, only a few shards compact their logs at the same time, and no two replicas of one shard do.
func TestLogCompactionsAreStaggered(t *testing.T) {
	t.Parallel()
	const count, parts = 64, 16
	due := make([]int, parts)
	for id := range count {
		s := &shard{id: shards.ShardID(id + 1), replicaID: 1}
		due[int(s.headStart()*parts)]++
		for replica := uint64(2); replica <= 3; replica++ {
			apart := (&shard{id: s.id, replicaID: replica}).headStart() - s.headStart()
			require.InDelta(t, 0.5, max(apart, -apart), 0.2)
		}
	}
	for _, n := range due {
		require.InDelta(t, count/parts, n, 1)
	}
}
