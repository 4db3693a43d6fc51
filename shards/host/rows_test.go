package host_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// Propose implements host.Proposer.
func (g *group) Propose(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, command *internalv1.Command) (proto.Message, error) {
	for _, m := range g.members {
		if m.host == nil {
			continue
		}
		if response, err := m.host.Propose(ctx, shard, tenant, command); err == nil {
			return response, nil
		}
	}
	return nil, &shards.NotLeaderError{Shard: shard}
}

// withTwoSlices starts three replicas. Replicas compare their rows one key range, or slice, at a time, and these replicas have
// enough data for two slices. The key "first" is in one slice, and "last" is in the other.
func withTwoSlices(t *testing.T) (g *group, hosts []*host.Host) {
	t.Helper()
	g = newGroup(t, host.Config{})
	n1, n2, n3 := g.three()
	hosts = []*host.Host{n1, n2, n3}
	large := strings.Repeat("x", 600<<10)
	for key, value := range map[string]string{"first": "0", "g": large, "h": large, "last": "0"} {
		g.put(hosts, key, value)
	}
	require.ErrorIs(t, g.compareRows(n1), shards.ErrUpgrading)
	g.keepHistory(n1)
	return g, hosts
}

func (g *group) compareRows(h *host.Host) error {
	return h.CompareRows(g.ctx(), g, func(int) error { return nil })
}

// flipValue flips a bit in a key's stored value on one idle replica. The checksums stay valid.
func (g *group) flipValue(h *host.Host, key string) {
	g.t.Helper()
	require.NoError(g.t, h.Current(g.ctx(), dataShard))
	b := h.Store().Shard(uint64(dataShard)).NewBatch()
	revision, stored, _, err := b.Namespace(10).Version([]byte(key), mvcc.Revision(1000))
	require.NoError(g.t, err)
	stored = append([]byte(nil), stored...)
	stored[len(stored)-1] ^= 1
	require.NoError(g.t, b.StoreVersion(10, []byte(key), revision, stored))
	require.NoError(g.t, b.Commit())
	require.NoError(g.t, b.Close())
}

func requireRowsDiffer(t *testing.T, err error, outvoted bool) {
	t.Helper()
	var differ *host.RowsDifferError
	require.ErrorAs(t, err, &differ)
	require.Equal(t, outvoted, differ.Outvoted)
}

func TestReplicaWithDivergedRowsIsStillMarkedAsDivergedAfterARestart(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g, hosts := withTwoSlices(t)
		g.flipValue(hosts[2], "last")
		require.NoError(t, g.compareRows(hosts[0]))
		requireRowsDiffer(t, g.compareRows(hosts[2]), true)

		g.stop("03")
		n3 := g.again("03", 3)
		require.Never(t, func() bool {
			// Meanwhile, the replicas compare their history hashes, which do not reveal the flipped bit. The replica must stay
			// marked as differing from the majority although those hashes match.
			status, _ := n3.ShardStatus(dataShard)
			return status.Verdict != shards.VerdictOutvoted
		}, 8*time.Second, time.Second)
		_, err := n3.Query(g.ctx(), dataShard, 10, shards.Serializable, &flotillav1.GetRequest{Key: []byte("last")})
		require.ErrorAs(t, err, new(*shards.NotLeaderError))

		g.stop("03")
		saved, _ := g.setAside(g.start("03"))
		require.Equal(t, "1", saved)
	})
}

func TestNoReplicaIsOutvotedIfAllThreeHaveDifferentRows(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g, hosts := withTwoSlices(t)
		g.flipValue(hosts[1], "first")
		g.flipValue(hosts[2], "last")
		requireRowsDiffer(t, g.compareRows(hosts[1]), false)
		requireRowsDiffer(t, g.compareRows(hosts[2]), false)
		require.Equal(t, "0", g.get(hosts[2], "first"))

		g.flipValue(hosts[1], "first")
		require.NoError(t, g.compareRows(hosts[1]))
		require.NoError(t, hosts[1].RowsDiffer())
		requireRowsDiffer(t, g.compareRows(hosts[2]), true)
	})
}

func TestRowComparisonSurvivesALeaderChange(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g, hosts := withTwoSlices(t)
		require.NoError(t, hosts[1].Current(g.ctx(), dataShard))
		count := 0
		require.NoError(t, hosts[1].CompareRows(g.ctx(), g, func(int) error {
			g.stop("01")
			count++
			return nil
		}))
		require.Equal(t, 2, count)

		g.stop("03")
		require.Error(t, g.compareRows(hosts[1]))
		require.NoError(t, hosts[1].RowsDiffer(), "a missing response is not a mismatch")
	})
}

func TestRowMismatchIsIgnoredUnlessASecondComparisonConfirmsIt(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g, hosts := withTwoSlices(t)
		g.flipValue(hosts[2], "first")
		leader := &hookedProposer{Proposer: g, before: func(count int) {
			require.NoError(t, hosts[2].RowsDiffer())
			if count == 2 {
				g.flipValue(hosts[2], "first")
			}
		}}
		require.NoError(t, hosts[2].CompareRows(g.ctx(), leader, func(int) error { return nil }))
		require.Equal(t, 3, leader.count)
	})
}

type hookedProposer struct {
	host.Proposer
	before func(count int)
	count  int
}

// Propose implements host.Proposer.
func (p *hookedProposer) Propose(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, command *internalv1.Command) (proto.Message, error) {
	p.count++
	p.before(p.count)
	return p.Proposer.Propose(ctx, shard, tenant, command)
}
