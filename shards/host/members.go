package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lni/dragonboat/v4"

	"github.com/flotillakv/flotilla/shards"
)

// Membership lists the members of a shard's Raft group by replica id, as of
// the call, unlike what the catalog says of it. ctx must have a deadline.
func (h *Host) Membership(ctx context.Context, id shards.ShardID) ([]shards.Member, error) {
	list, _, err := h.members(ctx, id)
	return list, err
}

// members also returns the number of the last change, which the next one has to
// name: so no change is made on what has changed meanwhile.
func (h *Host) members(ctx context.Context, id shards.ShardID) (list []shards.Member, lastChange uint64, err error) {
	group, err := h.group(ctx, id)
	if err != nil {
		return nil, 0, fmt.Errorf("read the members of shard %d: %w", id, err)
	}
	for replica, node := range group.Nodes {
		list = append(list, shards.Member{Replica: replica, Node: node, Voter: true})
	}
	for replica, node := range group.NonVotings {
		list = append(list, shards.Member{Replica: replica, Node: node})
	}
	slices.SortFunc(list, func(a, b shards.Member) int { return cmp.Compare(a.Replica, b.Replica) })
	return list, group.ConfigChangeID, nil
}

// group asks the engine, which asks the leader once and waits for as long as it is
// given: so it is given little time at first, and asked again with more.
func (h *Host) group(ctx context.Context, id shards.ShardID) (*dragonboat.Membership, error) {
	for patience := max(readIndexRetryMax, 2*h.cfg.tick()); ; {
		attempt, cancel := context.WithTimeout(ctx, patience)
		group, err := h.node.SyncGetShardMembership(attempt, uint64(id))
		cancel()
		again := errors.Is(err, dragonboat.ErrTimeout) || errors.Is(err, dragonboat.ErrShardNotReady)
		if !again || ctx.Err() != nil {
			return group, err
		}
		if errors.Is(err, dragonboat.ErrTimeout) { // a leader with a slow disk takes that long each time
			patience = min(2*patience, h.cfg.ProposeTimeout)
		}
		pause(ctx, retryRTTs*h.cfg.RTT)
	}
}

// AddNonVoting adds a member that does not count for the quorum to a shard's
// Raft group, unless it is a member. The replica is to be started on the node
// after that. ctx must have a deadline.
func (h *Host) AddNonVoting(ctx context.Context, id shards.ShardID, replica uint64, node string) error {
	return h.changeMember(ctx, id, replica, "add", func(m *shards.Member) bool { return m != nil }, func(last uint64) error {
		return h.node.SyncRequestAddNonVoting(ctx, uint64(id), replica, node, last)
	})
}

// Promote makes a voter of a non-voting member, unless it is one. ctx must have
// a deadline.
func (h *Host) Promote(ctx context.Context, id shards.ShardID, replica uint64, node string) error {
	return h.changeMember(ctx, id, replica, "promote", func(m *shards.Member) bool { return m != nil && m.Voter }, func(last uint64) error {
		return h.node.SyncRequestAddReplica(ctx, uint64(id), replica, node, last)
	})
}

// RemoveReplica removes a member from a shard's Raft group, if it is one: its
// id is never taken again. ctx must have a deadline.
func (h *Host) RemoveReplica(ctx context.Context, id shards.ShardID, replica uint64) error {
	return h.changeMember(ctx, id, replica, "remove", func(m *shards.Member) bool { return m == nil }, func(last uint64) error {
		return h.node.SyncRequestDeleteReplica(ctx, uint64(id), replica, last)
	})
}

// changeMember makes a change unless it is done.
func (h *Host) changeMember(
	ctx context.Context, id shards.ShardID, replica uint64, verb string, done func(*shards.Member) bool, change func(lastChange uint64) error,
) error {
	members, last, err := h.members(ctx, id)
	if err != nil {
		return err
	}
	var member *shards.Member
	if i := slices.IndexFunc(members, func(m shards.Member) bool { return m.Replica == replica }); i >= 0 {
		member = &members[i]
	}
	if done(member) {
		return nil
	}
	if err := change(last); err != nil {
		return fmt.Errorf("%s replica %d of shard %d: %w", verb, replica, id, err)
	}
	return nil
}
