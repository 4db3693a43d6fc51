package catalog

import (
	"context"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// RecordLoss records that the cluster continues from copied data directories, so that every shard skips the lost writes. It returns
// the floor for that. self is the calling node, and intact lists the nodes that are known not to have started from a copy.
//
// All other nodes are marked until they join again. They may find the same loss later, when clients already hold new locks, and
// RecordLoss changes nothing for a marked node.
func (c *Catalog) RecordLoss(ctx context.Context, self string, intact map[string]bool) (floor uint64, err error) {
	err = c.ChangeRecords(ctx, func(records *Records, t *Change) (subject, detail string, err error) {
		cluster, nodes := proto.CloneOf(records.Directory.GetCluster()), records.Directory.GetNodes()
		if floor = cluster.GetLostUpTo(); nodes[self].GetLossRecorded() {
			return "", "", nil
		}
		var lastStartMS uint64
		for id, node := range nodes {
			lastStartMS = max(lastStartMS, node.GetBootTimeMs())
			if !intact[id] && node.GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
				node = proto.CloneOf(node)
				node.LossRecorded = true
				t.PutNode(id, node)
			}
		}
		// The same copies may have been started before, which left no trace in them. The floor must therefore grow with the time,
		// even while the next number is ahead of the clock.
		if cluster.GetNextNamespaceId() > lastStartMS && lastStartMS != 0 {
			cluster.NextNamespaceId += max(c.nowMS(), lastStartMS) - lastStartMS
		}
		if floor, err = c.floorAbove(ctx, cluster); err != nil {
			return "", "", err
		}
		cluster.LostUpTo = floor
		t.PutCluster(cluster)
		return nodes[self].GetName(), "the cluster continues from copied data directories: earlier fencing tokens and receipts are invalid", nil
	})
	return floor, err
}
