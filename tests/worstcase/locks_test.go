package worstcase_test

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
)

func lockCases() []worstCase {
	return []worstCase{
		{
			name: "long wait queue", n: 200, full: 99_000,
			bounds: bounds{
				"AcquireLock": few, "AwaitLock": few, "lock timer: wait timeout": slice, "GetLock": slice, "ListLocks": slice,
				"ReleaseLock": inline, "ForceReleaseLock": inline,
			},
			run: func(s *shard, n int) {
				token := call[*flotillav1.AcquireLockResponse](s, &flotillav1.AcquireLockRequest{Name: "l", Lease: s.lease()}).GetToken()
				s.measure()
				s.readers("l", n)
				s.do(&flotillav1.AcquireLockRequest{Name: "l", Lease: 1, LineUp: true})
				s.readers("l", 100)
				s.do(&flotillav1.AwaitLockRequest{Name: "l", Token: token}, &flotillav1.ReleaseLockRequest{Name: "l", Token: token})
				s.do(&flotillav1.GetLockRequest{Name: "l"}, &flotillav1.ListLocksRequest{}, &flotillav1.ForceReleaseLockRequest{Name: "l"})
				s.pass(2 * time.Minute)
			},
		},
		{
			name: "many candidates", n: 50, full: 9000,
			bounds: bounds{"Campaign": few, "Proclaim": few, "Resign": few, "Leader": few, "AwaitLeadership": few},
			run: func(s *shard, n int) {
				campaign := &flotillav1.CampaignRequest{Name: "e", Lease: s.lease(), LineUp: true, Value: make([]byte, 4096)}
				s.measure()
				token := list(n, func(int) uint64 { return call[*flotillav1.CampaignResponse](s, campaign).GetToken() })[0]
				s.do(&flotillav1.ProclaimRequest{Name: "e", Token: token}, &flotillav1.LeaderRequest{Name: "e"})
				s.do(&flotillav1.AwaitLeadershipRequest{Name: "e", Token: token}, &flotillav1.ResignRequest{Name: "e", Token: token})
			},
		},
		{
			name: "lease with locks that readers wait for", n: 1, full: 200, failsBefore: true,
			bounds: bounds{"RevokeLease": inline, "lock lease": inline, "lock timer: grant": slice},
			run: func(s *shard, n int) {
				holder := s.lease()
				for i := range n {
					s.do(&flotillav1.AcquireLockRequest{Name: name(i), Lease: holder})
					s.readers(name(i), 500)
				}
				s.measure()
				s.do(&flotillav1.RevokeLeaseRequest{Id: holder})
			},
		},
		{
			name: "lease with contended locks", n: 30, full: 10_000,
			bounds: bounds{"RevokeLease": 12 * machine.LeaseKeysMax, "lock lease": few},
			run: func(s *shard, n int) {
				for _, lease := range []int64{s.lease(), s.lease()} {
					for i := range n {
						s.do(&flotillav1.AcquireLockRequest{Name: name(i), Lease: lease, LineUp: true})
					}
				}
				s.measure()
				s.do(&flotillav1.RevokeLeaseRequest{Id: 1})
			},
		},
		{
			name: "lease with the largest leaderships", n: 30, full: 1024,
			bounds: bounds{"RevokeLease": few * machine.LeaseKeysMax, "lock lease": few},
			run: func(s *shard, n int) {
				for _, lease := range []int64{s.lease(), s.lease()} {
					for i := range n {
						s.do(&flotillav1.CampaignRequest{Name: padded(i, 1024), Lease: lease, LineUp: true, Value: make([]byte, 4096)})
					}
				}
				s.measure()
				s.do(&flotillav1.RevokeLeaseRequest{Id: 1})
			},
		},
	}
}

// The readers method adds n waiters for a shared lock. Each waits for up to a minute.
func (s *shard) readers(of string, n int) {
	for i := range n {
		if i%machine.LeaseKeysMax == 0 {
			s.lease()
		}
		s.do(&flotillav1.AcquireLockRequest{Name: of, Lease: s.leases, Shared: true, Wait: durationpb.New(time.Minute)})
	}
}
