package host_test

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
)

// loseNewest simulates a crash that loses unflushed writes. It copies a stopped node's state directory, and calls the "stopped" callback
// with a function that restores the copy. After that restore, the writes made since the copy exist only in the Raft log.
func loseNewest(t *testing.T, dir string, stopped func(func())) {
	t.Helper()
	kept := t.TempDir() + "/state"
	require.NoError(t, os.CopyFS(kept, os.DirFS(dir+"/state")))
	stopped(func() {
		require.NoError(t, os.RemoveAll(dir+"/state"))
		require.NoError(t, os.CopyFS(dir+"/state", os.DirFS(kept)))
	})
}

// After a crash, a node serves no data that is older than what it served before.
func TestReadsStayMonotonicAcrossACrash(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	n.put(10, "a", "old")
	n.stop()
	var newest uint64
	loseNewest(t, n.dir, func(lose func()) {
		n.start()
		for i := range 300 {
			newest = n.put(10, "a", fmt.Sprint(i))
		}
		n.stop()
		lose()
	})
	n.open()
	response, err := n.host.Query(t.Context(), dataShard, 10, shards.Serializable, &flotillav1.GetRequest{Key: []byte("a")})
	require.NoError(t, err)
	answer, ok := response.(*flotillav1.GetResponse)
	require.True(t, ok)
	require.Equal(t, newest, answer.GetRevision())
}

// A read never sees an older state than a read that finished before it began, even while unacknowledged writes are being applied.
func TestReadsAreMonotonic(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	const readers, writes = 4, 300
	var seen atomic.Uint64
	read := func() error {
		for before := uint64(0); before < writes; before = seen.Load() {
			response, err := n.host.Query(t.Context(), dataShard, 10, shards.Linearizable, &flotillav1.GetRequest{Key: []byte("k")})
			if err != nil {
				return err
			}
			now := response.(interface{ GetRevision() uint64 }).GetRevision() //nolint:forcetypeassert,errcheck // the response to a get always has this method
			if now < before {
				return fmt.Errorf("a read saw revision %d after another one had seen %d", now, before)
			}
			for last := before; now > last && !seen.CompareAndSwap(last, now); last = seen.Load() {
			}
		}
		return nil
	}
	var reading sync.WaitGroup
	failed := make([]error, readers)
	for i := range failed {
		reading.Go(func() { failed[i] = read() })
	}
	for range writes {
		n.put(10, "k", "v")
	}
	reading.Wait()
	require.NoError(t, errors.Join(failed...))
}

// After a crash, the first response of a watch does not report a revision below one that its caller has already seen.
func TestWatchRevisionDoesNotRegressAfterACrash(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	n.put(10, "a", "old")
	n.stop()
	var newest uint64
	loseNewest(t, n.dir, func(lose func()) {
		n.start()
		for i := range 300 {
			newest = n.put(10, "a", fmt.Sprint(i))
		}
		n.stop()
		lose()
	})
	n.open()
	stream := n.watchAll(10, watch.Spec{})
	answers, err := stream.Next(t.Context(), nil)
	require.NoError(t, err)
	require.EqualValues(t, newest, answers[0].Latest)
}

// Without a quorum, a replica eventually serves the state that it has, and reports that it is stale.
func TestReplicaWithoutQuorumServesStaleReads(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		const staleAfter = 2 * time.Second
		g := newGroup(t, host.Config{StaleAfter: staleAfter})
		n1, _, _ := g.three()
		g.put([]*host.Host{n1}, "a", "1")
		for _, id := range []string{"01", "02", "03"} {
			g.stop(id)
		}
		n1 = g.start("01")
		started := time.Now()
		require.NoError(t, n1.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: 1, First: true}))
		require.False(t, n1.Presentable(dataShard))
		_, err := n1.Watches(g.ctx(), dataShard, time.Millisecond)
		require.ErrorAs(t, err, new(*shards.NotLeaderError), "another replica may be more up to date")
		response, err := n1.Query(g.ctx(), dataShard, 10, shards.Serializable, &flotillav1.GetRequest{Key: []byte("a")})
		require.NoError(t, err)
		require.GreaterOrEqual(t, time.Since(started), staleAfter)
		answer, ok := response.(*flotillav1.GetResponse)
		require.True(t, ok)
		require.Equal(t, "1", string(answer.GetKv().GetValue()))
		status, _ := n1.ShardStatus(dataShard)
		require.True(t, status.Stale)

		// A watch that starts without a leader must receive events after the next election. If the election is slow, the watch fails
		// with NotLeaderError, and the test resumes the watch from its last revision.
		stream := watch.NewStream(watch.StreamConfig{})
		defer stream.Close()
		begin := func(from mvcc.Revision) {
			hub, err := n1.Watches(g.ctx(), dataShard, 0)
			require.NoError(t, err)
			require.NoError(t, stream.Create(hub, watch.Owner{Tenant: "tenant", Namespace: 10}, watch.Spec{From: from}))
		}
		begin(0)
		n2 := g.start("02")
		require.NoError(t, n2.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: 2}))
		g.put([]*host.Host{n1, n2}, "a", "2")
		for heard := false; !heard; {
			answers, err := stream.Next(g.ctx(), nil)
			require.NoError(t, err)
			for _, a := range answers {
				if a.Err != nil {
					require.ErrorAs(t, a.Err, new(*shards.NotLeaderError))
					begin(a.Resume)
				}
				heard = heard || len(a.Events) > 0
			}
		}
		require.NoError(t, n1.Current(g.ctx(), dataShard))
		status, _ = n1.ShardStatus(dataShard)
		require.False(t, status.Stale)
	})
}
