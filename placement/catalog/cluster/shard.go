package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// shardsMax limits the data shards of a cluster, because even an idle replica uses resources.
const shardsMax = 1024

var (
	// ErrNoShard means that no shard can host a new namespace.
	ErrNoShard = fmt.Errorf("no data shard is available: %w", shards.ErrShardNotFound)
	// ErrNoNode means that no node can host a replica.
	ErrNoNode = rules.StateError("no node that hosts replicas is active and alive", "start a node, or cancel a drain")
	// ErrLastShard rejects the removal of the last data shard.
	ErrLastShard = rules.StateError("cannot remove the last data shard", "add another shard first (`flotilla shard add`)")
	// ErrTooManyShards rejects growth beyond 1,024 data shards.
	ErrTooManyShards = rules.StateError("a cluster can have at most 1024 data shards", "add fewer")
)

// A ShardMonitor knows which shards are serving.
type ShardMonitor interface {
	// ShardUnavailable reports whether a shard has halted or has no leader.
	ShardUnavailable(shard uint64) bool
}

// ShardRecord pairs a data shard with its record.
type ShardRecord struct {
	ID shards.ShardID
	store.Record[*internalv1.ShardRecord]
	// Chosen is true if the transaction changes the shard's namespace count.
	Chosen bool
}

// Staying returns the shards that are not being removed.
func Staying(list []ShardRecord) []ShardRecord {
	return slices.DeleteFunc(slices.Clone(list), func(s ShardRecord) bool { return s.Message.GetRemoval() != nil })
}

// lacksVoters reports whether a new shard has fewer voters than the cluster can give it. Its writes would be less durable than
// those of the other shards.
func lacksVoters(records *internalv1.Directory, id shards.ShardID, shard *internalv1.ShardRecord) bool {
	if !shard.GetAdded() || shard.GetNamespaces() > 0 {
		return false
	}
	placed := records.GetPlacements()[uint64(id)]
	var hosts, voters uint32
	for _, node := range records.GetNodes() {
		if node.GetHosts() && node.GetDrain() == nil && node.GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
			hosts++
		}
	}
	for _, r := range placed.GetReplicas() {
		if r.GetState() == internalv1.ReplicaState_REPLICA_STATE_VOTER {
			voters++
		}
	}
	possible := min(cmp.Or(placed.GetReplication(), records.GetCluster().GetReplication()), hosts)
	return possible > 2 && voters < possible-(possible+1)%2 // placement avoids an even number of voters
}

// votersWaitMax is how long a move waits for the voters of a shard that was just added.
const votersWaitMax = 8 * time.Second

// Emptiest returns the first shard with the fewest namespaces.
func Emptiest(list []ShardRecord) *ShardRecord {
	best := &list[0]
	for i := range list {
		if list[i].Message.GetNamespaces() < best.Message.GetNamespaces() {
			best = &list[i]
		}
	}
	return best
}

// DataShards returns the number of data shards.
func (r *Records) DataShards() int {
	have := -1 // exclude the system shard
	for _, placed := range r.Directory.GetPlacements() {
		if !placed.GetRemoved() {
			have++
		}
	}
	return have
}

// AddShards adds data shards, and returns their numbers. Errors are those of GrowShards.
func (c *Topology) AddShards(ctx context.Context, count int) (added []shards.ShardID, err error) {
	err = store.RetryConflicts(ctx, func() error {
		records, err := c.Records(ctx)
		if err != nil {
			return err
		}
		if records.DataShards()+count > shardsMax {
			return fmt.Errorf("add %d shards: %w", count, ErrTooManyShards)
		}
		added, err = c.addShards(ctx, records, count)
		return err
	})
	return added, err
}

// GrowShards adds data shards until count have been created, including removed shards. Concurrent calls are safe.
// Each new shard starts on the node with the fewest replicas. It accepts namespaces once placement has added
// its other replicas. GrowShards returns ErrTooManyShards or ErrNoNode.
func (c *Topology) GrowShards(ctx context.Context, count int) error {
	return store.RetryConflicts(ctx, func() error { return c.growShards(ctx, count) })
}

func (c *Topology) growShards(ctx context.Context, count int) error {
	records, err := c.Records(ctx)
	if err != nil {
		return err
	}
	have := len(records.Directory.GetPlacements()) - 1 // exclude the system shard
	if count > shardsMax {
		return fmt.Errorf("grow to %d shards: %w", count, ErrTooManyShards)
	}
	if count <= have {
		return nil
	}
	_, err = c.addShards(ctx, records, count-have)
	return err
}

func (c *Topology) addShards(ctx context.Context, records *Records, count int) (added []shards.ShardID, err error) {
	next := shards.SystemShard
	for id := range records.Directory.GetPlacements() {
		next = max(next, shards.ShardID(id))
	}
	shares := sharesOf(records)
	if len(shares) == 0 {
		return nil, fmt.Errorf("add %d shards: %w", count, ErrNoNode)
	}
	var t store.Txn
	for range count {
		next++
		least := slices.MinFunc(shares, func(a, b *share) int {
			return cmp.Or(cmp.Compare(a.replicas, b.replicas), cmp.Compare(a.node, b.node))
		})
		least.replicas++
		t.Replace(store.ShardKey(next), 0, &internalv1.ShardRecord{Added: true})
		t.Replace(store.PlacementKey(next), 0, lonePlacement(least.node, internalv1.ReplicaState_REPLICA_STATE_FIRST))
		added = append(added, next)
	}
	return added, c.audit.Commit(ctx, &t, tenancy.TenantRef{}, "shards", fmt.Sprintf("added: %d", added))
}

// share is a node's replica count.
type share struct {
	node     string
	replicas int
}

// sharesOf lists the nodes that can accept replicas. It returns only live nodes, unless there are none: a single
// node may not hold a liveness lease.
func sharesOf(records *Records) []*share {
	var living, all []*share
	for id, node := range records.Directory.GetNodes() {
		if !node.GetHosts() || node.GetState() != internalv1.NodeState_NODE_STATE_ACTIVE || node.GetDeadSinceMs() != 0 {
			continue
		}
		s := &share{node: id}
		for _, placed := range records.Directory.GetPlacements() {
			if slices.ContainsFunc(placed.GetReplicas(), func(r *internalv1.ReplicaRecord) bool { return r.GetNodeId() == id }) {
				s.replicas++
			}
		}
		all = append(all, s)
		if records.Live[id] != "" {
			living = append(living, s)
		}
	}
	if len(living) > 0 {
		return living
	}
	return all
}
