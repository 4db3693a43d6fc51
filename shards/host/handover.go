package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

var errTransferLate = errors.New("the replica did not become leader in time")

// TransferLeader transfers the leadership of a shard from this node to another voter. Commands are rejected meanwhile.
// It returns once that voter leads, or an error if that takes more than two election timeouts. If the voter is down or
// behind, it returns shards.ErrSuccessorNotReady without rejecting any command.
func (l *leadership) TransferLeader(ctx context.Context, id shards.ShardID, replica uint64) error {
	s, err := l.shard(id)
	if err != nil {
		return err
	}
	if s.leader.id.Load() == replica {
		return nil
	}
	if !s.leads() {
		return s.notLeader()
	}
	if err := l.transfer(ctx, s, replica); err != nil {
		return fmt.Errorf("transfer the leadership of shard %d to replica %d: %w", id, replica, err)
	}
	return nil
}

func (l *leadership) transfer(ctx context.Context, s *shard, replica uint64) error {
	// First wait for the target to respond to a heartbeat, and to store what has been applied here. A transfer to a replica that
	// is down, or is still catching up after an outage, would block writes for an election timeout.
	began, applied := time.Now(), s.replica.AppliedIndex()
	err := l.poll(ctx, s.silenceMax(), shards.ErrSuccessorNotReady, func() bool {
		return s.followers.respondedSince(replica, began) && s.followers.hasStored(replica, applied)
	})
	if err != nil {
		return err
	}

	if l.isRestoring(ctx, s, replica) || ctx.Err() != nil {
		return cmp.Or(ctx.Err(), shards.ErrSuccessorNotReady)
	}
	// The engine also rejects commands during the transfer. But one that reaches it just after it has stepped down, and before this
	// node knows that, would have an unknown outcome.
	s.transferUntil.Store(new(time.Now().Add(l.cfg.ElectionTimeout)))
	defer s.transferUntil.Store(nil)
	if err := l.engine.TransferLeader(s.id, replica); err != nil {
		return err
	}
	return l.poll(ctx, 2*l.cfg.ElectionTimeout, errTransferLate, func() bool { return s.leader.id.Load() == replica })
}

// isRestoring reports whether another replica is known to be restoring a snapshot. It then stores entries, but cannot lead.
func (l *leadership) isRestoring(ctx context.Context, s *shard, replica uint64) bool {
	if l.cfg.Ask == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, s.served.silenceMax)
	defer cancel()
	message, err := l.cfg.Ask(ctx, l.engine.Registry.Node(s.id, replica), s.id, &internalv1.HistoryRequest{})
	response, _ := message.(*internalv1.HistoryResponse)
	return err == nil && response.GetRestoring()
}

// HandOver transfers all of this node's leaderships, for example before a shutdown. The candidates are node IDs. For each shard,
// it tries the voters on those nodes in the given order. It returns how many shards the node still leads.
func (l *leadership) HandOver(ctx context.Context, candidates []string) (left int) {
	done := make(chan bool)
	led := 0
	for _, s := range l.running() {
		if s.leads() {
			led++
			go func() { done <- l.handOver(ctx, s, candidates) }()
		}
	}

	for range led {
		if !<-done {
			left++
		}
	}
	return left
}

func (l *leadership) handOver(ctx context.Context, s *shard, candidates []string) bool {
	members, err := l.membership.Membership(ctx, s.id)
	for _, node := range candidates {
		for _, m := range members {
			if m.Node != node || !m.Voter || m.Replica == s.replicaID {
				continue
			}
			if err = l.TransferLeader(ctx, s.id, m.Replica); err == nil {
				return true
			}
		}
	}

	if err != nil {
		l.log.Warn("leadership transfer failed", "shard_id", uint64(s.id), "err", err)
	}
	return !s.leads()
}
