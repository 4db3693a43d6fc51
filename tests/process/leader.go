package process

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Progress is the state of a node's replica of a shard. It is zero if the node does not respond or has no replica.
type Progress struct {
	Term uint64
	// Leader is the ID of the leader that this node knows, or "" if it knows none.
	Leader string
	// Applied is the last log index that the replica has applied.
	Applied uint64
}

func (p Progress) String() string {
	if p == (Progress{}) {
		return "no answer"
	}
	return fmt.Sprintf("term %d, leader %q, applied %d", p.Term, p.Leader, p.Applied)
}

// Progress returns the state of a shard's replica on the node with the given index.
func (c *Cluster) Progress(node int, shard uint64) Progress {
	status := c.Status(node)
	if status == nil {
		return Progress{}
	}
	for _, s := range status.Shards {
		if s.Shard == shard {
			return Progress{Term: s.Term, Leader: s.LeaderNode, Applied: s.Applied}
		}
	}
	return Progress{}
}

// WaitCaughtUp waits until all nodes report the same applied index and leader for a shard. Every node must have a replica, and
// there must be no concurrent writes.
func (c *Cluster) WaitCaughtUp(t *testing.T, shard uint64, within time.Duration) {
	t.Helper()
	deadline := time.Now().Add(within)
	for {
		said, alike := make([]Progress, len(c.Nodes)), true
		for i := range c.Nodes {
			said[i] = c.Progress(i, shard)
			alike = alike && said[i] == said[0]
		}
		if alike && said[0].Leader != "" {
			return
		}
		require.True(t, time.Now().Before(deadline), "the replicas have not caught up with each other: %v", said)
		<-time.After(20 * time.Millisecond)
	}
}

// Leader returns the index of the node that reports itself as a shard's leader, or -1. Leadership can move at any time, so use
// WaitLeader if a leader is required.
func (c *Cluster) Leader(shard uint64) int {
	for i := range c.Nodes {
		status := c.Status(i)
		if status == nil {
			continue
		}
		for _, s := range status.Shards {
			if s.Shard == shard && s.LeaderNode == status.NodeID {
				return i
			}
		}
	}
	return -1
}

// WaitLeader waits until a node reports itself as a shard's leader, and returns its index.
func (c *Cluster) WaitLeader(t *testing.T, shard uint64, within time.Duration) int {
	t.Helper()
	deadline := time.Now().Add(within)
	for {
		if leader := c.Leader(shard); leader >= 0 {
			return leader
		}
		require.True(t, time.Now().Before(deadline), "no node leads shard %d", shard)
		<-time.After(20 * time.Millisecond)
	}
}
