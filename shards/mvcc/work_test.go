package mvcc_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/work"
)

// cost runs requests as one transaction with the per-request work limit enabled, and returns the measured cost. To simulate earlier
// work in the same request, the row count starts at rowsBefore.
func (s *space) cost(rowsBefore int, requests ...proto.Message) (work.Cost, error) {
	h := *s.hooks
	h.Work = &work.Meter{Rows: rowsBefore, Limited: true}
	_, err := mvcc.Txn(s.store, &s.state, &h, &flotillav1.TxnRequest{Success: operations(requests...)})
	return h.Work.Cost, err
}

var numberedKeys = &flotillav1.KeyRange{Prefix: b("k")}

func numbered(i int) []byte { return fmt.Appendf(nil, "k%06d", i) }

// numberedSpace returns a namespace with leased keys.
func numberedSpace(t *testing.T, keys, valueBytes int) *space {
	t.Helper()
	s := newSpace()
	for i := range keys {
		s.put(t, &flotillav1.PutRequest{Key: numbered(i), Value: make([]byte, valueBytes), Lease: 7})
	}
	return s
}

func TestCostOfEachKindOfRequest(t *testing.T) {
	t.Parallel()
	const keys, valueBytes = 10, 1000
	type list = []proto.Message
	all := &flotillav1.RangeRequest{Keys: numberedKeys}
	for name, tt := range map[string]struct {
		requests                list
		rows, values, rewritten int
	}{
		"get":             {list{&flotillav1.GetRequest{Key: numbered(0)}}, 1, 1, 0},
		"put":             {list{putOf("new")}, 3, 0, 0},
		"detach":          {list{&flotillav1.PutRequest{Key: numbered(0), IgnoreValue: true}}, 4, 1, valueBytes},
		"range":           {list{all}, 1 + keys, keys, 0},
		"first":           {list{&flotillav1.RangeRequest{Keys: numberedKeys, Limit: 1}}, 3, 1, 0},
		"count":           {list{&flotillav1.RangeRequest{Keys: numberedKeys, CountOnly: true}}, 1 + keys, 0, 0},
		"keys":            {list{&flotillav1.RangeRequest{Keys: numberedKeys, KeysOnly: true}}, 1 + keys, keys, 0},
		"filtered":        {list{&flotillav1.RangeRequest{Keys: numberedKeys, MaxModRevision: 3}}, 1 + keys, keys, 0},
		"old revision":    {list{&flotillav1.RangeRequest{Keys: numberedKeys, Revision: 1}}, 1 + 2*keys, 0, 0},
		"delete":          {list{deleteRange(numberedKeys)}, 1 + 4*keys, 0, 0},
		"delete, re-read": {list{deleteRange(numberedKeys), all, all, deleteRange(numberedKeys)}, 1 + 4*keys, 0, 0},
		"oldest": {
			list{&flotillav1.RangeRequest{Keys: numberedKeys, Limit: 1, SortTarget: flotillav1.SortTarget_SORT_TARGET_CREATE_REVISION}},
			2 + keys, keys + 1, 0,
		},
	} {
		cost, err := numberedSpace(t, keys, valueBytes).cost(0, tt.requests...)
		require.NoError(t, err, name)
		require.Equal(t, []int{tt.rows, tt.values, tt.rewritten}, []int{cost.Rows, cost.ReadBytes / valueBytes, cost.RewrittenBytes}, name)
	}
}

func TestSortedRangeReturnsTheSameValuesWithAndWithoutAKeyLimit(t *testing.T) {
	t.Parallel()
	s := numberedSpace(t, 5, 1000)
	revision := uint64(s.state.Revision)
	s.put(t, &flotillav1.PutRequest{Key: numbered(4)})
	req := &flotillav1.RangeRequest{
		Keys: numberedKeys, Revision: revision, Descending: true, SortTarget: flotillav1.SortTarget_SORT_TARGET_MOD_REVISION,
	}
	want, err := mvcc.Range(s.store, &s.state, req, mvcc.ReadLimits{BytesMax: 2500})
	require.NoError(t, err)
	req.Limit = 3
	got, err := mvcc.Range(s.store, &s.state, req, mvcc.ReadLimits{BytesMax: 2500})
	require.NoError(t, err)
	require.Len(t, got.GetKvs(), 2)
	require.True(t, proto.Equal(want, got))
}

func TestTombstonesCountAsWorkOnlyInReadsOfOldRevisions(t *testing.T) {
	t.Parallel()
	s := numberedSpace(t, mvcc.TxnKeysMax, 1)
	_, err := s.cost(0, deleteRange(numberedKeys))
	require.NoError(t, err, "the largest range of leased keys can be deleted")
	old := &flotillav1.RangeRequest{Keys: numberedKeys, Revision: uint64(s.state.Revision)}
	cost, err := s.cost(0, old)
	require.NoError(t, err)
	require.Equal(t, 1, cost.Rows)

	s.put(t, putOf("other"))
	s.refuses(t, "request_work_max", func() error {
		cost, err = s.cost(work.RequestUnitsMax-1000, putOf("new"), old)
		return err
	})
	require.InDelta(t, work.RequestUnitsMax, cost.Units(), 2, "the scan stops at the limit")
}

func TestWrittenBytesAreLimited(t *testing.T) {
	t.Parallel()
	m := work.Meter{Limited: true}
	m.Write(work.RequestWrittenBytesMax)
	require.NoError(t, mvcc.CheckWork(&m))
	m.Write(1)
	require.ErrorContains(t, mvcc.CheckWork(&m), "request_written_bytes_max")
}

func TestPutWithIgnoreValueCountsTowardTheLimitOnRewrittenBytes(t *testing.T) {
	t.Parallel()
	const keys = 9
	s := numberedSpace(t, keys, mvcc.HardLimits.ValueBytesMax)
	var puts []proto.Message
	for i := range keys {
		puts = append(puts, &flotillav1.PutRequest{Key: numbered(i), IgnoreValue: true})
	}
	s.refuses(t, "request_rewritten_bytes_max", func() error {
		_, err := s.cost(0, puts...)
		return err
	})
}

func TestLookingUpKeyMetadataCostsAFractionOfTheValueSize(t *testing.T) {
	t.Parallel()
	const valueBytes = 160_000
	key := numbered(0)
	for name, request := range map[string]proto.Message{
		"put":    &flotillav1.PutRequest{Key: key},
		"delete": &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: key}},
		"compare": &flotillav1.TxnRequest{Compare: []*flotillav1.Compare{{
			Subject: &flotillav1.Compare_Key{Key: key}, Target: &flotillav1.Compare_Version{Version: 1}, Relation: flotillav1.Compare_RELATION_EQUAL,
		}}},
	} {
		cost, err := numberedSpace(t, 1, valueBytes).cost(0, request)
		require.NoError(t, err, name)
		require.Equal(t, len(key)+valueBytes/16, cost.ReadBytes, name)
	}
}

func TestExemptWorkDoesNotCountTowardTheRequestWorkLimit(t *testing.T) {
	t.Parallel()
	m := work.Meter{Rows: work.RequestUnitsMax + 10, Limited: true, ExemptUnits: 10}
	require.NoError(t, mvcc.CheckWork(&m))
	m.Read(0)
	require.ErrorContains(t, mvcc.CheckWork(&m), "request_work_max")
}
