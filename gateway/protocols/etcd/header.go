package etcd

import (
	"hash/fnv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// Node reports the state of this node's replicas.
type Node interface {
	// ShardStatus returns the status of this node's replica of a shard, if it has one.
	ShardStatus(shard shards.ShardID) (shards.ReplicaStatus, bool)
	// ReadOnly reports whether writes are rejected because disk space is low.
	ReadOnly() bool
}

// identity provides the numeric etcd cluster and member IDs.
type identity struct {
	cluster uint64
	member  uint64
}

// newIdentity derives the etcd IDs from the cluster and node IDs, so that they are stable across restarts.
func newIdentity(clusterID, nodeID string) identity {
	return identity{cluster: hashOf("cluster", clusterID), member: memberOf(nodeID)}
}

// memberOf returns a node's etcd member ID.
func memberOf(nodeID string) uint64 { return max(hashOf("member", nodeID), 1) }

func hashOf(parts ...string) uint64 {
	h := fnv.New64a()
	for _, part := range parts {
		_, _ = h.Write([]byte(part))
		_, _ = h.Write([]byte{0})
	}
	return h.Sum64()
}

// clusterOf returns a namespace's etcd cluster ID. It is the same on every node and unique per namespace, so a client can
// detect that it has reached the wrong namespace.
func (id identity) clusterOf(namespace tenancy.NamespaceID) uint64 {
	// The SplitMix64 finalizer is a bijection, so IDs cannot collide.
	x := id.cluster + uint64(namespace)*0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return max(x^x>>31, 1)
}

// header builds a response header. revision is the namespace's revision, or 0 where etcd omits it.
func (s *Server) header(c *caller, revision uint64) *pb.ResponseHeader {
	return &pb.ResponseHeader{
		ClusterId: s.identity.clusterOf(c.place.Namespace), MemberId: s.identity.member,
		Revision: int64(revision), RaftTerm: constantTerm,
	}
}

// constantTerm is the Raft term in all responses. Clients such as Patroni reject a node whose term is below the highest one that they
// have seen for the cluster ID, and a shard's term would fall when a namespace moves to another shard. The constant is above every
// real term that earlier versions reported, and is exact as a JSON number.
const constantTerm = 1 << 52
