package engine

import (
	"fmt"
	"sync"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"

	"github.com/flotillakv/flotilla/shards"
)

// Registry maps replicas to nodes for dragonboat. It uses node IDs, because addresses can change.
type Registry struct {
	mu    sync.RWMutex
	nodes map[replicaKey]string // the node ID of each replica
}

type replicaKey struct{ shard, replica uint64 }

// Create implements config.NodeRegistryFactory.
func (r *Registry) Create(string, uint64, config.TargetValidator) (raftio.INodeRegistry, error) {
	return r, nil
}

// Close implements raftio.INodeRegistry.
func (r *Registry) Close() error { return nil }

// Add implements raftio.INodeRegistry. It is called for every incoming message, and the node is usually already known. It
// therefore checks under the read lock first.
func (r *Registry) Add(shard, replica uint64, node string) {
	key := replicaKey{shard, replica}
	r.mu.RLock()
	known := r.nodes[key]
	r.mu.RUnlock()
	if known == node {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.nodes[key] = node
}

// Node returns the ID of a replica's node, or "" if unknown.
func (r *Registry) Node(shard shards.ShardID, replica uint64) string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.nodes[replicaKey{uint64(shard), replica}]
}

// HasOtherNodes reports whether a shard is known to have a member on a node other than self.
func (r *Registry) HasOtherNodes(shard shards.ShardID, self string) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for key, node := range r.nodes {
		if key.shard == uint64(shard) && node != self {
			return true
		}
	}
	return false
}

// Remove implements raftio.INodeRegistry.
func (r *Registry) Remove(shard, replica uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.nodes, replicaKey{shard, replica})
}

// RemoveShard implements raftio.INodeRegistry.
func (r *Registry) RemoveShard(shard uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key := range r.nodes {
		if key.shard == shard {
			delete(r.nodes, key)
		}
	}
}

// Resolve implements raftio.INodeRegistry.
func (r *Registry) Resolve(shard, replica uint64) (address, connection string, err error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	node, ok := r.nodes[replicaKey{shard, replica}]
	if !ok {
		return "", "", fmt.Errorf("replica %d of shard %d: no address is known", replica, shard)
	}
	return node, node, nil
}
