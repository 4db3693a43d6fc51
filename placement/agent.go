package placement

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

// These are the agent's timing and concurrency limits.
const (
	// agentEvery is the polling interval. Watching the catalog is not enough, because the agent must also react to Raft
	// elections, and those change no catalog record.
	agentEvery = 250 * time.Millisecond
	// agentIdle is the delay before a shard is checked again after a false alarm: the cached directory suggested that there was
	// work, but the current placement record showed none. Without the delay, the agent would spin while the directory is stale.
	agentIdle = 100 * time.Millisecond
	// workersMax limits the shards that are worked on concurrently. transfersMax limits concurrent leadership transfers, because
	// a shard accepts no writes during a transfer.
	workersMax   = 8
	transfersMax = 2
	// actTimeout limits one attempt at an action, so that a request that Raft has dropped is retried. This does not limit how
	// long a new replica may take to catch up, because the wait for that is simply attempted again.
	actTimeout = 5 * time.Second
	// These are the initial and the maximum delay before a failed action is retried.
	retryMin = 100 * time.Millisecond
	retryMax = 5 * time.Second
	// handOverMin and handOverMax are the initial and maximum delays after a failed leadership transfer. They are long because
	// each attempt blocks the shard's writes.
	handOverMin = 10 * time.Second
	handOverMax = 5 * time.Minute
	// notReadyRetry is the delay after the target was not ready for a transfer. Such an attempt blocks no writes, and on a lossy
	// link one late heartbeat is enough to cause it.
	notReadyRetry = 3 * time.Second
	// reconcileEvery is how often a leader checks its Raft group for members that are missing from the record.
	reconcileEvery = time.Minute
)

// Host runs replicas and changes Raft groups. It is implemented by host.Host.
type Host interface {
	Replicas() []shards.ReplicaStatus
	StartReplica(spec shards.ReplicaSpec) error
	DropReplica(ctx context.Context, shard shards.ShardID, replica uint64) error
	Current(ctx context.Context, shard shards.ShardID) error
	Membership(ctx context.Context, shard shards.ShardID) ([]shards.Member, error)
	AddNonVoting(ctx context.Context, shard shards.ShardID, replica uint64, node string) error
	Promote(ctx context.Context, shard shards.ShardID, replica uint64, node string) error
	RemoveReplica(ctx context.Context, shard shards.ShardID, replica uint64) error
	TransferLeader(ctx context.Context, shard shards.ShardID, replica uint64) error
	SetLevel(level uint32)
}

// Placements reads and changes placement records. It is implemented by the catalog.
type Placements interface {
	Placement(ctx context.Context, shard shards.ShardID) (*internalv1.PlacementRecord, error)
	ChangePlacement(ctx context.Context, shard shards.ShardID, edit func(*internalv1.PlacementRecord) bool) error
}

// Agent starts, drops and reconfigures replicas on its node so that they match the placement records.
//
// A1: the agent rereads the placement record before each action. The cached directory may be stale, so it is used only to decide
// which shards to check.
//
// A2: the agent changes the Raft group first and the placement record second, and does not repeat a change that the group has
// already made. If a leader crashes between the two steps, the next leader can therefore complete them.
type Agent struct {
	self       string
	host       Host
	placements Placements
	directory  *cluster.Directory
	links      Links // nil unless WithLinks was called
	log        *slog.Logger

	wake      chan struct{} // signals that a worker has finished
	transfers chan struct{} // a semaphore for leadership transfers
	workers   sync.WaitGroup

	// mu guards the shards map and its values.
	mu     sync.Mutex
	shards map[shards.ShardID]*work
}

// work is the agent's state for one shard.
type work struct {
	busy     bool
	failures int
	retryAt  time.Time
	// handOvers counts consecutive failed leadership transfers. The next attempt waits until handOverAt.
	handOvers  int
	handOverAt time.Time
	// lost lists the replicas that cannot start because their logs are missing or outdated. Their remaining data is deleted once
	// the group has removed them.
	lost []uint64
	// term is the Raft term in which the group was last compared with the record, and checked is the time of that comparison.
	term uint64
	// led is the last term in which this node led the shard, and ledSince is when the agent first saw that term.
	led      uint64
	ledSince time.Time
	checked  time.Time
}

// NewAgent returns the agent for the node with the given ID. The host may already be running replicas.
func NewAgent(self string, host Host, placements Placements, directory *cluster.Directory, log *slog.Logger) *Agent {
	return &Agent{
		self: self, host: host, placements: placements, directory: directory, log: log,
		wake: make(chan struct{}, 1), transfers: make(chan struct{}, transfersMax), shards: make(map[shards.ShardID]*work),
	}
}

// Lost tells the agent about a replica that an earlier process left on this node and that cannot be started. The agent deletes
// the replica's data once it has been removed from its shard.
func (a *Agent) Lost(shard shards.ShardID, replica uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if w := a.work(shard); !slices.Contains(w.lost, replica) {
		w.lost = append(w.lost, replica)
	}
}

// found removes a replica from the list of replicas that cannot be started (see Lost).
func (a *Agent) found(shard shards.ShardID, replica uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	w := a.work(shard)
	w.lost = slices.DeleteFunc(w.lost, func(r uint64) bool { return r == replica })
}

// Run applies the placement records to this node until ctx is done.
func (a *Agent) Run(ctx context.Context) error {
	ticker := time.NewTicker(agentEvery)
	defer ticker.Stop()
	defer a.workers.Wait()
	for {
		changed := a.directory.Changed()
		a.runOnce(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-a.wake:
		case <-ticker.C:
		}
	}
}

// runOnce starts a worker for each shard that appears to need one, up to workersMax.
func (a *Agent) runOnce(ctx context.Context) {
	if level := a.directory.Level(); level != 0 {
		a.host.SetLevel(level)
	}
	running := make(map[shards.ShardID]shards.ReplicaStatus)
	for _, r := range a.host.Replicas() {
		running[r.Shard] = r
	}
	for id, placed := range a.directory.Records().GetPlacements() {
		here := running[shards.ShardID(id)]
		act := a.view().next(shards.ShardID(id), placed, a.locally(here))
		if act.verb != "" || needsReplacement(placed, here) || a.comparable(shards.ShardID(id), here) || len(a.lostOf(shards.ShardID(id))) > 0 {
			a.begin(ctx, shards.ShardID(id))
		}
	}
}

func (a *Agent) view() agentView {
	return agentView{
		self: a.self, links: a.links, maySubstitute: a.maySubstitute,
		standing: func(node string) standing { return standingOf(node, a.directory, a.links) },
		alive: func(node string) bool {
			n := a.directory.Node(node)
			return n != nil && n.GetDeadSinceMs() == 0 && (a.links == nil || a.links.Reachable(node))
		},
	}
}

func localOf(r shards.ReplicaStatus) local {
	return local{replica: r.Replica, leads: r.Replica != 0 && r.Leader == r.Replica}
}

// handOverAfter is how long a newly elected leader waits before it transfers leadership to the assigned leader. The assigned
// leader may have just died, and a transfer to a dead node would block writes needlessly. The delay is therefore longer than it
// takes to detect a dead node.
const handOverAfter = 20 * time.Second

// locally describes this node's replica of a shard. If the replica is the leader, the result also says whether it was elected
// recently and whether its disk is slow.
func (a *Agent) locally(r shards.ReplicaStatus) local {
	here := localOf(r)
	if !here.leads {
		return here
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	w := a.work(r.Shard)
	if w.led != r.Term {
		w.led, w.ledSince = r.Term, time.Now()
	}
	here.fresh = time.Since(w.ledSince) < handOverAfter
	here.slowDisk, here.verySlowDisk = r.SlowDisk, r.VerySlowDisk
	return here
}

// work returns the state for a shard, and creates it if necessary. The caller must hold mu.
func (a *Agent) work(id shards.ShardID) *work {
	w, ok := a.shards[id]
	if !ok {
		w = &work{}
		a.shards[id] = w
	}
	return w
}

// lostOf returns the replicas of a shard that cannot start on this node.
func (a *Agent) lostOf(id shards.ShardID) []uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.work(id).lost)
}

// comparable reports whether this node leads the shard and is due to check the Raft group's members against the placement record.
func (a *Agent) comparable(id shards.ShardID, here shards.ReplicaStatus) bool {
	if !localOf(here).leads {
		return false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	w := a.work(id)
	return w.term != here.Term || time.Since(w.checked) > reconcileEvery
}

// begin starts a worker for a shard, unless the shard already has one, is backing off, or all workers are busy.
func (a *Agent) begin(ctx context.Context, id shards.ShardID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	busy := 0
	for _, w := range a.shards {
		if w.busy {
			busy++
		}
	}
	w := a.work(id)
	if w.busy || busy >= workersMax || time.Now().Before(w.retryAt) || ctx.Err() != nil {
		return
	}
	w.busy = true
	a.workers.Go(func() {
		acted, err := a.serve(ctx, id)
		a.end(id, acted, err)
	})
}

// end records a worker's result, and sets the delay before the shard's next attempt.
func (a *Agent) end(id shards.ShardID, acted bool, err error) {
	a.mu.Lock()
	w := a.work(id)
	w.busy = false
	switch {
	case err != nil:
		wait := pacing.Backoff{First: retryMin, Max: retryMax}.Delay(w.failures)
		w.failures++
		w.retryAt = time.Now().Add(pacing.Jitter(wait))
	case acted:
		w.failures, w.retryAt = 0, time.Time{}
	default:
		w.failures, w.retryAt = 0, time.Now().Add(agentIdle)
	}

	failures := w.failures
	a.mu.Unlock()
	switch {
	case err == nil, errors.Is(err, context.Canceled):
	case failures == failuresBeforeLog:
		a.log.Warn("cannot apply placement", "shard_id", uint64(id), "err", err)
	default:
		a.log.Debug("cannot apply placement", "shard_id", uint64(id), "err", err)
	}

	select {
	case a.wake <- struct{}{}:
	default:
	}
}

// failuresBeforeLog is the number of consecutive failures after which a warning is logged. The threshold is high enough that the
// one or two failures caused by an ordinary leader change are not reported.
const failuresBeforeLog = 5
