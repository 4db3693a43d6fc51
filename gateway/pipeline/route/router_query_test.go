package route_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

func getOne(ctx context.Context, r *route.Router, c shards.Consistency) error {
	_, err := r.Query(ctx, 2, 7, c, &flotillav1.GetRequest{Key: []byte("a")})
	return err
}

func TestQueriesPreferTheLocalReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		r := f.router()
		require.NoError(t, getOne(t.Context(), r, shards.Linearizable))
		require.Equal(t, []string{"get n1"}, f.attempts())

		f.set(func() { f.behind, f.asked = true, nil })
		start := time.Now()
		require.NoError(t, getOne(t.Context(), r, shards.Linearizable))
		require.Equal(t, []string{"get n1", "get n2"}, f.attempts(), "a replica that is cut off is not waited for")
		require.Equal(t, time.Second, time.Since(start))
		require.NoError(t, getOne(t.Context(), r, shards.Linearizable))
		require.Equal(t, []string{"get n1", "get n2", "get n2"}, f.attempts(), "the next query skips the lagging replica")
		require.NoError(t, getOne(t.Context(), r, shards.Serializable))
		require.Equal(t, "get n1", f.attempts()[3], "a serializable read may use the lagging replica")

		f.set(func() { f.behind, f.asked = false, nil })
		time.Sleep(3 * time.Second) //nolint:forbidigo // the bubble's time
		require.NoError(t, getOne(t.Context(), r, shards.Linearizable))
		require.Equal(t, []string{"get n1"}, f.attempts(), "the local replica is tried again after a while")

		f.set(func() { f.here, f.asked = false, nil })
		f.set(func() { f.fail["n1"], f.fail["n2"] = unreachable, unreachable })
		require.NoError(t, getOne(t.Context(), r, shards.Linearizable))
		require.Equal(t, "get n3", f.attempts()[len(f.attempts())-1], "each of the others is asked in turn")
	})
}

// Catalog lookups must finish in time even if the local replica of the system shard is cut off by a network partition.
func TestSystemShardQueriesFailOverQuickly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		f.behind = true
		start := time.Now()
		_, err := f.router().Query(t.Context(), shards.SystemShard, tenancy.SystemNamespace, shards.Linearizable, &flotillav1.GetRequest{Key: []byte("a")})
		require.NoError(t, err)
		require.Equal(t, 200*time.Millisecond, time.Since(start))
		require.Equal(t, []string{"get n1", "get n2"}, f.attempts())
	})
}

// If the replicas of the system shard are in distant regions, a healthy replica needs two round trips to catch up. A query must wait that
// long before it fails over.
func TestQueriesWaitLongerForTheSystemShardOnASlowNetwork(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		f.roundTrip, f.slow = 150*time.Millisecond, 310*time.Millisecond
		_, err := f.router().Query(t.Context(), shards.SystemShard, tenancy.SystemNamespace, shards.Linearizable, &flotillav1.GetRequest{Key: []byte("a")})
		require.NoError(t, err)
		require.Equal(t, []string{"get n1"}, f.attempts())
	})
}

// A query keeps waiting for a slow local replica if the shard has no other replica to try.
func TestQueriesWaitForTheOnlyReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		f.hosts, f.leader, f.believed, f.slow = []string{"n1"}, "n1", "n1", 1500*time.Millisecond
		r, start := f.router(), time.Now()
		require.NoError(t, getOne(t.Context(), r, shards.Linearizable))
		f.set(func() { f.slow = 0 })
		require.NoError(t, getOne(t.Context(), r, shards.Linearizable))
		require.Equal(t, 1500*time.Millisecond, time.Since(start))
		require.Equal(t, []string{"get n1", "get n1"}, f.attempts())
	})
}

// A query succeeds even if the local replica catches up at the exact moment when the query would fail over to another node.
func TestQuerySucceedsIfTheReplicaCatchesUpAtTheMomentOfFailover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for range 200 {
			f := newFleet()
			f.slow = time.Second
			require.NoError(t, getOne(t.Context(), f.router(), shards.Linearizable))
		}
	})
}

// A full backup reads from a follower, and falls back to the leader. Other exports read from the local replica.
func TestBackupsPreferAFollower(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		f.leader, f.named, f.believed = "n1", "n1", "n1"
		r := f.router()
		export := func(whole bool) {
			t.Helper()
			_, err := r.Query(t.Context(), 2, 7, shards.Linearizable, &internalv1.ExportNamespace{Whole: whole})
			require.NoError(t, err)
		}
		export(true)
		export(false)
		f.set(func() { f.fail["n2"] = unreachable })
		export(true)
		require.Equal(t, []string{"get n2", "get n1", "get n2", "get n1"}, f.attempts())
	})
}

// A rejection by the state machine is final, and is not retried on another node.
func TestRejectedQueryIsNotRetried(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet()
		refused := &mvcc.CompactedError{CompactRevision: 3}
		f.fail["n1"] = func() error { return refused }
		require.ErrorIs(t, getOne(t.Context(), f.router(), shards.Linearizable), refused)
		require.Len(t, f.attempts(), 1)
	})
}
