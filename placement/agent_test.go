package placement

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

// fakeHost is a fake of the shard host, the component that runs a node's replicas. It also simulates their Raft group membership.
type fakeHost struct {
	mu      sync.Mutex
	running map[shards.ShardID]shards.ReplicaStatus
	groups  map[shards.ShardID]map[uint64]bool
	noLog   map[uint64]bool // replicas that have lost their log
	fails   error
	// noHandOver, if set, is the error that leadership transfers return.
	noHandOver error
	calls      int
	level      uint32
	dropped    []uint64
	// handing is the number of leadership transfers in progress. Each transfer blocks until it receives a value from the channel named
	// release.
	handing, handingMax, handOvers int
	release                        chan struct{}
}

func (h *fakeHost) do(act func()) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.calls++
	if h.fails == nil {
		act()
	}
	return h.fails
}

func (h *fakeHost) Replicas() []shards.ReplicaStatus {
	h.mu.Lock()
	defer h.mu.Unlock()
	var list []shards.ReplicaStatus
	for _, r := range h.running {
		list = append(list, r)
	}
	return list
}

func (h *fakeHost) status(shard shards.ShardID) shards.ReplicaStatus {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.running[shard]
}

func (h *fakeHost) StartReplica(spec shards.ReplicaSpec) error {
	if h.noLog[spec.Replica] {
		return &shards.LogMissingError{Shard: spec.Shard, Replica: spec.Replica}
	}
	return h.do(func() {
		status := shards.ReplicaStatus{Shard: spec.Shard, Replica: spec.Replica}
		if spec.First {
			status.Leader = spec.Replica
			h.groups[spec.Shard] = map[uint64]bool{spec.Replica: true}
		}
		h.running[spec.Shard] = status
	})
}

func (h *fakeHost) DropReplica(_ context.Context, shard shards.ShardID, replica uint64) error {
	if runs := h.status(shard).Replica; runs != 0 && runs != replica {
		return errors.New("another replica of the shard runs here")
	}
	return h.do(func() {
		h.dropped = append(h.dropped, replica)
		if h.running[shard].Replica == replica {
			delete(h.running, shard)
		}
	})
}

func (h *fakeHost) Current(context.Context, shards.ShardID) error { return h.do(func() {}) }

func (h *fakeHost) Membership(_ context.Context, shard shards.ShardID) (list []shards.Member, err error) {
	err = h.do(func() {
		for id, votes := range h.groups[shard] {
			list = append(list, shards.Member{Replica: id, Voter: votes})
		}
	})
	return list, err
}

func (h *fakeHost) AddNonVoting(_ context.Context, shard shards.ShardID, replica uint64, _ string) error {
	return h.do(func() { h.groups[shard][replica] = false })
}

func (h *fakeHost) Promote(_ context.Context, shard shards.ShardID, replica uint64, _ string) error {
	return h.do(func() { h.groups[shard][replica] = true })
}

func (h *fakeHost) RemoveReplica(_ context.Context, shard shards.ShardID, replica uint64) error {
	return h.do(func() { delete(h.groups[shard], replica) })
}

func (h *fakeHost) TransferLeader(_ context.Context, shard shards.ShardID, replica uint64) error {
	h.mu.Lock()
	h.handOvers++
	err := h.noHandOver
	if err == nil {
		h.handing++
		h.handingMax = max(h.handingMax, h.handing)
	}
	h.mu.Unlock()
	if err != nil {
		return err
	}
	<-h.release
	return h.do(func() {
		h.handing--
		status := h.running[shard]
		status.Leader = replica
		h.running[shard] = status
	})
}

func (h *fakeHost) SetLevel(level uint32) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.level = level
}

// fakePlacements stores placement records, and immediately publishes each change to the cached cluster topology (the directory).
type fakePlacements struct {
	mu        sync.Mutex
	records   map[uint64]*internalv1.PlacementRecord
	revision  uint64
	directory *cluster.Directory
}

func (p *fakePlacements) Placement(_ context.Context, id shards.ShardID) (*internalv1.PlacementRecord, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return proto.CloneOf(p.records[uint64(id)]), nil
}

func (p *fakePlacements) ChangePlacement(_ context.Context, id shards.ShardID, edit func(*internalv1.PlacementRecord) bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	next := proto.CloneOf(p.records[uint64(id)])
	if edit(next) {
		p.put(id, next)
	}
	return nil
}

func (p *fakePlacements) set(id shards.ShardID, placed *internalv1.PlacementRecord) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.put(id, placed)
}

// put stores a shard's placement record and publishes it to the cached cluster topology. The caller must hold mu.
func (p *fakePlacements) put(id shards.ShardID, placed *internalv1.PlacementRecord) {
	p.records[uint64(id)] = placed
	p.revision++
	p.directory.Seed(&internalv1.Directory{
		Revision: p.revision, Placements: mapsClone(p.records), Cluster: &internalv1.ClusterRecord{Level: 7},
		Nodes: map[string]*internalv1.NodeRecord{"me": {}, "a": {}, "b": {}, "dead": {DeadSinceMs: 1}},
	})
}

func mapsClone(m map[uint64]*internalv1.PlacementRecord) map[uint64]*internalv1.PlacementRecord {
	next := make(map[uint64]*internalv1.PlacementRecord, len(m))
	for id, placed := range m {
		next[id] = proto.CloneOf(placed)
	}
	return next
}

// states returns the states of a shard's replicas, by replica ID.
func (p *fakePlacements) states(id shards.ShardID) map[uint64]internalv1.ReplicaState {
	p.mu.Lock()
	defer p.mu.Unlock()
	states := make(map[uint64]internalv1.ReplicaState)
	for _, r := range p.records[uint64(id)].GetReplicas() {
		states[r.GetReplicaId()] = r.GetState()
	}
	return states
}

// startAgent runs a placement agent for the node "me" in a synctest bubble. The optional arguments are IDs of replicas of shard 2. Those
// replicas were left behind by an earlier process, and cannot be started.
func startAgent(t *testing.T, left ...uint64) (*fakeHost, *fakePlacements) {
	t.Helper()
	h := &fakeHost{
		running: make(map[shards.ShardID]shards.ReplicaStatus), groups: make(map[shards.ShardID]map[uint64]bool),
		noLog: make(map[uint64]bool), release: make(chan struct{}),
	}
	p := &fakePlacements{records: make(map[uint64]*internalv1.PlacementRecord), directory: cluster.NewDirectory("")}
	agent := NewAgent("me", h, p, p.directory, slog.New(slog.DiscardHandler))
	for _, replica := range left {
		agent.Lost(2, replica)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- agent.Run(ctx) }()
	t.Cleanup(func() { cancel(); require.NoError(t, <-ended) })
	return h, p
}

// pass advances the fake clock, and waits until all goroutines are blocked.
func pass(t *testing.T, d time.Duration) {
	t.Helper()
	<-time.After(d)
	synctest.Wait()
}

// On the shard's leader, the placement agent starts the first replica and adds two more. It then promotes one of those two and removes
// the other.
func TestLeaderAgentAddsPromotesAndRemovesReplicas(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, p := startAgent(t)
		p.set(2, placedOn("", "me", first))
		synctest.Wait()
		require.Equal(t, map[uint64]internalv1.ReplicaState{1: voter}, p.states(2))
		require.EqualValues(t, 7, h.level)

		pass(t, agentIdle) // the agent pauses if its last worker found nothing to do
		p.set(2, placedOn("", "me", voter, "a", adding, "b", adding))
		synctest.Wait()
		require.Equal(t, map[uint64]internalv1.ReplicaState{1: voter, 2: catchingUp, 3: catchingUp}, p.states(2))
		require.Equal(t, map[uint64]bool{1: true, 2: false, 3: false}, h.groups[2])
		pass(t, agentIdle)
		p.set(2, placedOn("", "me", voter, "a", promoting, "b", removing))
		synctest.Wait()
		require.Equal(t, map[uint64]internalv1.ReplicaState{1: voter, 2: voter}, p.states(2))
		require.Equal(t, map[uint64]bool{1: true, 2: true}, h.groups[2])
	})
}

// On a follower, the placement agent starts a new replica and reports when it has caught up. It deletes the replica once the replica is
// removed from the shard.
func TestFollowerAgentStartsAndDropsItsReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, p := startAgent(t)
		p.set(2, placedOn("", "a", voter, "me", adding))
		synctest.Wait()
		require.Empty(t, h.Replicas())
		p.set(2, placedOn("", "a", voter, "me", catchingUp))
		synctest.Wait()
		require.Equal(t, caughtUp, p.states(2)[2])
		pass(t, agentIdle) // the agent pauses if its last worker found nothing to do
		p.set(2, placedOn("", "a", voter))
		synctest.Wait()
		require.Empty(t, h.Replicas(), "a removed replica is dropped")
	})
}

// A replica that has lost its log is never started. It is replaced, unless no other voter has the data.
func TestAgentNeverStartsAReplicaThatLostItsLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, p := startAgent(t)
		h.noLog[2] = true
		p.set(2, placedOn("", "a", voter, "me", voter, "b", voter))
		p.set(3, placedOn("", "a", caughtUp, "me", voter))
		synctest.Wait()
		pass(t, time.Minute)
		require.Empty(t, h.Replicas())
		require.Equal(t, removing, p.states(2)[2])
		require.Equal(t, voter, p.states(3)[2])
		require.Empty(t, h.dropped)

		p.set(2, placedOn("", "a", voter, "other", removing, "b", voter, "me", catchingUp))
		require.NoError(t, p.ChangePlacement(t.Context(), 2, func(r *internalv1.PlacementRecord) bool {
			r.Replicas = slices.Delete(r.GetReplicas(), 1, 2)
			return true
		}))
		pass(t, time.Minute)
		require.Equal(t, []uint64{2}, h.dropped, "the remaining data is dropped once the group has removed the replica")
		require.Len(t, h.Replicas(), 1)
	})
}

// A node may restart after a replica that lost its log was removed from its Raft group, but before the replica's data was
// deleted. The new process must delete that data.
func TestAgentDeletesLeftoverReplicaDataAfterARestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, p := startAgent(t, 2, 7)
		h.noLog[2] = true
		p.set(2, placedOn("", "a", voter, "me", removing, "b", voter))
		pass(t, time.Minute)
		require.Equal(t, []uint64{7}, h.dropped, "replica 2 must be kept while the placement record lists it")
		p.set(2, placedOn("", "a", voter))
		pass(t, time.Minute)
		require.Equal(t, []uint64{7, 2}, h.dropped)
	})
}

// A replica whose history differs from that of a quorum is replaced, unless it is the only voter. If no quorum agrees on a history, the
// replica is kept.
func TestAgentReplacesAReplicaThatDivergedFromTheQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, p := startAgent(t)
		require.NoError(t, h.do(func() {
			h.running[2] = shards.ReplicaStatus{Shard: 2, Replica: 2, Verdict: shards.VerdictOutvoted}
			h.running[3] = shards.ReplicaStatus{Shard: 3, Replica: 2, Verdict: shards.VerdictOutvoted}
			h.running[4] = shards.ReplicaStatus{Shard: 4, Replica: 2, Verdict: shards.VerdictSplit}
		}))
		p.set(2, placedOn("", "a", voter, "me", voter, "b", voter))
		p.set(3, placedOn("", "a", caughtUp, "me", voter))
		p.set(4, placedOn("", "a", voter, "me", voter, "b", voter))
		synctest.Wait()
		pass(t, time.Minute)
		require.Equal(t, removing, p.states(2)[2])
		require.Equal(t, voter, p.states(3)[2])
		require.Equal(t, voter, p.states(4)[2])
	})
}

// A failed action is retried with exponential backoff until it succeeds.
func TestAgentRetries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, p := startAgent(t)
		h.fails = errors.New("the group has no leader")
		p.set(2, placedOn("", "a", voter, "me", catchingUp))
		pass(t, time.Minute)
		h.mu.Lock()
		require.InDelta(t, 16, h.calls, 7)
		h.fails = nil
		h.mu.Unlock()
		pass(t, 2*retryMax)
		synctest.Wait()
		require.Equal(t, caughtUp, p.states(2)[2])
	})
}

// At most transfersMax leadership transfers run at once.
func TestAgentLimitsConcurrentLeadershipTransfers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, p := startAgent(t)
		const n = 6
		for id := shards.ShardID(2); id < 2+n; id++ {
			p.set(id, placedOn("", "me", first))
		}
		synctest.Wait()
		for id := shards.ShardID(2); id < 2+n; id++ {
			p.set(id, placedOn("a", "me", voter, "a", voter))
		}
		for range n {
			synctest.Wait()
			h.release <- struct{}{}
			pass(t, agentEvery)
		}
		synctest.Wait()
		require.Equal(t, transfersMax, h.handingMax)
		led := slices.DeleteFunc(h.Replicas(), func(r shards.ReplicaStatus) bool { return r.Leader == 2 })
		require.Empty(t, led)
	})
}

// A failed leadership transfer is retried only rarely, because each attempt blocks writes. A transfer that could not even be started
// blocks nothing. It is therefore retried at a constant interval, so that it succeeds soon after the target has caught up.
func TestAgentBacksOffAfterFailedTransfer(t *testing.T) {
	t.Parallel()
	for failure, attempts := range map[error]int{errors.New("the other does not take over"): 6, shards.ErrSuccessorNotReady: 190} {
		synctest.Test(t, func(t *testing.T) {
			h, p := startAgent(t)
			p.set(2, placedOn("", "me", first))
			synctest.Wait()
			h.mu.Lock()
			h.noHandOver = failure
			h.mu.Unlock()
			p.set(2, placedOn("a", "me", voter, "a", voter))
			pass(t, 10*time.Minute)
			synctest.Wait()
			h.mu.Lock()
			defer h.mu.Unlock()
			require.InEpsilon(t, attempts, h.handOvers, 0.2)
		})
	}
}

// The leader removes Raft group members that are missing from the shard's placement record. It leaves a Raft group unchanged if the shard
// has no placement record.
func TestAgentRemovesRaftMembersThatAreNotInThePlacementRecord(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, p := startAgent(t)
		p.set(2, placedOn("", "me", first))
		synctest.Wait()
		h.mu.Lock()
		h.groups[2][9] = false
		h.groups[3] = map[uint64]bool{5: true, 9: true}
		h.running[3] = shards.ReplicaStatus{Shard: 3, Replica: 5, Leader: 5}
		h.mu.Unlock()
		pass(t, 2*reconcileEvery)
		synctest.Wait()
		require.Equal(t, map[uint64]bool{1: true}, h.groups[2])
		require.Equal(t, map[uint64]bool{5: true, 9: true}, h.groups[3])
		require.Len(t, h.Replicas(), 2, "a shard without a placement record is left alone")
	})
}
