package watching_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/internal/reach"
	"github.com/flotillakv/flotilla/gateway/pipeline/watching"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/mvcc/mvcctest"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// replica extends the fleet type, which fakes remote nodes, with a replica on the local node. All namespaces of this replica are at
// revision 10.
type replica struct {
	*fleet
	hub    *watch.Hub
	cutOff atomic.Bool
}

func (*replica) AsksLocal(shards.ShardID) bool { return true }

func (r *replica) WatchesHere(context.Context, shards.ShardID) (*watch.Hub, error) { return r.hub, nil }

func (r *replica) monitored() watching.Place {
	at := place()
	at.Monitor = func(shards.ShardID, func()) (func(), error) {
		if r.cutOff.Load() {
			return nil, reach.ErrCutOff
		}
		return func() {}, nil
	}
	return at
}

func replicaTest(t *testing.T, test func(w *caller, r *replica)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		accounts, state := new(watch.Accounts), mvcc.NewState()
		state.Revision = 10
		hub := watch.NewHub(watch.Config{}, accounts, watch.NewMetrics(prometheus.NewRegistry(), accounts),
			func(_ tenancy.NamespaceID, read func(mvcc.Reader, mvcc.State) error) error {
				return read(mvcctest.NewStore(), state)
			})
		defer hub.Close(nil)
		r := &replica{fleet: newFleet(), hub: hub}
		w := &caller{watching.NewNodes(r, r).NewWatches(t.Context(), watch.StreamConfig{}), t, r.fleet}
		defer w.Close()
		test(w, r)
	})
}

func TestWatchFromAPastRevisionIsCanceledIfTheNodeStaysPartitioned(t *testing.T) {
	replicaTest(t, func(w *caller, r *replica) {
		t, began := w.t, time.Now()
		r.cutOff.Store(true)
		require.ErrorIs(t, w.Begin(t.Context(), r.monitored(), watch.Spec{}), reach.ErrCutOff)
		require.NoError(t, w.Begin(t.Context(), r.monitored(), watch.Spec{From: 11}))
		require.Equal(t, "1 created", told(t, w))
		require.Equal(t, "1 canceled at 11 ("+reach.ErrCutOff.Error()+")", told(t, w))
		require.Equal(t, 2*time.Second, time.Since(began))
	})
}

func TestWatchFromAPastRevisionContinuesIfTheNetworkPartitionHeals(t *testing.T) {
	replicaTest(t, func(w *caller, r *replica) {
		t := w.t
		for _, cutOff := range []bool{true, false} {
			r.cutOff.Store(cutOff)
			require.NoError(t, w.Begin(t.Context(), r.monitored(), watch.Spec{From: 11}))
		}
		require.Equal(t, "1 created; 2 created", told(t, w))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		responses, _ := w.Next(ctx, nil)
		require.Empty(t, responses)
		require.Equal(t, 2, w.Len())
		require.Contains(t, w.fleet.source("n2").seen(), "begin 1 of 1024 on 2 from 11")
	})
}

// A watch fails over to another node while a progress request is pending. The progress notification must not report a revision that the
// watch has not reached, because the other node will still deliver the events up to that revision.
func TestProgressNotificationNeverRunsAheadOfAWatchThatFailsOver(t *testing.T) {
	replicaTest(t, func(w *caller, r *replica) {
		t := w.t
		require.NoError(t, w.begin(1, 5))
		w.Progress(0)
		synctest.Wait() // the request now waits for the watch to read its history
		r.hub.EndAll(&shards.NotLeaderError{Shard: 2})
		synctest.Wait()
		require.Equal(t, "1 created; all at 0", told(t, w))
		synctest.Wait()
		require.Equal(t, "begin 1 of 1024 on 2 from 5", w.fleet.source("n2").seen())
	})
}
