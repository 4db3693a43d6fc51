package worstcase_test

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

func ttlCases() []worstCase {
	return []worstCase{
		{
			name: "keys that expire together", n: 1000, full: 1_000_000,
			bounds: bounds{"Put": few, "GetWithTTL": few, "ExtendTTL": few, "ExpireLeases": background},
			run: func(s *shard, n int) {
				s.fillWithTTL(n, key)
				s.measure()
				s.do(expiring(key(0), time.Minute), &flotillav1.GetWithTTLRequest{Key: key(1)})
				s.do(&flotillav1.ExtendTTLRequest{Key: key(1), Ttl: durationpb.New(3 * time.Hour)})
				s.pass(2 * time.Hour)
			},
		},
		{
			name: "long keys that expire together", n: 300, full: 100_000,
			bounds: bounds{"ExpireLeases": background},
			run: func(s *shard, n int) {
				s.fillWithTTL(n, func(i int) []byte { return []byte(padded(i, mvcc.HardLimits.KeyBytesMax)) })
				s.measure()
				s.pass(2 * time.Hour)
			},
		},
		{
			name: "deleting keys with a TTL", n: 1000, full: 100_000,
			bounds: bounds{"KeepAlive": 5 * machine.KeepAliveIDsMax, "Delete": 2 * request, "ExpireLeases": background},
			run: func(s *shard, n int) {
				s.leasesMax = 10
				s.fillWithTTL(n, key)
				ids := call[*flotillav1.ListLeasesResponse](s, &flotillav1.ListLeasesRequest{Limit: machine.KeepAliveIDsMax}).GetIds()
				s.measure()
				s.do(&flotillav1.KeepAliveRequest{Ids: ids})
				s.deleteAll()
				s.pass(time.Second)
			},
		},
		{
			name: "messages that follow a key to another lease", n: 100, full: machine.LeaseKeysMax - 2,
			bounds: bounds{"Put": request},
			run: func(s *shard, n int) {
				s.do(expiring(key(0), time.Hour))
				lease := call[*flotillav1.GetResponse](s, &flotillav1.GetRequest{Key: key(0)}).GetKv().GetLease()
				for range n {
					s.do(&flotillav1.SendMessagesRequest{Queue: "q", Messages: []*flotillav1.NewMessage{{AfterLease: lease}}})
				}
				s.do(&flotillav1.PutRequest{Key: key(1), Lease: lease})
				s.measure()
				s.do(expiring(key(0), time.Minute))
			},
		},
	}
}

func expiring(key []byte, ttl time.Duration) *flotillav1.PutRequest {
	return &flotillav1.PutRequest{Key: key, Value: make([]byte, 200), Ttl: durationpb.New(ttl)}
}

// fillWithTTL writes keys that expire in an hour. n must be a multiple of 100.
func (s *shard) fillWithTTL(n int, keyOf func(int) []byte) {
	for first := 0; first < n; first += 100 {
		s.do(txn(100, func(i int) proto.Message { return expiring(keyOf(first+i), time.Hour) }))
	}
}
