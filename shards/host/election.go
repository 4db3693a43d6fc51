package host

import (
	"context"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
)

// The election timeout is long, because the engine sends heartbeats and votes only between disk syncs. On a busy node, a round
// trip takes up to four syncs, and no election can succeed if a round trip takes longer than the timeout.
//
// Replicas wait for the full timeout only if the leader fails without any sign. A replica campaigns at once if it has evidence
// that there is no leader:
//
//   - The leader's connection has closed, as it does when a process exits or is killed.
//   - The leader has stepped down for lack of a quorum. It then campaigns itself, and its pre-vote request shows
//     its followers that it no longer leads.
//   - The replica has just started.
//
// A campaign on wrong evidence is harmless. It begins with a pre-vote, which replicas ignore while they still hear from a leader.

// An earlyElection is a request to campaign. It is obsolete once the replica's term has changed.
type earlyElection struct {
	shard        *shard
	former, term uint64
}

// campaignSoon requests an early election without blocking. It takes the replica ID of the previous leader, or 0 if the
// replica has just started.
func (l *leadership) campaignSoon(s *shard, former uint64) {
	if s.alone {
		return
	}
	select {
	case l.elections <- earlyElection{s, former, s.leader.term.Load()}:
	default:
		// The request is dropped. The replica will still campaign after the normal election timeout.
	}
}

// disconnected is called when the last connection from a node has closed.
func (l *leadership) disconnected(node string) {
	for _, s := range l.running() {
		if leader := s.leader.id.Load(); l.engine.Registry.Node(s.id, leader) == node {
			s.served.interrupt()
			l.campaignSoon(s, leader)
		}
	}
}

// noticeResignation starts an early election if the leader has sent a pre-vote request, because that shows that the leader has
// stepped down.
func (l *leadership) noticeResignation(s *shard, m engine.Message) {
	if m.From == s.leader.id.Load() && m.Term > s.leader.term.Load() {
		s.served.interrupt()
		l.campaignSoon(s, m.From)
	}
}

// runEarlyElections starts a campaign for each request from campaignSoon, until ctx is done.
func (l *leadership) runEarlyElections(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case e := <-l.elections:
			l.workers.Go(func() { l.campaign(ctx, e) })
		}
	}
}

// campaign runs an early election, and repeats the attempt for as long as it is needed. The delay between attempts doubles,
// because each attempt adds messages to the replica's bounded queue, which is not drained while the engine waits for the disk.
func (l *leadership) campaign(ctx context.Context, e earlyElection) {
	s := e.shard
	for began := time.Now(); e.former == 0 && l.engine.Gate.Blocks(s.id); pacing.Sleep(ctx, l.cfg.RTT) {
		if ctx.Err() != nil || time.Since(began) > l.cfg.ElectionTimeout {
			return
		}
	}
	if !e.needed() {
		return
	}
	advance := l.engine.Gate.Campaign(s.id, s.replicaID, e.former)
	backoff := pacing.Backoff{First: l.cfg.tick() / 4}
	for delay := backoff.First; ctx.Err() == nil && e.needed() && advance(); delay = backoff.Next(delay) {
		pacing.Sleep(ctx, delay)
	}
}

func (e earlyElection) needed() bool {
	s := e.shard
	if e.former == 0 {
		// The request was made at startup, before the replica knew its term, so the terms cannot be compared.
		return s.leader.id.Load() == 0
	}
	// A replica that may not take part in votes must not campaign. It could not win, and the other candidates would hold back
	// their own campaigns in its favor. The exception is the former leader, whose campaign only serves to announce that it has
	// stepped down.
	return s.leader.term.Load() == e.term && (e.former == s.replicaID || s.status().MayVote())
}
