package host

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/shards"
)

// A Copy is what this node's replica has of its shard, whether or not there is a quorum. Of two
// copies the one whose last entry has the higher term has more, and with equal terms the one
// whose last entry has the higher index.
type Copy struct {
	Shard   shards.ShardID
	Replica uint64
	// Votes reports whether the replica is a voter. One that is not may have anything from nothing
	// to all, and cannot lead.
	Votes bool
	// Others are the nodes of the group's other voters, as far as this replica knows.
	Others []string
	// Term and Index are those of the last entry in the log, and Committed is up to where the
	// replica has heard that a quorum has it.
	Term, Index, Committed uint64
	// Written is when the last write that the replica knows to be committed was made, by the clock
	// of the node that led; zero if there is none.
	Written time.Time
}

// replayMax is how long Inspect waits for changes of members at the end of the log to be applied:
// those that were refused never are.
const replayMax = time.Second

// Inspect tells what this node's replica has, once it has applied what it knows to be committed. It
// is for a node that reaches no others.
func (h *Host) Inspect(ctx context.Context, id shards.ShardID) (Copy, error) {
	s, err := h.shard(id)
	if err != nil {
		return Copy{}, err
	}
	c := Copy{Shard: id, Replica: s.replicaID}
	reader, err := h.node.GetLogReader(uint64(id))
	if err != nil {
		return Copy{}, fmt.Errorf("read the log of shard %d: %w", id, err)
	}
	state, _ := reader.NodeState()
	first, last := reader.GetRange()
	if last == 0 {
		return c, nil // it has joined, and was sent nothing: it does not even know its group
	}
	c.Index, c.Committed = last, state.Commit
	if c.Term, err = reader.Term(last); err != nil {
		return Copy{}, fmt.Errorf("read the end of the log of shard %d: %w", id, err)
	}
	command, change, err := lastCommitted(reader, first, min(state.Commit, last))
	if err != nil {
		return Copy{}, fmt.Errorf("read the log of shard %d: %w", id, err)
	}
	for began := time.Now(); ; {
		info, ok := h.groupHere(id)
		if ok && s.replica.AppliedIndex() >= command && (info.ConfigChangeIndex >= change || time.Since(began) > replayMax) {
			for replica, node := range info.Replicas {
				if replica == s.replicaID {
					c.Votes = true
				} else {
					c.Others = append(c.Others, node)
				}
			}
			slices.Sort(c.Others)
			break
		}
		if ctx.Err() != nil {
			return Copy{}, fmt.Errorf("wait for shard %d to apply its log: %w", id, context.Cause(ctx))
		}
		pause(ctx, h.cfg.RTT)
	}
	if ms := s.replica.TimeMS(); ms != 0 {
		c.Written = time.UnixMilli(int64(ms)).UTC()
	}
	return c, nil
}

// lastCommitted finds the last command up to an index of the log, and the last change of members
// behind it; 0 is none.
func lastCommitted(log dragonboat.ReadonlyLogReader, first, committed uint64) (command, change uint64, err error) {
	for index := committed; index >= first && index > 0; index-- {
		entries, err := log.Entries(index, index+1, 1)
		switch {
		case err != nil:
			return 0, 0, err
		case len(entries) == 0:
			return 0, change, nil
		case entries[0].Type == raftpb.ConfigChangeEntry:
			change = max(change, index)
		case len(entries[0].Cmd) > 0:
			return index, change, nil
		}
	}
	return 0, change, nil
}

// groupHere is what this node's replica knows of its group, without asking anybody.
func (h *Host) groupHere(id shards.ShardID) (dragonboat.ShardInfo, bool) {
	all := h.node.GetNodeHostInfo(dragonboat.NodeHostInfoOption{SkipLogInfo: true})
	if all == nil { // a stop that is out of time closes the engine before the workers have ended
		return dragonboat.ShardInfo{}, false
	}
	for _, info := range all.ShardInfoList {
		if info.ShardID == uint64(id) {
			return info, !info.Pending
		}
	}
	return dragonboat.ShardInfo{}, false
}

// Outlive makes this node's replica the only member of its group. It takes a StandIn that speaks,
// and may be called again. ctx must have a deadline.
func (h *Host) Outlive(ctx context.Context, id shards.ShardID) error {
	s, err := h.shard(id)
	if err != nil {
		return err
	}
	if err := h.waitReady(ctx, s); err != nil {
		return fmt.Errorf("have the replica of shard %d lead: %w", id, err)
	}
	for {
		err := h.removeOthers(ctx, s)
		if err == nil || ctx.Err() != nil {
			return err
		}
		pause(ctx, retryTicks*h.cfg.RTT) // what came of it is seen in the members
	}
}

func (h *Host) removeOthers(ctx context.Context, s *shard) error {
	members, err := h.Membership(ctx, s.id)
	if err != nil {
		return err
	}
	for _, m := range members {
		if m.Replica == s.replicaID {
			continue
		}
		if err := h.RemoveReplica(ctx, s.id, m.Replica); err != nil {
			return err
		}
	}
	return nil
}
