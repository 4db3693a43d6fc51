package host_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/raft/transport"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// waitMax is a timeout that is long enough for any step on a busy machine.
const waitMax = 30 * time.Second

// group runs several hosts that form Raft groups over an in-memory network.
type group struct {
	t       *testing.T
	network shardstest.Network
	cfg     host.Config
	members map[string]*member
	// stores overrides the store configuration of individual nodes.
	stores map[string]store.Config

	mu      sync.Mutex
	running map[string]*host.Host // by node id
}

type member struct {
	id      string
	dir     string
	markers *markers
	store   *store.Store
	host    *host.Host
}

func newGroup(t *testing.T, cfg host.Config) *group {
	t.Helper()
	return &group{t: t, cfg: cfg, members: make(map[string]*member), running: make(map[string]*host.Host)}
}

func (g *group) ctx() context.Context {
	ctx, cancel := context.WithTimeout(g.t.Context(), waitMax)
	g.t.Cleanup(cancel)
	return ctx
}

// start starts a node. Its directory is empty the first time.
func (g *group) start(id string) *host.Host {
	g.t.Helper()
	m, ok := g.members[id]
	if !ok {
		m = &member{id: id, dir: g.t.TempDir(), markers: &markers{known: map[string]bool{}}}
		g.members[id] = m
		g.t.Cleanup(func() { g.stop(id) })
	}
	var err error
	stored := g.stores[id]
	stored.Dir, stored.FS = m.dir+"/state", cmp.Or(stored.FS, fakeclock.FS())
	m.store, err = store.Open(stored)
	require.NoError(g.t, err)
	cfg := g.cfg
	cfg.NodeID, cfg.Dir, cfg.Transport = nodeID(id), m.dir+"/raft", g.network.Node(nodeID(id))
	cfg.Ask, cfg.FS = g.ask, cmp.Or(cfg.FS, fakeclock.FS())
	m.host, err = host.Start(g.t.Context(), cfg, m.store, m.markers, prometheus.NewRegistry(), slog.New(slog.DiscardHandler),
		func(err error) { g.t.Errorf("%s halted: %v", id, err) })
	require.NoError(g.t, err)
	g.mu.Lock()
	g.running[nodeID(id)] = m.host
	g.mu.Unlock()
	return m.host
}

// ask implements host.Asker.
func (g *group) ask(ctx context.Context, node string, shard shards.ShardID, request proto.Message) (proto.Message, error) {
	g.mu.Lock()
	host := g.running[node]
	g.mu.Unlock()
	if host == nil {
		return nil, errors.New("the node is stopped")
	}
	return host.Query(ctx, shard, 0, shards.Linearizable, request)
}

func (g *group) stop(id string) {
	m := g.members[id]
	if m.host == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(g.t.Context()), waitMax)
	defer cancel()
	g.mu.Lock()
	delete(g.running, nodeID(id))
	g.mu.Unlock()
	require.NoError(g.t, m.host.Stop(ctx))
	require.NoError(g.t, m.store.Close())
	m.host = nil
}

func nodeID(name string) string { return "00000000-0000-4000-8000-0000000000" + name }

// three starts three nodes, each with a voter of the data shard.
func (g *group) three() (n1, n2, n3 *host.Host) {
	g.t.Helper()
	n1, n2, n3 = g.start("01"), g.start("02"), g.start("03")
	require.NoError(g.t, n1.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: 1, First: true}))
	require.NoError(g.t, n1.WaitReady(g.ctx()))
	g.add(n1, n2, "02", 2)
	g.add(n1, n3, "03", 3)
	return n1, n2, n3
}

// add adds a replica on a node, and promotes it to a voter.
func (g *group) add(leader, joining *host.Host, name string, replica uint64) {
	g.t.Helper()
	require.NoError(g.t, leader.AddNonVoting(g.ctx(), dataShard, replica, nodeID(name)))
	require.NoError(g.t, joining.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: replica}))
	require.NoError(g.t, joining.Current(g.ctx(), dataShard))
	require.NoError(g.t, leader.Promote(g.ctx(), dataShard, replica, nodeID(name)))
}

// put writes a key through the current leader, and retries until that succeeds.
func (g *group) put(hosts []*host.Host, key, value string) {
	g.t.Helper()
	ctx := g.ctx()
	for {
		for _, h := range hosts {
			_, err := h.Propose(ctx, dataShard, "tenant", putCommand(10, key, value))
			if err == nil {
				return
			}
			if _, ok := errors.AsType[*shards.NotLeaderError](err); !ok {
				require.ErrorIs(g.t, err, shards.ErrOutcomeUnknown)
			}
		}
		require.NoError(g.t, ctx.Err())
		<-time.After(time.Millisecond)
	}
}

func (g *group) get(h *host.Host, key string) string {
	g.t.Helper()
	var value string
	require.NoError(g.t, h.Read(g.ctx(), dataShard, shards.Linearizable, func(v *host.View) error {
		space, state, err := v.Namespace(tenancy.NamespaceID(10))
		require.NoError(g.t, err)
		response, err := mvcc.Get(space, &state, &flotillav1.GetRequest{Key: []byte(key)})
		value = string(response.GetKv().GetValue())
		return err
	}))
	return value
}

func TestAddedReplicasServeLinearizableReads(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{})
		n1, n2, n3 := g.three()
		members, err := n1.Membership(g.ctx(), dataShard)
		require.NoError(t, err)
		require.Equal(t, []shards.Member{
			{Replica: 1, Node: nodeID("01"), Voter: true},
			{Replica: 2, Node: nodeID("02"), Voter: true},
			{Replica: 3, Node: nodeID("03"), Voter: true},
		}, members)
		for i := range 50 {
			value := fmt.Sprint(i)
			g.put([]*host.Host{n1}, "a", value)
			for _, h := range []*host.Host{n1, n2, n3} {
				require.Equal(t, value, g.get(h, "a"))
			}
		}
	})
}

// A replica that has just joined must not serve reads from its empty state.
func TestNewReplicaDoesNotServeReadsFromEmptyState(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{})
		n1, n2 := g.start("01"), g.start("02")
		require.NoError(t, n1.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: 1, First: true}))
		require.NoError(t, n1.WaitReady(g.ctx()))
		g.put([]*host.Host{n1}, "a", "1")
		require.NoError(t, n1.AddNonVoting(g.ctx(), dataShard, 2, nodeID("02")))
		g.network.Cut(nodeID("02"), true)
		require.NoError(t, n2.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: 2}))
		get := func(ctx context.Context) (string, error) {
			response, err := n2.Query(ctx, dataShard, 10, shards.Serializable, &flotillav1.GetRequest{Key: []byte("a")})
			if err != nil {
				return "", err
			}
			answer, ok := response.(*flotillav1.GetResponse)
			require.True(t, ok)
			return string(answer.GetKv().GetValue()), nil
		}
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		_, err := get(ctx)
		require.Error(t, err)
		g.network.Cut(nodeID("02"), false)
		value, err := get(g.ctx())
		require.NoError(t, err)
		require.Equal(t, "1", value)
		g.network.Cut(nodeID("02"), true)
		value, err = get(g.ctx())
		require.NoError(t, err)
		require.Equal(t, "1", value, "after catching up once, the replica may serve stale reads")
	})
}

func TestFollowerRejectsCommandsAndReportsTheLeader(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{})
		_, n2, _ := g.three()
		require.NoError(t, n2.Current(g.ctx(), dataShard))
		_, err := n2.Propose(g.ctx(), dataShard, "tenant", putCommand(10, "a", "1"))
		var refused *shards.NotLeaderError
		require.ErrorAs(t, err, &refused)
		require.Equal(t, uint64(1), refused.Leader)
		require.Equal(t, nodeID("01"), refused.Node)
	})
}

func TestNewLeaderIsElectedWhenTheLeaderStops(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{})
		n1, n2, n3 := g.three()
		g.put([]*host.Host{n1}, "a", "before")
		g.network.Cut(nodeID("01"), true)
		g.put([]*host.Host{n2, n3}, "a", "after")
		require.Equal(t, "after", g.get(n2, "a"))
		require.Equal(t, "after", g.get(n3, "a"))
		g.network.Cut(nodeID("01"), false)
		require.Equal(t, "after", g.get(n1, "a"))
	})
}

// A leader is partitioned from its group with proposals in flight. Soon after it learns of the new leader, it reports the outcome of
// those proposals as unknown. When it becomes the leader again, it can propose immediately.
func TestDeposedLeaderReportsUnknownOutcomes(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{ProposeTimeout: waitMax})
		n1, n2, n3 := g.three()
		g.put([]*host.Host{n1}, "a", "1")
		g.network.Cut(nodeID("01"), true)
		answered := make(chan machine.Result, 16)
		for range cap(answered) {
			call := &shards.Call{Tenant: "tenant", Command: encode(t, putCommand(10, "b", "lost")), Done: func(r machine.Result) { answered <- r }}
			if err := n1.Submit(dataShard, call); err != nil { // the leader has already stepped down
				answered <- machine.Result{Err: err}
			}
		}
		g.put([]*host.Host{n2, n3}, "a", "2")
		g.network.Cut(nodeID("01"), false)
		started := time.Now()
		for range cap(answered) {
			result := <-answered
			if _, refused := errors.AsType[*shards.NotLeaderError](result.Err); !refused {
				require.ErrorIs(t, result.Err, shards.ErrOutcomeUnknown)
			}
		}
		require.Less(t, time.Since(started), waitMax/2)
		// Each transfer has a time limit, which a busy machine may exceed.
		require.Eventually(t, func() bool {
			for _, h := range []*host.Host{n2, n3} {
				if h.Leads(dataShard) {
					_ = h.TransferLeader(g.ctx(), dataShard, 1)
				}
			}
			return n1.Leads(dataShard)
		}, waitMax, time.Millisecond)
		g.put([]*host.Host{n1}, "a", "3")
	})
}

// A leader loses leadership and quickly regains it. It then abandons the pending proposals of its old term. The pending proposals of its
// new term must not be affected.
func TestAbandoningOldProposalsDoesNotAffectTheNewTerm(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("requires the fake clock: in real time, an unplanned election could fail the test")
		}
		g := newGroup(t, host.Config{})
		n1, n2, _ := g.three()
		g.put([]*host.Host{n1}, "a", "1")
		require.NoError(t, n1.TransferLeader(g.ctx(), dataShard, 2))
		require.Eventually(t, func() bool { return n2.Leads(dataShard) }, waitMax, time.Millisecond)
		require.NoError(t, n2.TransferLeader(g.ctx(), dataShard, 1))
		require.Eventually(t, func() bool { return n1.Leads(dataShard) }, waitMax, time.Millisecond)

		g.network.Slow(nodeID("01"), 50*time.Millisecond) // the delay ensures that an entry is always in flight
		answered := make(chan machine.Result, 1)
		for end := time.Now().Add(time.Second); time.Now().Before(end); {
			require.NoError(t, n1.Submit(dataShard, &shards.Call{
				Tenant: "tenant", Command: encode(t, putCommand(10, "a", "2")), Done: func(r machine.Result) { answered <- r },
			}))
			require.NoError(t, (<-answered).Err)
		}
	})
}

func TestLeadershipIsHandedOver(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{})
		n1, n2, n3 := g.three()
		handOver := func(h *host.Host, candidates ...string) {
			// On a busy machine, a transfer may need several attempts.
			require.Eventually(t, func() bool { return h.HandOver(g.ctx(), candidates) == 0 }, waitMax, time.Millisecond)
		}
		handOver(n1, nodeID("03"), nodeID("02"))
		require.False(t, n1.Leads(dataShard))
		// The new leader is usually the third node, but can be the second on a busy machine.
		require.Eventually(t, func() bool { return n3.Leads(dataShard) || n2.Leads(dataShard) }, waitMax, time.Millisecond)
		leader, gone := n3, "02"
		if n2.Leads(dataShard) {
			leader, gone = n2, "03"
		}
		// If the first candidate is down, the next one takes over.
		g.stop(gone)
		handOver(leader, nodeID(gone), nodeID("01"))
		g.put([]*host.Host{n1, leader}, "a", "after")
	})
}

// Leadership is not transferred to a replica that responds but is still waiting for a snapshot, because the transfer would block writes.
func TestLeadershipIsNotHandedToAReplicaThatIsBehind(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, shortLogs())
		n1, _, _ := g.three()
		g.network.Cut(nodeID("03"), true)
		g.network.Stick(nodeID("03"))
		g.put([]*host.Host{n1}, "a", "missed")
		for missed := n1.Replicas()[0].Applied; n1.FirstLogIndex(dataShard) <= missed+1; {
			g.put([]*host.Host{n1}, "a", "missed")
			<-time.After(time.Millisecond) // the log is compacted on a timer
		}
		g.network.Cut(nodeID("03"), false)
		g.awaitStreams(1)
		require.ErrorIs(t, n1.TransferLeader(g.ctx(), dataShard, 3), shards.ErrSuccessorNotReady)
		require.NoError(t, n1.TransferLeader(g.ctx(), dataShard, 2))
	})
}

// An isolated replica ends its watches, because it would miss the changes on the other replicas.
func TestWatchesEndOnAnIsolatedReplica(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{})
		n1, _, n3 := g.three()
		g.put([]*host.Host{n1}, "a", "1")
		require.NoError(t, n3.Current(g.ctx(), dataShard))
		owner := watch.Owner{Tenant: "tenant", Namespace: 10}
		began := false
		for answer, err := range n3.Watch(g.ctx(), dataShard, owner, watch.Spec{}) {
			if answer.Created {
				began = true
				g.network.Cut(nodeID("03"), true)
				continue
			}
			if answer.Canceled {
				err = answer.Err
			}
			require.ErrorAs(t, err, new(*shards.NotLeaderError))
			break
		}
		require.True(t, began)
	})
}

// TestReplicaIsReplaced drops a node's replica after many writes, and adds a new replica there, which catches up from a snapshot.
func TestReplicaIsReplaced(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{SnapshotEntries: 64})
		n1, n2, n3 := g.three()
		for i := range 1500 {
			g.put([]*host.Host{n1}, fmt.Sprint(i), "value")
		}
		require.NoError(t, n1.RemoveReplica(g.ctx(), dataShard, 3))
		require.NoError(t, n1.RemoveReplica(g.ctx(), dataShard, 3), "removing the replica is idempotent")
		require.NoError(t, n3.DropReplica(g.ctx(), dataShard, 3))
		require.NoError(t, n3.DropReplica(g.ctx(), dataShard, 3), "dropping the replica is idempotent")
		require.False(t, n3.HasReplica(dataShard))
		err := n3.Read(g.ctx(), dataShard, shards.Serializable, func(*host.View) error { return nil })
		require.ErrorIs(t, err, shards.ErrShardNotFound)
		for i := range 1500 { // write enough entries for the earlier ones to be compacted
			g.put([]*host.Host{n1}, fmt.Sprint(i), "newer")
		}
		g.add(n1, n3, "03", 4)
		require.Equal(t, "newer", g.get(n3, "7"))
		require.Equal(t, "newer", g.get(n3, "1499"))
		// The new replica is a real voter: the group keeps its quorum when another node stops.
		g.stop("02")
		g.put([]*host.Host{n1, n3}, "7", "last")
		require.Equal(t, "last", g.get(n3, "7"))
		_ = n2
	})
}

// chatty is a transport that delivers a message as soon as it is created, like a peer that has been waiting for this node.
type chatty struct {
	transport.Network
	sent *atomic.Int32
}

func (c chatty) Create(cfg config.NodeHostConfig, messages raftio.MessageHandler, chunks raftio.ChunkHandler) raftio.ITransport {
	messages(raftpb.MessageBatch{BinVer: raftio.TransportBinVersion, Requests: []raftpb.Message{{Type: raftpb.Heartbeat, ShardID: 2, From: 2, To: 1}}})
	chunks(raftpb.Chunk{ShardID: 2, ReplicaID: 1, From: 2})
	c.sent.Add(1)
	return c.Network.Create(cfg, messages, chunks)
}

func TestMessagesThatComeWhileTheEngineStartsAreDropped(t *testing.T) {
	t.Parallel()
	var sent atomic.Int32
	var network shardstest.Network
	newNode(t, host.Config{Transport: chatty{network.Node("n"), &sent}})
	require.Equal(t, int32(1), sent.Load())
}

func TestReplicaCatchesUpAfterARestart(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{})
		n1, n2, n3 := g.three()
		g.put([]*host.Host{n1}, "a", "1")
		g.stop("01")
		g.put([]*host.Host{n2, n3}, "a", "2")
		n1 = g.start("01")
		require.NoError(t, n1.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: 1}))
		require.Equal(t, "2", g.get(n1, "a"))
	})
}

// Replicas that joined as non-voting members and were promoted are still voters after a restart. That holds whether the promotion
// is still in their logs or only in a snapshot.
func TestPromotedReplicasElectALeaderAfterARestart(t *testing.T) {
	t.Parallel()
	for name, entries := range map[string]uint64{"log": 10_000, "snapshot": 32} {
		t.Run(name, func(t *testing.T) {
			fakeclock.Test(t, func(t *testing.T) {
				g := newGroup(t, host.Config{SnapshotEntries: entries})
				n1, n2, n3 := g.three()
				for i := range 1200 {
					g.put([]*host.Host{n1}, "a", fmt.Sprint(i))
				}
				g.stop("01")
				g.put([]*host.Host{n2, n3}, "a", "last")
				g.stop("02")
				g.stop("03")
				n2, n3 = g.start("02"), g.start("03")
				require.NoError(t, n2.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: 2}))
				require.NoError(t, n3.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: 3}))
				g.put([]*host.Host{n2, n3}, "b", "1")
				require.Equal(t, "last", g.get(n2, "a"))
			})
		})
	}
}

func TestUnknownCommandsAreRejectedBeforeTheyAreProposed(t *testing.T) {
	t.Parallel()
	n := newNode(t, host.Config{})
	for _, command := range [][]byte{{0xfa, 0x3f, 1, 0}, {0xff}, []byte("garbage")} {
		err := n.host.Submit(dataShard, &shards.Call{Tenant: "tenant", Command: command, Done: func(machine.Result) {}})
		var refused *shards.LevelError
		require.ErrorAs(t, err, &refused)
	}
	bounded := putCommand(10, "a", "0")
	bounded.KeysMax = 1
	n.host.SetLevel(1)
	_, err := n.host.Propose(t.Context(), dataShard, "tenant", bounded)
	require.ErrorAs(t, err, new(*shards.LevelError), "older nodes would ignore the limit")
	n.put(10, "a", "0")
	n.host.SetLevel(0)
	_, err = n.host.Propose(t.Context(), dataShard, "tenant", putCommand(10, "a", "1"))
	require.ErrorAs(t, err, new(*shards.LevelError))
	n.host.SetLevel(machine.Level)
	n.put(10, "a", "1")
}
