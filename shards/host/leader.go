package host

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
)

const (
	// loneElectionTicks is the election timeout of a node without peers, which has no other voters to wait for.
	loneElectionTicks = 4
	// settleRTTs is how long a deposed leader keeps waiting for the results of its own proposals after it has caught up with the
	// new leader. The unit is Config.RTT.
	settleRTTs = 5
)

// leadership tracks each shard's leader, starts early elections, and transfers leadership.
type leadership struct {
	*environment
	membership *membership

	elections chan earlyElection
	// deposed receives the replicas that have lost leadership. Its buffer is large enough for all replicas of the node.
	deposed chan *shard
}

func newLeadership(env *environment, m *membership) *leadership {
	return &leadership{environment: env, membership: m, elections: make(chan earlyElection, 1024), deposed: make(chan *shard, 1024)}
}

// leaderView is what a replica knows about its shard's leader. It may be outdated.
type leaderView struct {
	// mu guards inEngine, and is also held whenever the id field is written.
	mu sync.Mutex
	// inEngine is the replica ID of the leader, as the engine last reported it. id is the leader that callers see. It equals
	// inEngine, except that it is 0 while the local replica is stalled or halted.
	inEngine uint64
	id, term atomic.Uint64
	// lostAt is the time at which the replica lost its leader, in Unix nanoseconds. It is 0 while a leader is known.
	lostAt atomic.Int64
	// watchesEndedFor identifies, by its lostAt value, the last outage during which watchForIsolation ended the watches. This
	// ensures that they are ended only once per outage.
	watchesEndedFor int64
	// caughtUpIn is the last term in which the replica has completed a ReadIndex round.
	caughtUpIn atomic.Uint64
	// announced is the highest commit index that the replica has sent as a leader. announcedApplied is an earlier value of it
	// that is known to be applied. That is needed because Replica.AppliedIndex omits Raft's internal entries.
	announced, announcedApplied atomic.Uint64
}

// leads reports whether the replica believes that it leads its shard.
func (s *shard) leads() bool { return s.leader.id.Load() == s.replicaID }

// mayCampaign reports whether the replica may become a candidate. A deposed leader must first have noticed that it was deposed, and
// have given its last entry to the engine, which then drops it. Otherwise, the entry could be appended in the replica's next term
// with the shard clock of its previous term (C1 of replica.Clock). The two flags are read in the opposite order of dispatchOne.
func (s *shard) mayCampaign() bool { return !s.leads() && !s.proposer.proposing.Load() }

// leaderlessFor reports whether the replica knows no leader, and for how long.
func (s *shard) leaderlessFor() (elapsed time.Duration, leaderless bool) {
	if since := s.leader.lostAt.Load(); since != 0 {
		return time.Since(time.Unix(0, since)), true
	}
	return 0, false
}

// notLeader returns an error that directs the caller to the leader, if it is known.
func (s *shard) notLeader() error {
	if err := s.checkHalted(); err != nil {
		return err
	}
	leader := s.leader.id.Load()
	return &shards.NotLeaderError{Shard: s.id, Leader: leader, Node: s.env.engine.Registry.Node(s.id, leader)}
}

// Leader returns the ID of the node that leads a shard and the Raft term, as the local replica knows them. The ID is empty
// if the leader is unknown or there is no local replica.
func (l *leadership) Leader(id shards.ShardID) (node string, term uint64) {
	s, err := l.shard(id)
	if err != nil {
		return "", 0
	}
	return l.engine.Registry.Node(id, s.leader.id.Load()), s.leader.term.Load()
}

// Leads reports whether this node believes that it leads a shard.
func (l *leadership) Leads(id shards.ShardID) bool {
	s, err := l.shard(id)
	return err == nil && s.leads()
}

// observe is called with each Raft message that a replica receives. It records heartbeats, their responses and
// acknowledgments, and notices when the leader has stepped down.
func (l *leadership) observe(s *shard, m engine.Message) {
	switch m.Kind {
	case engine.Heartbeat:
		s.disk.heardLeader.Store(true)
	case engine.HeartbeatResponse:
		s.followers.observe(m.From)
	case engine.Acknowledgment:
		s.followers.acknowledge(m.From, m.Term, m.Stored)
	case engine.PreVote:
		l.noticeResignation(s, m)
		if s.apply.restoring.Load() { // this replica may have the longest log, so that no other can be elected
			l.Store().FinishRestores()
		}
	default:
	}
}

// leaderChanged implements engine.Hooks.LeaderChanged.
func (l *leadership) leaderChanged(id shards.ShardID, replica, leader, term uint64) {
	s := l.replica(id, replica)
	if s == nil {
		return
	}
	s.leader.mu.Lock()
	defer s.leader.mu.Unlock()

	resigned := s.leader.inEngine == s.replicaID && leader == 0 && term == s.leader.term.Load()
	// The term is stored first. Otherwise, catchUpUnlessLeading could see the new leader together with the old term, and wrongly
	// conclude that the leader has already caught up.
	s.leader.term.Store(term)
	s.leader.inEngine = leader
	l.publishLocked(s)
	if resigned {
		l.campaignSoon(s, s.replicaID)
	}
}

// republish recomputes the leader that callers see. It must be called whenever lifecycle.Status.ReportsLeader may have changed.
func (l *leadership) republish(s *shard) {
	s.leader.mu.Lock()
	defer s.leader.mu.Unlock()
	l.publishLocked(s)
}

// publishLocked updates the leader that callers see, and reacts to a change. The caller holds s.leader.mu.
func (l *leadership) publishLocked(s *shard) {
	led, leader := s.leads(), s.leader.inEngine
	if !s.status().ReportsLeader() {
		leader = 0
	}
	leads := leader == s.replicaID

	// Discard the old follower times and start the shard clock before the replica is published as the leader, so that both are
	// done before its first proposal.
	if leads && !led {
		s.followers.forgetSilentSince(time.Now())
		s.served.elected()
	}
	if s.leader.id.Store(leader); leader != 0 {
		s.leader.lostAt.Store(0)
	} else {
		s.leader.lostAt.CompareAndSwap(0, time.Now().UnixNano())
	}
	s.reader.leaderChanged()
	if leads == led {
		return
	}

	l.log.Info("leadership changed", "shard_id", uint64(s.id), "replica_id", s.replicaID, "term", s.leader.term.Load(), "leads", leads)
	if leads {
		s.metrics.leader.Set(1)
		l.raiseLevelsSoon()
		return
	}
	s.metrics.leader.Set(0)
	select {
	case l.deposed <- s:
	default: // the channel has room for all replicas, so if it is full, it already contains this replica
	}
}

// settleDeposed completes the pending waits and writes of each replica that has lost leadership, so that their callers can retry.
// It runs until ctx is done.
func (l *leadership) settleDeposed(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case s := <-l.deposed:
			s.waits.endAll(s.notLeader())
			// Call beginSettling here rather than in the goroutine, so that giveUp affects only the entries that are in flight
			// now. The replica may soon lead again and propose new entries.
			giveUp := s.proposer.beginSettling()
			l.workers.Go(func() {
				defer giveUp()
				l.awaitOldEntries(ctx, s)
			})
		}
	}
}

// awaitOldEntries waits for the results of the entries that this replica proposed while it was the leader. Raft does not report
// what became of them. Once the replica has caught up in the new term, it has applied those that the new leader kept, and their
// calls are completed. The remaining entries have an unknown outcome. Waiting for the proposal timeout instead would block
// callers and the proposer's senders for seconds after each leader change.
func (l *leadership) awaitOldEntries(ctx context.Context, s *shard) {
	ctx, cancel := context.WithTimeout(ctx, l.cfg.ProposeTimeout)
	defer cancel()
	// The error is ignored. Giving up early is safe, because it is always correct to report an outcome as unknown.
	_ = s.catchUp(ctx)
	pacing.Sleep(ctx, settleRTTs*l.cfg.RTT)
}
