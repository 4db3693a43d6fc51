package host

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/internal/quorum"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/lifecycle"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// Raft assumes that each replica has applied the agreed log. A replica whose disk was restored to a different time breaks that
// assumption: it has entries that the others lack, and it skips the entries that they have at those indexes. Each replica
// therefore compares its history, a hash of the entries that it has applied (see machine.History), with the histories of the
// other voters. It does so before it starts serving, and periodically after that. If a quorum agrees on another history, the
// replica stops serving requests and taking part in Raft until it is replaced. If replicas differ without such a quorum, the
// shard serves no writes or linearizable reads, its members do not change, and its clock stops.
//
// A diverged replica may never catch up, because it and its group reject each other's entries where their terms differ. The
// comparison is therefore designed to detect a difference even if neither side is up to date.

// integrity compares this node's replicas with those on other nodes.
type integrity struct {
	*environment
	supervisor *supervisor
	membership *membership
}

// historyState has the results of one replica's comparisons.
type historyState struct {
	// verdict holds the shards.Verdict of the last comparison, and compared is the last log index that the comparison covered.
	verdict  atomic.Int32
	compared atomic.Uint64

	// awaitFirst starts the replica's first history comparison unless it has already started, and waits for it to finish. The
	// comparison closes firstDone when it finishes.
	awaitFirst func(context.Context) error
	first      sync.Once
	firstDone  chan struct{}

	// yielding is set while yieldLeadership cuts the replica off from its group. yieldAt is the earliest time at which it may do
	// so again, and yieldBackoff is the current delay between attempts. Only yieldLeadership uses yieldAt and yieldBackoff.
	yielding     atomic.Bool
	yieldAt      time.Time
	yieldBackoff time.Duration
}

// An Asker sends one request to the replica of a shard on another node, without retries.
type Asker func(ctx context.Context, node string, shard shards.ShardID, request proto.Message) (proto.Message, error)

// isUpToDate reports whether the replica on another node can catch up with its group.
func (ask Asker) isUpToDate(ctx context.Context, node string, id shards.ShardID) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	message, err := ask(ctx, node, id, &internalv1.HistoryRequest{})
	response, _ := message.(*internalv1.HistoryResponse)
	return response.GetAppliedIndex() != 0, err
}

const (
	// compareEvery is the interval at which a replica compares its history with the other voters, provided that it has applied
	// entries since its last comparison.
	compareEvery = 5 * time.Second
	// compareTimeout is the timeout of a comparison request to another replica. That replica spends at most respondTimeout on
	// catching up before it responds.
	compareTimeout = time.Second
	respondTimeout = compareTimeout / 2
	// firstCompareTimeout limits how long a starting replica waits for enough voters to respond to its first comparison. After
	// that, the replica starts serving, and repeats the comparison in the background.
	firstCompareTimeout = 3 * time.Second
	// yieldBackoffMax is the upper limit of the delay before yieldLeadership isolates the same replica again.
	yieldBackoffMax = time.Hour
)

// reportHistory serves another replica's comparison request.
func (in *integrity) reportHistory(ctx context.Context, s *shard, req *internalv1.HistoryRequest) (*internalv1.HistoryResponse, error) {
	if req.GetToIndex() == 0 && s.apply.restoring.Load() {
		return &internalv1.HistoryResponse{Restoring: true}, nil
	}
	waiting, cancel := context.WithTimeout(ctx, respondTimeout)
	defer cancel()
	err := s.reader.catchUp(waiting)
	_, applied := s.replica.Known()
	response := &internalv1.HistoryResponse{}
	if err == nil {
		response.AppliedIndex = applied
	}
	index := min(applied, req.GetToIndex())
	if history := s.replica.HistoryAt(index); history != 0 && index >= req.GetFromIndex() {
		response.Index, response.History = index, history
	}
	response.Proposer, err = s.proposerAt(req.GetToIndex())
	return response, err
}

// proposerAt returns the ID of the proposer of an applied entry, or 0 if that is no longer known.
func (s *shard) proposerAt(index uint64) (proposer uint64, err error) {
	err = s.readNow(func(v *View) error {
		proposer, err = machine.ProposerAt(v.rows, index)
		return err
	})
	return proposer, err
}

// awaitFirstComparison implements historyState.awaitFirst.
func (in *integrity) awaitFirstComparison(ctx context.Context, s *shard) error {
	s.history.first.Do(func() {
		go func() {
			// The comparison runs in its own goroutine and ignores this caller's deadline, because other callers wait for it too.
			defer close(s.history.firstDone)
			ctx, cancel := context.WithTimeout(in.ctx, firstCompareTimeout)
			defer cancel()
			for !in.compare(ctx, s) && ctx.Err() == nil {
				pacing.Sleep(ctx, in.cfg.RTT) // the other replicas may still be starting
			}
		}()
	})
	select {
	case <-s.history.firstDone:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for shard %d to be compared: %w", s.id, context.Cause(ctx))
	}
}

// compare compares a replica's history with those of the other voters, and stores the verdict. If too few voters respond, it
// keeps the previous verdict and returns false.
func (in *integrity) compare(ctx context.Context, s *shard) (known bool) {
	first, last := s.replica.Known()
	if first == 0 || in.cfg.Ask == nil {
		return true // there is no history to compare, or the node has no peers
	}

	voters := in.membership.voters(ctx, s.id)
	ballot := in.askVotes(ctx, s, voters, first, last)
	verdict, known := tallyVotes(ballot)
	if common := commonIndex(ballot); verdict == shards.VerdictSplit && common < last {
		// The other voters may differ from each other only because one of them lags behind. Ask them again, at an index that
		// all of them have reached.
		if again, _ := tallyVotes(in.askVotes(ctx, s, voters, first, common)); again == shards.VerdictOutvoted {
			verdict = again
		}
	}
	if !known {
		return false
	}

	s.history.compared.Store(last)
	if shards.Verdict(s.history.verdict.Swap(int32(verdict))) == verdict {
		return true
	}
	switch verdict {
	case shards.VerdictAgrees:
		s.logger().Info("replicas agree again")
	case shards.VerdictOutvoted:
		s.logger().Error("replica history has diverged from a quorum, so the replica stopped serving")
		s.watches.EndAll(&shards.NotLeaderError{Shard: s.id})
	case shards.VerdictSplit:
		in.log.Error("shard is rejecting writes", "err", &shards.DifferError{Shard: s.id})
	}
	return true
}

// askVotes asks each voter for its history at this replica's last index. A voter that has not applied that index yet reports its
// history at its own applied index.
func (in *integrity) askVotes(ctx context.Context, s *shard, voters []shards.Member, first, last uint64) []vote {
	votes := make(chan vote, len(voters))
	for _, m := range voters {
		if m.Replica == s.replicaID {
			votes <- vote{same: true}
			continue
		}
		go func() {
			// A voter that does not respond yields the zero vote, so the error can be ignored.
			v, _, _ := in.askVote(ctx, s, m.Node, first, last)
			votes <- v
		}()
	}
	ballot := make([]vote, 0, len(voters))
	for range voters {
		ballot = append(ballot, <-votes)
	}
	return ballot
}

// commonIndex returns the lowest index at which a voter has reported a different history.
func commonIndex(votes []vote) uint64 {
	common := uint64(math.MaxUint64)
	for _, v := range votes {
		if v.index != 0 {
			common = min(common, v.index)
		}
	}
	return common
}

// vote is the result of comparing the local replica's history with one voter. The zero value means that there is no result.
type vote struct {
	same bool
	// behind means that the voter is up to date, but has a lower applied index. The local replica therefore has entries that
	// the group has not committed.
	behind bool
	// index is a log index at which the two replicas differ. history is the voter's value at that index: either its history, or
	// the ID of the entry's proposer, depending on which of them revealed the difference.
	index, history uint64
}

// differs reports whether the other replica lacks entries that this one has applied.
func (v vote) differs() bool { return v.behind || v.index != 0 }

// askVote asks the replica on another node whether it has applied the same entries as the local replica, up to the given last
// index. It also reports whether the other replica has applied everything that its group has committed.
func (in *integrity) askVote(ctx context.Context, s *shard, node string, first, last uint64) (v vote, current bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	message, err := in.cfg.Ask(ctx, node, s.id, &internalv1.HistoryRequest{FromIndex: first, ToIndex: last})
	if err != nil {
		return vote{}, false, err
	}
	response, ok := message.(*internalv1.HistoryResponse)
	if !ok {
		return vote{}, false, fmt.Errorf("%T is not a history", message)
	}

	mine, err := s.proposerAt(last)
	// A halted replica, or one with a damaged store, cannot read its rows, but still has its recent history in memory.
	if err != nil && in.Store().Damage() == nil && s.state() != lifecycle.Halted {
		return vote{}, false, err
	}

	current = response.GetAppliedIndex() != 0
	v = voteOf(response, first, s.replica.HistoryAt(response.GetIndex()))
	switch theirs := response.GetProposer(); {
	case current && response.GetAppliedIndex() < last:
		return vote{behind: true}, true, nil
	case mine != 0 && theirs != 0 && mine != theirs:
		return vote{index: last, history: theirs}, current, nil
	case mine != 0 && mine == theirs && current && !v.differs():
		return vote{same: true}, true, nil
	default:
		return v, current, nil
	}
}

// voteOf converts another replica's response into a vote. It also takes the oldest index at which the local replica still
// knows its history, and the local history at the index in the response. That history is 0 if it has been discarded.
func voteOf(response *internalv1.HistoryResponse, first, mine uint64) vote {
	applied := response.GetAppliedIndex()
	switch {
	case response.GetIndex() == 0:
		return vote{behind: applied != 0 && applied < first}
	case mine == 0:
		return vote{}
	case response.GetHistory() != mine:
		return vote{index: response.GetIndex(), history: response.GetHistory()}
	case applied == 0: // the voter is not up to date, so its later entries may still differ
		return vote{}
	default:
		return vote{same: true}
	}
}

// tallyVotes counts the votes. known is false if too few voters responded.
func tallyVotes(votes []vote) (verdict shards.Verdict, known bool) {
	count := make(map[vote]int)
	for _, v := range votes {
		count[v]++
	}
	majority, same, silent := quorum.Size(len(votes)), vote{same: true}, vote{}
	if count[same] >= majority {
		return shards.VerdictAgrees, true
	}
	differ := len(votes) - count[same] - count[silent]
	for v, n := range count {
		if v != same && v != silent && n >= majority {
			return shards.VerdictOutvoted, true
		}
	}
	if differ > 0 {
		return shards.VerdictSplit, true
	}
	return shards.VerdictAgrees, false
}

// yieldLeadership deals with a leader that has committed nothing since it started, and that may therefore have diverged from its
// followers. It briefly cuts the leader off from its group, so that another replica takes over. The other replicas can then catch
// up, and report whether the former leader has diverged from them.
func (in *integrity) yieldLeadership(ctx context.Context, s *shard) {
	term, applied := s.leader.term.Load(), s.replica.AppliedIndex()
	if !s.leads() || !s.state().IsBehind() || time.Now().Before(s.history.yieldAt) {
		return
	}
	waiting, cancel := context.WithTimeout(ctx, 2*in.cfg.ElectionTimeout)
	defer cancel()
	if s.reader.catchUp(waiting) == nil || !s.leads() || s.leader.term.Load() != term || s.replica.AppliedIndex() != applied {
		return
	}

	// Back off before doing this again, because the other replicas may just be down or catching up. Each leader change would
	// restart their catch-up.
	s.history.yieldBackoff = pacing.Backoff{First: 2 * compareEvery, Max: yieldBackoffMax}.Next(s.history.yieldBackoff)
	s.history.yieldAt = time.Now().Add(s.history.yieldBackoff)
	s.logger().Warn("no other replica agrees with the leader, transferring leadership")

	s.history.yielding.Store(true)
	defer s.history.yielding.Store(false)
	// If the replica does not step down in time, a later call tries again.
	_ = in.poll(ctx, 3*in.cfg.ElectionTimeout, errTransferLate, func() bool { return !s.leads() })
	pacing.Sleep(ctx, in.cfg.ElectionTimeout/2) // the others elect a leader meanwhile
	in.compare(ctx, s)
}

// compareAll compares each replica that has applied entries since its last comparison, until ctx is done.
func (in *integrity) compareAll(ctx context.Context) {
	in.forEachReplica(ctx, compareEvery, func(s *shard) {
		_, last := s.replica.Known()
		due := last != s.history.compared.Load() || shards.Verdict(s.history.verdict.Load()) == shards.VerdictSplit
		if due && s.checkHalted() == nil && !in.compare(ctx, s) {
			in.yieldLeadership(ctx, s)
		}
	})
}

// serveComparison responds to a batch that asks for a replica's history or for a hash of its rows. The replica responds even
// if it is not up to date. It reports the batch as not handled if the batch asks for something else.
func (in *integrity) serveComparison(ctx context.Context, s *shard, b *shards.QueryBatch) (handled bool, err error) {
	if len(b.Queries) != 1 {
		return false, nil
	}
	var respond func() (proto.Message, error)
	switch req := b.Queries[0].Request.(type) {
	case *internalv1.HistoryRequest:
		respond = func() (proto.Message, error) { return in.reportHistory(ctx, s, req) }
	case *internalv1.RowSlice:
		respond = func() (proto.Message, error) { return s.rowHash(ctx, req) }
	default:
		return false, nil
	}
	if b.Tenant != tenancy.SystemTenant {
		return true, errors.New("only the system tenant may compare replicas")
	}
	if s.state() == lifecycle.Halted {
		return true, shards.ErrHalted // checkVoters on the asking node relies on this error to detect the halt
	}
	response, err := respond()
	if err != nil {
		return true, err
	}
	b.Answer(0, response, nil)
	return true, nil
}
