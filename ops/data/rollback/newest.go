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

// noteNewerLogs applies M6 to the local replicas, before they participate. The caller must hold mu.
func (c *Check) noteNewerLogs(responses map[string]*internalv1.HelloResponse) {
	c.newer = make(map[remoteLog]shards.LogPosition)
	for node, response := range responses {
		for shard, log := range response.GetLogs() {
			required := log.GetApplied()
			if c.isCopy() {
				required = log.GetEnd()
			}
			c.newer[remoteLog{shards.ShardID(shard), node}] = positionOf(required)
		}
	}
	c.requireNewerLogs(responses)
}

// requireNewerLogs forgets the logs that no longer matter, and restricts elections to the newest of the rest. The log of a node that
// did not respond still matters. The caller must hold mu.
func (c *Check) requireNewerLogs(responses map[string]*internalv1.HelloResponse) {
	own := c.cfg.Host().ElectableLogs()
	required := make(map[shards.ShardID]shards.LogPosition)
	for log, position := range c.newer {
		switch {
		case !c.hasShard(log.shard), !own[log.shard].End.Before(position), !c.canLead(log, responses[log.node]):
			delete(c.newer, log)
		case required[log.shard].Before(position):
			required[log.shard] = position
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
	if !slices.Contains(c.ballot(log.shard, nil).voters, log.node) || c.isLeftBehind(log.node) {
		return false
	}
	shard := uint64(log.shard)
	return response == nil || response.GetLogs()[shard] != nil && response.GetMemory()[shard] != internalv1.Memory_MEMORY_REPLACED
}

// isLeftBehind reports whether the directory has a node as excluded by M4.
func (c *Check) isLeftBehind(node string) bool {
	return strings.HasPrefix(c.cfg.Directory.Node(node).GetBootId(), leftBehind)
}

// logEnds returns where the logs of a shard end, on this node and on those that have responded. It omits diverging histories.
func (c *Check) logEnds(shard shards.ShardID, responses map[string]*internalv1.HelloResponse) map[string]shards.LogPosition {
	ends := map[string]shards.LogPosition{c.id(): c.cfg.Host().ElectableLogs()[shard].End}
	for node, response := range responses {
		if log := response.GetLogs()[uint64(shard)]; log != nil {
			ends[node] = positionOf(log.GetEnd())
		}
	}
	maps.DeleteFunc(ends, func(node string, _ shards.LogPosition) bool { return c.isLeftBehind(node) })
	return ends
}

// AwaitNewerLogs maintains the restriction of M6 until the local replicas have caught up, or ctx is done. ask returns the responses
// of ShardPeers.
func (c *Check) AwaitNewerLogs(ctx context.Context, ask func() []*internalv1.HelloResponse) {
	for c.IsWaiting() && ctx.Err() == nil {
		pacing.Sleep(ctx, newerLogsInterval)
	}
	var responses map[string]*internalv1.HelloResponse
	for began, warned := time.Now(), false; pacing.Sleep(ctx, newerLogsInterval); {
		behind, awaited := c.updateNewerLogs(responses)
		if !behind {
			return
		}
		if responses = nil; len(awaited) == 0 {
			began = time.Now()
			continue
		}
		responses = c.responsesByNode(ask())
		if !warned && time.Since(began) > startGracePeriod {
			warned = true
			c.cfg.Log.Warn("replicas are waiting for the newer writes of other nodes: start those nodes. If they are lost, and you accept losing those writes, restart this node",
				"nodes", awaited)
		}
	}
}

// updateNewerLogs calls requireNewerLogs. It reports whether a local replica is still behind, and returns the names of the nodes
// that shards without a leader are waiting for.
func (c *Check) updateNewerLogs(responses map[string]*internalv1.HelloResponse) (behind bool, awaited []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requireNewerLogs(responses)
	names := make(map[string]bool)
	for log := range c.newer {
		if leader, _ := c.cfg.Host().Leader(log.shard); leader == "" {
			names[c.cfg.Directory.Node(log.node).GetName()] = true
		}
	}
	return len(c.newer) > 0, slices.Sorted(maps.Keys(names))
}

// describeLogs adds the local logs to a Hello response.
func (c *Check) describeLogs(response *internalv1.HelloResponse) {
	if c.cfg.Host() == nil {
		return
	}
	response.Logs = make(map[uint64]*internalv1.LogProgress)
	for shard, log := range c.cfg.Host().ElectableLogs() {
		response.Logs[uint64(shard)] = &internalv1.LogProgress{
			End:     &internalv1.LogPosition{Term: log.End.Term, Index: log.End.Index},
			Applied: &internalv1.LogPosition{Term: log.Applied.Term, Index: log.Applied.Index},
		}
	}
}

func positionOf(p *internalv1.LogPosition) shards.LogPosition {
	return shards.LogPosition{Term: p.GetTerm(), Index: p.GetIndex()}
}
