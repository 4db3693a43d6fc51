package worstcase_test

import (
	"time"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/work"
)

func keyCases() []worstCase {
	return []worstCase{
		{
			name: "single keys", n: 100, full: 1_000_000,
			bounds: bounds{"Put": few, "Get": few, "Add": few, "Delete": few, "Range": scan},
			run: func(s *shard, n int) {
				s.fill(n, 200, 0)
				s.measure()
				s.do(&flotillav1.PutRequest{Key: key(0), Value: []byte("1")}, &flotillav1.AddRequest{Key: key(0), Delta: 1}, &flotillav1.GetRequest{Key: key(0)})
				s.do(&flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: key(0)}}, &flotillav1.RangeRequest{Keys: allKeys(), CountOnly: true})
			},
		},
		{
			name: "puts that keep large values", n: 4, full: 128, failsBefore: true,
			bounds: bounds{"Txn": 2*work.RequestRewrittenBytesMax/work.UnitBytes + largeSlice},
			run: func(s *shard, n int) {
				s.fill(n, 1<<20, 0)
				s.measure()
				s.attempt(txn(n, func(i int) proto.Message { return &flotillav1.PutRequest{Key: key(i), IgnoreValue: true} }))
			},
		},
		{
			name: "deleting a prefix and compacting it", n: 1000, full: 100_000, failsBefore: true,
			bounds: bounds{"Delete": request, "Compact": few, "PurgeSlice": background},
			run: func(s *shard, n int) {
				s.fill(n, 200, 0)
				s.measure()
				s.do(&flotillav1.CompactRequest{Revision: s.deleteAll()})
				s.repeat(&internalv1.PurgeSlice{EventsMax: 512})
			},
		},
		{
			name: "comparisons over a prefix", n: 500, full: 1_000_000,
			bounds: bounds{"Txn": request},
			run: func(s *shard, n int) {
				s.fill(n, 200, 0)
				s.measure()
				s.attempt(compareAll())
			},
		},
		{
			name: "comparisons over deleted keys", n: 500, full: 100_000,
			bounds: bounds{"Txn": work.EntryUnits},
			run: func(s *shard, n int) {
				s.fill(n, 200, 0)
				s.deleteAll()
				s.measure()
				s.do(compareAll())
			},
		},
	}
}

func leaseCases() []worstCase {
	return []worstCase{
		{
			name: "many leases", n: 400, full: 100_000,
			bounds: bounds{"GrantLease": few, "KeepAlive": 2 * machine.KeepAliveIDsMax, "ListLeases": slice, "ExpireLeases": background},
			run: func(s *shard, n int) {
				ids := list(n, func(i int) int64 {
					s.do(&flotillav1.PutRequest{Key: key(i), Lease: s.lease()})
					return s.leases
				})
				s.measure()
				s.lease()
				s.do(&flotillav1.KeepAliveRequest{Ids: ids[:min(n, machine.KeepAliveIDsMax)]}, &flotillav1.ListLeasesRequest{Limit: 10_000})
				s.pass(2 * time.Hour)
			},
		},
		{
			name: "lease with keys", n: 200, full: 10_000,
			bounds: bounds{"GetLease": slice, "RevokeLease": 8 * machine.LeaseKeysMax},
			run: func(s *shard, n int) {
				s.fill(n, 200, s.lease())
				s.measure()
				s.do(&flotillav1.GetLeaseRequest{Id: 1, Keys: true}, &flotillav1.RevokeLeaseRequest{Id: 1})
			},
		},
		{
			name: "lease with large values", n: 10, full: 10_000,
			bounds: bounds{"RevokeLease": 8 * machine.LeaseKeysMax},
			run: func(s *shard, n int) {
				s.fill(n, 100<<10, s.lease())
				s.measure()
				s.do(&flotillav1.RevokeLeaseRequest{Id: 1})
			},
		},
	}
}

func key(i int) []byte { return []byte(name(i)) }

func allKeys() *flotillav1.KeyRange { return &flotillav1.KeyRange{Prefix: []byte("n")} }

func (s *shard) fill(n, size int, lease int64) {
	value, batch := make([]byte, size), min(txnOpsMax, 1<<20/size)
	for first := 0; first < n; first += batch {
		s.do(txn(min(batch, n-first), func(i int) proto.Message {
			return &flotillav1.PutRequest{Key: key(first + i), Value: value, Lease: lease}
		}))
	}
}

func (s *shard) deleteAll() (revision uint64) {
	return call[*flotillav1.DeleteResponse](s, &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Range{Range: allKeys()}}).GetRevision()
}

func compareAll() *flotillav1.TxnRequest {
	req := txn(1, func(int) proto.Message { return &flotillav1.PutRequest{Key: []byte("done")} })
	req.Compare = list(txnOpsMax, func(int) *flotillav1.Compare {
		return &flotillav1.Compare{
			Subject: &flotillav1.Compare_Range{Range: allKeys()}, Relation: flotillav1.Compare_RELATION_LESS,
			Target: &flotillav1.Compare_ModRevision{ModRevision: 1 << 60},
		}
	})
	return req
}
