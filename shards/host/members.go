package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
)

// membership reads and changes the members of Raft groups. Every change can be repeated safely.
type membership struct {
	*environment
	// onRemoved is called after this node has removed a member of a shard.
	onRemoved func(context.Context, shards.ShardID)
}

// Membership lists the current members of a shard's Raft group, ordered by replica ID. The catalog's record may lag behind
// it. ctx must have a deadline.
func (m *membership) Membership(ctx context.Context, id shards.ShardID) ([]shards.Member, error) {
	group, err := m.readGroup(ctx, id)
	return membersOf(group), err
}

func membersOf(group engine.Group) (list []shards.Member) {
	for replica, node := range group.Voters {
		list = append(list, shards.Member{Replica: replica, Node: node, Voter: true})
	}
	for replica, node := range group.NonVoting {
		list = append(list, shards.Member{Replica: replica, Node: node})
	}
	slices.SortFunc(list, func(a, b shards.Member) int { return cmp.Compare(a.Replica, b.Replica) })
	return list
}

// readGroup reads the current membership of a shard's Raft group. It retries with a growing timeout, because the engine sends its
// request only once, and the request may be lost.
func (m *membership) readGroup(ctx context.Context, id shards.ShardID) (engine.Group, error) {
	timeouts := pacing.Backoff{First: max(readIndexRetryMax, 2*m.cfg.tick()), Max: m.cfg.ProposeTimeout}
	for timeout := timeouts.First; ; pacing.Sleep(ctx, retryRTTs*m.cfg.RTT) {
		attempt, cancel := context.WithTimeout(ctx, timeout)
		group, err := m.engine.Group(attempt, id)
		cancel()

		timedOut := errors.Is(err, engine.ErrTimeout)
		switch {
		case err == nil:
			return group, nil
		case ctx.Err() != nil || !timedOut && !errors.Is(err, engine.ErrNotReady):
			return group, fmt.Errorf("read the members of shard %d: %w", id, err)
		case timedOut:
			// Allow more time for the next attempt, because a leader with a slow disk takes longer for every request.
			timeout = timeouts.Next(timeout)
		}
	}
}

// voters returns a shard's voters. If the group does not respond soon, it uses the local replica's list.
func (m *membership) voters(ctx context.Context, id shards.ShardID) []shards.Member {
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	group, err := m.readGroup(ctx, id)
	if err != nil {
		group, _ = m.engine.LocalGroup(id)
	}
	return membersOf(engine.Group{Voters: group.Voters})
}

// readGroupToChange is like readGroup, but fails while the histories of the voters differ and no quorum agrees. A change of
// members would decide in favor of the leader's history, although the missing voters may have acknowledged the other one.
func (m *membership) readGroupToChange(ctx context.Context, id shards.ShardID) (engine.Group, error) {
	group, err := m.readGroup(ctx, id)
	if err != nil {
		return group, err
	}
	s, err := m.shard(id)
	if err != nil {
		return group, err
	}
	if s.state().IsBehind() {
		// A replica that has just started has no verdict yet.
		if err := s.history.awaitFirst(ctx); err != nil {
			return group, err
		}
	}
	if s.isSplit() {
		return group, &shards.DifferError{Shard: id}
	}
	return group, nil
}

// AddNonVoting adds a non-voting member to a shard's Raft group, unless the replica is already a member. The replica is
// started on its node afterwards. ctx must have a deadline.
func (m *membership) AddNonVoting(ctx context.Context, id shards.ShardID, replica uint64, node string) error {
	group, err := m.readGroupToChange(ctx, id)
	if err != nil || isMember(group, replica) {
		return err
	}
	return describeChange(m.engine.AddNonVoting(ctx, id, replica, node, group.LastChange), "add", id, replica)
}

// Promote turns a non-voting member into a voter, unless it is already one. ctx must have a deadline.
func (m *membership) Promote(ctx context.Context, id shards.ShardID, replica uint64, node string) error {
	group, err := m.readGroupToChange(ctx, id)
	if _, votes := group.Voters[replica]; err != nil || votes {
		return err
	}
	return describeChange(m.engine.Promote(ctx, id, replica, node, group.LastChange), "promote", id, replica)
}

// RemoveReplica removes a replica from a shard's Raft group, if it is a member. Its ID can never be used again. ctx must
// have a deadline.
func (m *membership) RemoveReplica(ctx context.Context, id shards.ShardID, replica uint64) error {
	group, err := m.readGroupToChange(ctx, id)
	if err != nil || !isMember(group, replica) {
		return err
	}
	if err := m.engine.RemoveMember(ctx, id, replica, group.LastChange); err != nil {
		return describeChange(err, "remove", id, replica)
	}
	m.onRemoved(ctx, id)
	return nil
}

func isMember(group engine.Group, replica uint64) bool {
	return slices.ContainsFunc(membersOf(group), func(m shards.Member) bool { return m.Replica == replica })
}

func describeChange(err error, verb string, id shards.ShardID, replica uint64) error {
	if err != nil {
		return fmt.Errorf("%s replica %d of shard %d: %w", verb, replica, id, err)
	}
	return nil
}
