package host

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
	"github.com/flotillakv/flotilla/shards/host/internal/lifecycle"
)

// recovery lets a node continue after a shard has permanently lost its quorum. It is used by `flotilla recover`, on a node that
// reaches no other nodes.
type recovery struct {
	*environment
	supervisor *supervisor
	membership *membership
}

// A Copy describes the data of the local replica, whether or not its shard has a quorum. As in a Raft election, the more
// complete of two copies is the one with the higher Term, or with the higher Index if the terms are equal.
type Copy struct {
	Shard   shards.ShardID
	Replica uint64
	// Votes reports whether the replica is a voter. A non-voting replica may lack any amount of data, and cannot lead.
	Votes bool
	// Damaged reports whether the replica has lost its log (see OpenDamaged). Such a replica does not know the other voters, and
	// its Term is only a lower bound.
	Damaged bool
	// Revivable is set for a damaged or non-voting replica whose data can still be used to restart the shard, by calling
	// OpenDamaged and then Outlive. Only the committed entries are kept in that case, so Index is the index of the last committed
	// entry.
	Revivable bool
	// RowsDiffer reports whether a scrub has found that the replica's rows differ from those of other replicas.
	RowsDiffer bool
	// HaltedAt is the committed entry that the replica cannot apply, if any.
	HaltedAt *shards.ApplyError
	// Others are the nodes of the group's other voters, as far as this replica knows.
	Others []string
	// Term and Index identify the last entry in the log. Committed is the highest commit index that the replica knows.
	Term, Index, Committed uint64
	// Written is the time of the last write that the replica knows to be committed, by the leader's clock. It is zero if there is none.
	Written time.Time
}

// lastChangeMax is how long Inspect waits for the last membership change in the log to take effect. The wait needs a limit,
// because a change that the engine rejects never takes effect.
const lastChangeMax = 10 * time.Second

// OpenDamaged opens a replica that cannot lead, because its log is missing or it does not vote. The opened replica supports only
// serializable reads, Inspect and Outlive. Call OpenDamaged only on a node that cannot reach any other node.
func (r *recovery) OpenDamaged(ctx context.Context, id shards.ShardID, replica uint64) error {
	r.supervisor.changing.Lock()
	defer r.supervisor.changing.Unlock()
	if r.HasReplica(id) {
		return fmt.Errorf("open replica %d of shard %d: the shard has another replica here", replica, id)
	}

	s, err := r.supervisor.openOffline(ctx, id, replica)
	if err != nil {
		return err
	}
	if !r.add(s) {
		s.release(shards.ErrStopping)
		return shards.ErrStopping
	}
	return nil
}

// Inspect describes the local replica after it has applied its committed entries. It needs no quorum, and is meant for a node
// that cannot reach its peers.
func (r *recovery) Inspect(ctx context.Context, id shards.ShardID) (Copy, error) {
	s, err := r.shard(id)
	if err != nil {
		return Copy{}, err
	}
	mismatch, err := s.rows.Mismatch()
	if err != nil && !s.rows.NoteDamage(err) {
		// Only errors other than damage are returned. NoteDamage records damage in the store, and the caller reports it from
		// there.
		return Copy{}, err
	}
	c := Copy{Shard: id, Replica: s.replicaID, RowsDiffer: mismatch != nil}
	if s.state() == lifecycle.Offline {
		c.Damaged, c.Term = true, s.leader.term.Load()
		return r.committedPart(s, c), nil
	}
	found, err := r.inspectRunning(ctx, s, c)
	if failure := s.halt.failure.Load(); failure != nil {
		return r.inspectHalted(s, c, failure)
	}
	return found, err
}

func (r *recovery) inspectHalted(s *shard, c Copy, failure *applyFailure) (Copy, error) {
	c.setVoters(failure.voters)
	end, err := r.engine.LogEnd(s.id, s.replicaID)
	if err != nil || !c.Votes || s.id == shards.SystemShard {
		return Copy{}, errors.Join(s.failureError(), err)
	}
	c.HaltedAt, c.Written = failure.entry, s.lastWrite()
	c.Term, c.Index, c.Committed = end.Term, end.Index, end.Committed
	return c, nil
}

func (c *Copy) setVoters(voters map[uint64]string) {
	for replica, node := range voters {
		if replica == c.Replica {
			c.Votes = true
		} else {
			c.Others = append(c.Others, node)
		}
	}
	slices.Sort(c.Others)
}

func (r *recovery) inspectRunning(ctx context.Context, s *shard, c Copy) (Copy, error) {
	id := s.id
	log, err := r.engine.Log(id)
	if err != nil {
		return Copy{}, fmt.Errorf("read the log of shard %d: %w", id, err)
	}
	first, last := log.Range()
	if last == 0 {
		// The replica has joined its group but has received no entries, so it does not know the other members.
		return c, nil
	}
	c.Index, c.Committed = last, log.CommitAtStart()
	if c.Term, err = log.Term(last); err != nil {
		return Copy{}, fmt.Errorf("read the end of the log of shard %d: %w", id, err)
	}

	end, err := log.Replay(first, min(c.Committed, last))
	if err != nil {
		return Copy{}, fmt.Errorf("read the log of shard %d: %w", id, err)
	}
	group, err := r.awaitReplay(ctx, s, end)
	if err != nil {
		return Copy{}, err
	}
	c.setVoters(group.Voters)
	if !c.Votes {
		// On an error the term is 0, which is still a valid lower bound.
		c.Term, _ = log.Term(s.replica.AppliedIndex())
		return r.committedPart(s, c), nil
	}
	c.Written = s.lastWrite()
	return c, nil
}

// committedPart completes the description of a replica of which only the applied entries can be recovered.
func (r *recovery) committedPart(s *shard, c Copy) Copy {
	c.Index, c.Committed, c.Written = s.replica.AppliedIndex(), s.replica.AppliedIndex(), s.lastWrite()
	c.Revivable = !r.engine.HasLegacyLog() && !s.isEmpty()
	return c
}

// lastWrite is when the last applied entry was proposed, or the zero time if there is none.
func (s *shard) lastWrite() time.Time {
	if ms := s.replica.TimeMS(); ms != 0 {
		return time.UnixMilli(int64(ms)).UTC()
	}
	return time.Time{}
}

// awaitReplay waits until a replica has applied its committed entries, and returns its group.
func (r *recovery) awaitReplay(ctx context.Context, s *shard, end engine.Replay) (engine.Group, error) {
	for behind := time.Now(); ctx.Err() == nil; pacing.Sleep(ctx, r.cfg.RTT) {
		group, ok := r.engine.LocalGroup(s.id)
		switch {
		case s.failedEntry() != nil:
			return group, s.failureError()
		case !ok || s.replica.AppliedIndex() < end.Command || group.LastChange < end.Members:
			behind = time.Now()
		case !end.Changed || group.LastChange > end.Members || time.Since(behind) > lastChangeMax:
			return group, nil
		}
	}
	return engine.Group{}, fmt.Errorf("wait for shard %d to apply its log: %w", s.id, context.Cause(ctx))
}

// Outlive makes this node's replica the only member of its group. The host's transport must be a transport.StandIn, and its Speak method
// must have been called. Outlive can be repeated. ctx must have a deadline.
func (r *recovery) Outlive(ctx context.Context, id shards.ShardID) error {
	s, err := r.shard(id)
	if err != nil {
		return err
	}
	if err := s.rows.SetMismatch(nil); err != nil {
		// The record of a mismatch is cleared because this replica is about to be the only one, so a difference from other
		// replicas no longer matters.
		return err
	}
	if s.state() == lifecycle.Offline {
		if s, err = r.revive(s); err != nil {
			return fmt.Errorf("give the replica of shard %d a new Raft log: %w", id, err)
		}
	}
	if err := s.waitReady(ctx); err != nil {
		return fmt.Errorf("make the replica of shard %d the leader: %w", id, err)
	}
	for {
		err := r.removeOthers(ctx, s)
		if err == nil || ctx.Err() != nil {
			return err
		}
		// Retrying is safe: the next attempt reads the members again, so it sees whether the failed attempt took effect.
		pacing.Sleep(ctx, retryRTTs*r.cfg.RTT)
	}
}

// revive starts an offline replica as the only member of its group. It can be repeated after a crash.
func (r *recovery) revive(s *shard) (*shard, error) {
	if err := s.replica.Sync(); err != nil {
		return nil, err
	}
	if err := r.engine.ResetLog(s.id, s.replicaID, s.replica.AppliedIndex(), max(s.leader.term.Load(), 1)); err != nil {
		return nil, err
	}

	r.remove(s)
	s.release(shards.ErrShardNotFound)
	if err := r.supervisor.StartReplica(shards.ReplicaSpec{Shard: s.id, Replica: s.replicaID, Again: true}); err != nil {
		return nil, err
	}
	return r.shard(s.id)
}

func (r *recovery) removeOthers(ctx context.Context, s *shard) error {
	members, err := r.membership.Membership(ctx, s.id)
	if err != nil {
		return err
	}
	for _, m := range members {
		if m.Replica == s.replicaID {
			continue
		}
		if err := r.membership.RemoveReplica(ctx, s.id, m.Replica); err != nil {
			return err
		}
	}
	return nil
}
