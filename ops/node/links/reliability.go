package links

import (
	"slices"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/internal/quorum"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// A node decides for itself whether it is unreliable, so all other nodes act on the same verdict. Both ends of a bad link see the
// same symptoms. The node at fault is the one that has them with so many peers that the rest do not form a quorum (N4).

// A Fault is the reason why a node is unreliable.
type Fault string

// These are the faults, as they appear in logs and metrics.
const (
	FaultCutOff     Fault = "cut_off"
	FaultPacketLoss Fault = "packet_loss"
	FaultSlowDisk   Fault = "slow_disk"
)

const (
	// silenceMin is the shortest gap between a peer's messages that counts as an outage.
	silenceMin = 3 * probeInterval
	// A probe is late if it takes lateBy longer than the fastest one, which is just under TCP's shortest retransmission timeout. A
	// link is lossy if lateProbes probes were late within lossWindow, one after another.
	lateBy     = 180 * time.Millisecond
	lateProbes = 5
	lossWindow = 20 * time.Second
	// A disk is slow if its syncs take at least slowSyncMin, and slowSyncFactor times as long as those of its peers. That must last
	// for slowSyncFor, because the nodes do not notice a slowdown of shared storage at the same moment.
	slowSyncMin    = 100 * time.Millisecond
	slowSyncFactor = 4
	slowSyncFor    = 6 * time.Second

	// A node gets no leaders for backoffMin after a fault. Each relapse doubles that time, up to backoffMax.
	backoffMin = time.Minute
	backoffMax = 16 * time.Minute
	// relapseAfter is the time without faults that separates two incidents, and forgetAfter is the time that resets the backoff.
	relapseAfter = 20 * time.Second
	forgetAfter  = 2 * backoffMax
	// keepWithin is the last part of the backoff, in which a node keeps the leaders that it still has. If a fault has affected all
	// nodes, the first to recover would otherwise receive all leaders.
	keepWithin = 20 * time.Second
)

// contact is the history of the communication with another node.
type contact struct {
	// heard is the time of the node's last message, and process identifies the process that sent it.
	heard   time.Time
	process uint64
	// reached is when the node last responded to a probe. At first, it is when the node became known.
	reached time.Time
	// late has the times at which the last late probes ended, oldest first.
	late [lateProbes]time.Time
}

// reliability is this node's record of its own faults.
type reliability struct {
	fault Fault
	// since is the start of the current backoff, and last is the time of the latest fault.
	since, last time.Time
	backoff     time.Duration
	// slowSince is zero unless the disk is slower than those of the peers.
	slowSince time.Time
}

func (r *reliability) remaining() time.Duration { return max(0, time.Until(r.last.Add(r.backoff))) }

// Unreliable returns why this node gets no leaders, and how long that lasts without another fault. The fault is empty if the node
// is reliable.
func (m *Monitor) Unreliable() (_ Fault, remaining time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if remaining = m.own.remaining(); remaining == 0 {
		return "", 0
	}
	return m.own.fault, remaining
}

// GivesUpLeaders reports whether this node should transfer its leaders to reliable nodes. It first waits for the other nodes to
// report whether they have the same fault. Late or missing probes can also mean a lack of CPU, so they count only while the other
// voters still have a reliable quorum. Otherwise, an overload would move all leaders to the last node.
func (m *Monitor) GivesUpLeaders() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.own.remaining() > keepWithin && time.Since(m.own.since) >= settleTime &&
		(m.own.fault == FaultSlowDisk || m.hasReliablePeers(quorum.Size))
}

// SlowDisk reports whether another node has last reported a slow disk, or that it is unreliable in another way. If all peers have,
// as after an outage of the whole network, it is false for those whose disks are much faster than this node's.
func (m *Monitor) SlowDisk(node string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	lastResort := m.own.fault == FaultSlowDisk && m.own.remaining() > 0 && m.isMuchFaster(node, nil) && !m.hasReliablePeers(func(int) int { return 1 })
	return m.reports[node].health.SlowDisk && !lastResort
}

// ReachedQuorum reports whether a majority of the given voters have responded within a period, by any route. Nodes that are not
// probed, such as this one, count as having responded.
func (m *Monitor) ReachedQuorum(voters []string, within time.Duration) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.hasQuorum(voters, func(_ string, c *contact) bool { return time.Since(c.reached) >= within })
}

// recordLate records a probe that was late or has timed out. Probes that overlap count once, because one pause delays them all.
func (m *Monitor) recordLate(node string, began time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.contacts[node]
	if c == nil || began.Before(c.late[lateProbes-1]) {
		return
	}
	copy(c.late[:], c.late[1:])
	c.late[lateProbes-1] = time.Now()
	if m.isAtFault(func(_ string, c *contact) bool { return time.Since(c.late[0]) < lossWindow }) {
		m.noteFault(FaultPacketLoss)
	}
}

// The remaining methods require m.mu.

// noteMessage detects the end of an outage of this node: a peer that kept running is heard again, and other peers fell silent at
// the same time. That happens before the peer gets a response, so the peer never takes this node to be both back and reliable.
func (m *Monitor) noteMessage(from *contact, message *internalv1.LinkMessage) {
	silentToo := func(_ string, c *contact) bool {
		return c.heard.Sub(from.heard).Abs() < silenceMin && time.Since(c.heard) >= silenceMin-probeInterval
	}
	keptRunning := from.process != 0 && from.process == message.GetProcessId()
	if keptRunning && time.Since(from.heard) >= silenceMin && m.isAtFault(silentToo) {
		m.noteFault(FaultCutOff)
	}
	from.heard, from.process = time.Now(), message.GetProcessId()
}

// hasReliablePeers reports whether most of this node's shards have the needed number of other voters that report no fault.
func (m *Monitor) hasReliablePeers(needed func(voters int) int) bool {
	shards := 0
	for _, voters := range m.health.Voters {
		reliable := slices.DeleteFunc(slices.Clone(voters), func(node string) bool { return m.contacts[node] == nil || m.reports[node].health.SlowDisk })
		if len(reliable) >= needed(len(voters)) {
			shards++
		}
	}
	return shards > len(m.health.Voters)/2
}

func (m *Monitor) isMuchFaster(node string, _ *contact) bool {
	theirs := m.reports[node].health.SyncTime
	return theirs != 0 && m.health.SyncTime >= max(slowSyncMin, theirs*slowSyncFactor)
}

func (m *Monitor) compareDisks() {
	switch {
	case !m.isAtFault(m.isMuchFaster):
		m.own.slowSince = time.Time{}
	case m.own.slowSince.IsZero():
		m.own.slowSince = time.Now()
	case time.Since(m.own.slowSince) >= slowSyncFor:
		m.noteFault(FaultSlowDisk)
	}
}

// isAtFault reports whether most of this node's shards lack a quorum without the peers that show a symptom.
func (m *Monitor) isAtFault(symptom func(node string, c *contact) bool) bool {
	affected := slices.DeleteFunc(slices.Clone(m.health.Voters), func(voters []string) bool { return m.hasQuorum(voters, symptom) })
	return len(affected) > len(m.health.Voters)/2
}

func (m *Monitor) hasQuorum(voters []string, excluded func(node string, c *contact) bool) bool {
	count := 0
	for _, node := range voters {
		if c := m.contacts[node]; c == nil || !excluded(node, c) {
			count++
		}
	}
	return quorum.Reached(count, len(voters))
}

func (m *Monitor) noteFault(fault Fault) {
	own, now := &m.own, time.Now()
	if own.remaining() == 0 {
		own.since = now
	}
	if quiet := now.Sub(own.last); quiet >= relapseAfter {
		if quiet >= forgetAfter {
			own.backoff = 0
		}
		own.backoff = pacing.Backoff{First: backoffMin, Max: backoffMax}.Next(own.backoff)
		m.log.Warn("this node is unreliable, so other nodes lead its shards", "fault", string(fault), "backoff", own.backoff)
	}
	own.fault, own.last = fault, now
}
