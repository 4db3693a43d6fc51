package route

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/shards"
)

// leaders caches the leader hints that the router learned from rejected requests. It has entries only for shards that needed
// them. The zero value is ready to use.
type leaders struct {
	mu      sync.Mutex
	byShard map[shards.ShardID]*hints
}

// hints holds the routing state of one shard.
type hints struct {
	// leader is the leader that another node reported, or "".
	leader string
	// ignored is the local replica's leader at the time that another node contradicted it. The local replica's view is ignored
	// until it changes.
	ignored string
	// stale is the time until which linearizable reads skip the local replica, because it failed to catch up in time.
	stale time.Time
	// turn cycles through the replicas' nodes while no leader is known.
	turn int
}

// of returns a shard's hints for modification. The caller must hold mu.
func (l *leaders) of(shard shards.ShardID) *hints {
	if l.byShard == nil {
		l.byShard = make(map[shards.ShardID]*hints)
	}
	h := l.byShard[shard]
	if h == nil {
		h = &hints{}
		l.byShard[shard] = h
	}
	return h
}

// known returns a copy of a shard's hints.
func (l *leaders) known(shard shards.ShardID) hints {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.byShard[shard]; h != nil {
		return *h
	}
	return hints{}
}

// lag records that the local replica is lagging.
func (l *leaders) lag(shard shards.ShardID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.of(shard).stale = time.Now().Add(2 * currentMax)
}

// lagging reports whether the local replica was recently lagging.
func (l *leaders) lagging(shard shards.ShardID) bool { return time.Now().Before(l.known(shard).stale) }

// target returns the node to send a command to, which is the best guess at the shard's leader, or "" if there is no candidate.
func (r *Router) target(shard shards.ShardID) string {
	if r.cfg.Remote == nil {
		return r.cfg.NodeID
	}
	believed, _ := r.cfg.Local.Leader(shard)
	known := r.leaders.known(shard)
	if believed != "" && believed != known.ignored {
		return believed
	}
	if known.leader != "" {
		return known.leader
	}
	hosts := r.cfg.Directory.Hosts(shard)
	if len(hosts) == 0 {
		return believed // the first node of a cluster has no directory yet
	}
	return hosts[known.turn%len(hosts)]
}

// refused updates the hints from a node's error, and returns when to retry. The retry is immediate if the target has changed,
// unless the outcome is unknown.
func (r *Router) refused(shard shards.ShardID, node string, err error) retry.Next {
	if r.cfg.Remote == nil {
		return retry.Later
	}
	if r.target(shard) == node { // otherwise another request has already updated the hints
		r.learn(shard, node, err)
	}
	if next := r.target(shard); next == node || next == "" || retry.Unknown(err) {
		return retry.Later
	}
	return retry.AtOnce
}

func (r *Router) learn(shard shards.ShardID, node string, err error) {
	named := ""
	if e, ok := errors.AsType[*shards.NotLeaderError](err); ok && e.Node != node {
		named = e.Node
	}
	believed, _ := r.cfg.Local.Leader(shard)
	turn := slices.Index(r.cfg.Directory.Hosts(shard), node) + 1
	r.leaders.mu.Lock()
	defer r.leaders.mu.Unlock()
	h := r.leaders.of(shard)
	h.leader = named
	if named == "" {
		h.turn = turn
	}
	switch {
	case node == believed, named != "" && named != believed:
		h.ignored = believed
	case named == believed:
		h.ignored = ""
	}
}
