package watching

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// A Router knows where the replicas of shards are, and which of them are current.
type Router interface {
	// AsksLocal reports whether this node's replica is to serve new watches of a shard.
	AsksLocal(shard shards.ShardID) bool
	// WatchesHere are the watches of this node's replica, if that is current in time.
	WatchesHere(ctx context.Context, shard shards.ShardID) (*watch.Hub, error)
	// Lags notes that this node's replica is not current, and tells when to ask again.
	Lags(shard shards.ShardID) retry.Next
	// Hosts are the nodes that have a replica of a shard and can serve, the best to ask
	// first. It is not asked on a node that is alone.
	Hosts(shard shards.ShardID) []string
	// IsNearby reports whether another node is available in this node's region.
	IsNearby(node string) bool
	// TriesAgain reports whether another attempt may do better after an error.
	TriesAgain(err error) bool
}

// Remote is the replicas of other nodes: a *peer.Pool.
type Remote interface {
	OpenWatches(ctx context.Context, node string, owner watch.Owner, progress time.Duration) (shards.WatchSource, error)
}

// Nodes are the nodes that serve the watches of this one's callers. Safe for concurrent
// use.
type Nodes struct {
	router Router
	// remote is nil for a node that is alone.
	remote Remote
	// accounts are of the watches that other nodes serve.
	accounts watch.Accounts
	// resuming holds a token for each watch that begins where its namespace has moved to.
	resuming chan struct{}
}

// NewNodes makes them; remote is nil for a node that is alone.
func NewNodes(router Router, remote Remote) *Nodes {
	return &Nodes{router: router, remote: remote, resuming: make(chan struct{}, resumingMax)}
}

// hosts returns the nodes that can serve a shard's watches, in the order to try them, and how many of them are in this node's
// region. Those come first, because a forwarded watch receives only one small flow control window per round trip.
func (n *Nodes) hosts(shard shards.ShardID) (hosts []string, nearby int) {
	hosts = slices.Clone(n.router.Hosts(shard))
	for i, node := range hosts {
		if n.router.IsNearby(node) {
			copy(hosts[nearby+1:], hosts[nearby:i])
			hosts[nearby] = node
			nearby++
		}
	}
	return hosts, nearby
}

// firstAttempt returns a random position in hosts for a new watch, in order to spread the load. It stays within this node's region
// if that has a replica.
func (n *Nodes) firstAttempt(shard shards.ShardID) int {
	_, nearby := n.hosts(shard)
	return rand.N(cmp.Or(nearby, serversMax)) //nolint:gosec // spreads load, guards nothing
}

// Usage returns the numbers of a tenant's watches and streams that this node relays from other nodes.
func (n *Nodes) Usage(tenant tenancy.TenantID) (watches, streams int) {
	return n.accounts.Usage(tenant)
}
