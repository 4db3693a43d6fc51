package host_test

import (
	"context"
	"errors"
	"fmt"
	"os"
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

// keepDir copies the directory of a stopped node, and returns a function that restores the copy.
func (g *group) keepDir(id string) (restore func()) {
	g.t.Helper()
	dir, kept := g.members[id].dir, g.t.TempDir()
	require.NoError(g.t, os.CopyFS(kept, os.DirFS(dir)))
	return func() {
		require.NoError(g.t, os.RemoveAll(dir))
		require.NoError(g.t, os.CopyFS(dir, os.DirFS(kept)))
	}
}

// again starts a stopped node, and restarts one of its existing replicas.
func (g *group) again(id string, replica uint64) *host.Host {
	g.t.Helper()
	h := g.start(id)
	require.NoError(g.t, h.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: replica, First: replica == shards.FirstReplica}))
	return h
}

// keepHistory raises the data shard to the feature level at which replicas keep hashes of their log history, which lets them detect
// divergence.
func (g *group) keepHistory(h *host.Host) {
	g.t.Helper()
	command := &internalv1.Command{Operation: &internalv1.Command_RaiseLevel{RaiseLevel: &internalv1.RaiseLevel{Level: machine.Level}}}
	_, err := h.Propose(g.ctx(), dataShard, "", command)
	require.NoError(g.t, err)
}

// changeLeader alternates leadership between replicas 1 and 2 the given number of times.
func (g *group) changeLeader(hosts []*host.Host, times int) {
	g.t.Helper()
	for i := range times {
		replica := uint64(i%2 + 1)
		require.Eventually(g.t, func() bool {
			for _, h := range hosts {
				if h.TransferLeader(g.ctx(), dataShard, replica) == nil {
					return true
				}
			}
			return false
		}, waitMax, 10*time.Millisecond)
	}
}

// Two of three nodes are restored from copies that are older than the third node's data, and accept new writes. The third replica
// must serve nothing, and must report that it needs to be replaced.
func TestDivergedReplicaServesNoRequests(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		writes int
		// termsBefore and termsSince are the numbers of extra elections before and after the restore. Because of these
		// elections, the two histories have different terms at the same log index.
		termsBefore, termsSince int
	}{
		"fewer entries since":     {writes: 1},
		"more entries since":      {writes: 60},
		"fewer, of earlier terms": {writes: 1, termsBefore: 4},
		"more, of earlier terms":  {writes: 60, termsBefore: 4},
		"fewer, of later terms":   {writes: 1, termsSince: 4},
		"more, of later terms":    {writes: 60, termsSince: 4},
	} {
		t.Run(name, func(t *testing.T) {
			fakeclock.Test(t, func(t *testing.T) {
				g := newGroup(t, host.Config{})
				n1, n2, n3 := g.three()
				g.keepHistory(n1)
				g.put([]*host.Host{n1}, "base", "1")
				require.NoError(t, n2.Current(g.ctx(), dataShard))
				var restore []func()
				for _, id := range []string{"01", "02"} {
					g.stop(id)
					restore = append(restore, g.keepDir(id))
				}
				n1, n2 = g.again("01", 1), g.again("02", 2)
				g.changeLeader([]*host.Host{n1, n2, n3}, tt.termsBefore)
				for i := range 20 {
					g.put([]*host.Host{n1, n2, n3}, fmt.Sprintf("order/%d", i), "paid")
				}
				require.NoError(t, n3.Current(g.ctx(), dataShard))
				for _, id := range []string{"03", "01", "02"} {
					g.stop(id)
				}
				for _, back := range restore {
					back()
				}

				n1, n2 = g.again("01", 1), g.again("02", 2)
				g.changeLeader([]*host.Host{n1, n2}, tt.termsSince)
				for i := range tt.writes {
					g.put([]*host.Host{n1, n2}, fmt.Sprintf("invoice/%d", i), "new")
				}
				n3 = g.again("03", 3)
				require.Eventually(t, func() bool {
					ctx, cancel := context.WithTimeout(g.ctx(), time.Second)
					defer cancel()
					_ = n3.Current(ctx, dataShard) // catching up triggers the comparison, as any linearizable read would
					status, _ := n3.ShardStatus(dataShard)
					return status.Verdict == shards.VerdictOutvoted
				}, waitMax, 10*time.Millisecond)
				for _, c := range []shards.Consistency{shards.Linearizable, shards.Serializable} {
					_, err := n3.Query(g.ctx(), dataShard, 10, c, &flotillav1.GetRequest{Key: []byte("order/1")})
					require.ErrorAs(t, err, new(*shards.NotLeaderError))
				}
				for _, h := range []*host.Host{n1, n2} {
					// Replicas periodically compare their log histories. If only the diverged third replica responds, the replica that
					// asked rejects reads until its next comparison. That can happen at any moment, even right after a status check, so
					// the test retries the read.
					var response proto.Message
					var err error
					require.Eventually(t, func() bool {
						response, err = h.Query(g.ctx(), dataShard, 10, shards.Linearizable, &flotillav1.GetRequest{Key: []byte("invoice/0")})
						return !errors.As(err, new(*shards.DifferError))
					}, waitMax, 10*time.Millisecond)
					require.NoError(t, err)
					got, ok := response.(*flotillav1.GetResponse)
					require.True(t, ok)
					require.Equal(t, "new", string(got.GetKv().GetValue()))
				}
			})
		})
	}
}
