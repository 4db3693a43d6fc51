package host_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
)

// Each page of a range must report the right key count, even though keys are added meanwhile and another namespace has the same keys and
// revisions. Only the first page may scan all keys, even if other nodes serve some pages. To prove this, the test occupies the only
// concurrency slot for long reads, so a later page that scanned all keys would block.
func TestPagedRangeCountsKeysOnlyOnFirstPage(t *testing.T) {
	t.Parallel()
	const keys, limit = 4000, 200
	n := newNode(t, host.Config{LongReadsMax: 1})
	for ns, step := range map[uint64]int{10: 1, 11: 2} {
		for first := 0; first < keys; first += 100 {
			txn := new(flotillav1.TxnRequest)
			for i := first; i < first+100; i += step {
				txn.Success = append(txn.Success, &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Put{
					Put: &flotillav1.PutRequest{Key: fmt.Appendf(nil, "events/%04d", i)},
				}})
			}
			_, err := n.host.Propose(t.Context(), dataShard, "tenant", &internalv1.Command{NamespaceId: ns, Epoch: 1, Operation: &internalv1.Command_Txn{Txn: txn}})
			require.NoError(t, err)
		}
	}
	ask := func(q shards.Query, after *flotillav1.RangeResponse, revision uint64, counted bool) *flotillav1.RangeResponse {
		q.Request = &flotillav1.RangeRequest{
			Keys: &flotillav1.KeyRange{Prefix: []byte("events/"), Start: after.GetNextKey()}, Revision: revision, Limit: limit, CountTotal: counted,
		}
		answer, err := shards.Ask(t.Context(), n.host, dataShard, "lister", shards.Linearizable, q)
		require.NoError(t, err)
		page, ok := answer.(*flotillav1.RangeResponse)
		require.True(t, ok)
		return page
	}
	own := shards.Query{Namespace: 10}
	page := ask(own, nil, 0, true)
	require.EqualValues(t, keys, page.GetCount())
	at := page.GetReadRevision()
	newer := n.put(10, "events/new", "")
	require.EqualValues(t, keys-limit+1, ask(own, page, newer, true).GetCount())
	require.EqualValues(t, (keys-limit)/2, ask(shards.Query{Namespace: 11}, page, at, true).GetCount())

	page = ask(own, nil, at, true) // read the first page again, because the reads above may have evicted its cached count
	end, ok := n.host.HoldTurn("other")
	require.True(t, ok)
	defer end()
	for left := keys - limit; left > 0; left -= limit {
		here := left%(3*limit) == 0
		if page = ask(own, page, at, here); here {
			// Only every third page asks for a count. The other pages simulate pages that another node serves.
			require.EqualValues(t, left, page.GetCount())
		}
		require.Len(t, page.GetKvs(), limit)
	}
	require.False(t, page.GetMore())
}
