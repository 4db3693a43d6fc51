package catchup

import (
	"time"

	"github.com/flotillakv/flotilla/shards"
)

// overlappingBatchesMax limits the batches of one stream that wait for a shard's ReadIndex rounds. It is twice the number of
// rounds that can be open, with some margin.
const overlappingBatchesMax = 128

// Overlap returns how batches of reads on local should overlap, for gather.Gatherer.WithOverlap. They start twice as often as the
// replica's ReadIndex rounds, so that a read rarely misses a round because it is still waiting for its batch.
func Overlap(local Host, shard shards.ShardID, c shards.Consistency) (interval time.Duration, batchesMax int) {
	if c != shards.Linearizable {
		return 0, 0
	}
	return local.OverlapInterval(shard) / 2, overlappingBatchesMax
}
