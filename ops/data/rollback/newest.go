package rollback

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/data/datadir"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

// newerLogsInterval is how often a node checks whether its replicas must still wait for a newer log.
const newerLogsInterval = 500 * time.Millisecond

// remoteLog identifies the log of a shard's replica on another node.
type remoteLog struct {
	shard shards.ShardID
	node  string
}

// noteNewerLogs applies M6 to the replicas of a copy, before they participate. The caller must hold mu.
func (c *Check) noteNewerLogs(responses map[string]*internalv1.HelloResponse) {
	c.newer = make(map[remoteLog]shards.LogPosition)
	for node, response := range responses {
		for shard, end := range response.GetLogEnds() {
			c.newer[remoteLog{shards.ShardID(shard), node}] = shards.LogPosition{Term: end.GetTerm(), Index: end.GetIndex()}
		}
	}
	c.requireNewerLogs(responses)
}

// requireNewerLogs forgets the logs that no longer matter, and restricts elections to the newest of the rest. The log of a node that
// did not respond still matters. The caller must hold mu.
func (c *Check) requireNewerLogs(responses map[string]*internalv1.HelloResponse) {
	own := c.cfg.Host().LogEnds()
	required := make(map[shards.ShardID]shards.LogPosition)
	for log, end := range c.newer {
		switch {
		case !c.hasShard(log.shard), !own[log.shard].Before(end), !c.canLead(log, responses[log.node]):
			delete(c.newer, log)
		case required[log.shard].Before(end):
			required[log.shard] = end
		}
	}
	c.cfg.Host().RequireLogs(required)
}

// hasShard reports whether the data directory has a trusted replica of a shard. It need not have started yet.
func (c *Check) hasShard(shard shards.ShardID) bool {
	dir := c.cfg.Dir()
	return slices.ContainsFunc(dir.Replicas(), func(r datadir.Replica) bool { return r.Shard == shard && !slices.Contains(dir.Outdated(), r) })
}

// canLead reports whether another node's replica can still be elected. response is nil if the node is absent.
func (c *Check) canLead(log remoteLog, response *internalv1.HelloResponse) bool {
	if !slices.Contains(c.ballot(log.shard, nil).voters, log.node) || strings.HasPrefix(c.cfg.Directory.Node(log.node).GetBootId(), leftBehind) {
		return false
	}
	if response == nil {
		return true
	}
	memory := response.GetMemory()[uint64(log.shard)]
	return response.GetLogEnds()[uint64(log.shard)] != nil && memory != internalv1.Memory_MEMORY_OLDER && memory != internalv1.Memory_MEMORY_REPLACED
}

// AwaitNewerLogs maintains the restriction of M6 until the local replicas have caught up, or ctx is done. ask returns the responses
// of ShardPeers.
func (c *Check) AwaitNewerLogs(ctx context.Context, ask func() []*internalv1.HelloResponse) {
	for c.IsWaiting() && ctx.Err() == nil {
		pacing.Sleep(ctx, newerLogsInterval)
	}
	began, warned := time.Now(), false
	for len(c.nodesWithNewerLogs()) > 0 && pacing.Sleep(ctx, newerLogsInterval) {
		responses := c.responsesByNode(ask())
		c.mu.Lock()
		c.requireNewerLogs(responses)
		c.mu.Unlock()
		if nodes := c.nodesWithNewerLogs(); len(nodes) > 0 && !warned && time.Since(began) > startGracePeriod {
			warned = true
			c.cfg.Log.Warn("this data directory is a copy, and its replicas are waiting for the newer writes of other nodes: keep those nodes running. If they are lost, and you accept losing their writes, restart this node with --accept-older-copy",
				"nodes", nodes)
		}
	}
}

// nodesWithNewerLogs returns the names of the nodes whose logs the local replicas are waiting for.
func (c *Check) nodesWithNewerLogs() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	names := make(map[string]bool)
	for log := range c.newer {
		names[c.cfg.Directory.Node(log.node).GetName()] = true
	}
	return slices.Sorted(maps.Keys(names))
}

// describeLogs adds the ends of the local logs to a Hello response.
func (c *Check) describeLogs(response *internalv1.HelloResponse) {
	if c.cfg.Host() == nil {
		return
	}
	response.LogEnds = make(map[uint64]*internalv1.LogPosition)
	for shard, end := range c.cfg.Host().LogEnds() {
		response.LogEnds[uint64(shard)] = &internalv1.LogPosition{Term: end.Term, Index: end.Index}
	}
}
