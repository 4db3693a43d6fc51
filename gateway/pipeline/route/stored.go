package route

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// StoredUsage returns the total byte-seconds that namespaces on one shard stored in each hour from first to last.
// Hours are counted from 1970. The query is internal and not metered.
func (e *Executor) StoredUsage(
	ctx context.Context, tenant tenancy.TenantID, shard shards.ShardID, namespaces []tenancy.NamespaceID, first, last uint64, now time.Time,
) (map[uint64]uint64, error) {
	// steps holds the change from each hour to the next. A decrease wraps around, but the sums are still correct.
	steps := make([]uint64, last+2-first)
	var failed error
	batch := &shards.QueryBatch{
		Tenant: tenant, Consistency: shards.Linearizable, Queries: make([]shards.Query, len(namespaces)),
		Emit: func(_ int, response proto.Message, err error) {
			result, err := as[*internalv1.StoredUsageResponse](response, err)
			if err != nil {
				failed = err
				return
			}
			for _, run := range machine.StoredRuns(result) {
				steps[run.GetStartHour()-first] += run.GetByteSeconds()
				steps[run.GetEndHour()-first] -= run.GetByteSeconds()
			}
		},
	}
	for i, ns := range namespaces {
		batch.Queries[i] = shards.Query{Namespace: ns, Request: &internalv1.StoredUsageRequest{
			StartHour: first, EndHour: last + 1, NowMs: uint64(max(now.UnixMilli(), 0)), Runs: true,
		}}
	}
	if err := e.router.QueryBatch(ctx, shard, batch); err != nil {
		return nil, err
	}
	byHour, stored := make(map[uint64]uint64), uint64(0)
	for i, step := range steps {
		if stored += step; stored != 0 {
			byHour[first+uint64(i)] = stored
		}
	}
	return byHour, failed
}
