package worstcase_test

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/work"
)

// The rebalance constant is the work limit for reassigning all partitions of the largest work group. That always happens in a single
// step.
const rebalance = 14 * work.SliceUnits

func workGroupCases() []worstCase {
	return []worstCase{
		{
			name: "largest work group", n: 10, full: 999,
			bounds: bounds{
				"SetWorkGroup": rebalance, "JoinWorkGroup": rebalance, "ReleasePartitions": rebalance,
				"LeaveWorkGroup": rebalance, "DeleteWorkGroup": rebalance, "ReportProgress": slice, "AwaitAssignment": slice,
				"GetWorkGroup": slice, "ListWorkGroups": largeSlice, "Txn": request,
			},
			run: func(s *shard, n int) {
				token := s.join("g", n, s.lease())
				s.measure()
				release := &flotillav1.ReleasePartitionsRequest{Name: "g", Token: token}
				for _, p := range call[*flotillav1.AwaitAssignmentResponse](s, &flotillav1.AwaitAssignmentRequest{Name: "g", Token: token}).GetPartitions() {
					release.PartitionTokens = append(release.PartitionTokens, p.GetToken())
				}
				s.do(release, &flotillav1.ReportProgressRequest{Name: "g", Token: token}, &flotillav1.GetWorkGroupRequest{Name: "g"}, &flotillav1.ListWorkGroupsRequest{})
				s.largest(min(n, txnOpsMax), func(int) proto.Message { return release })
				s.do(&flotillav1.JoinWorkGroupRequest{Name: "g", Worker: "last", Lease: 1}, &flotillav1.LeaveWorkGroupRequest{Name: "g", Token: token})
				s.do(&flotillav1.SetWorkGroupRequest{Name: "g", Settings: &flotillav1.WorkGroupSettings{Partitions: 1}}, &flotillav1.DeleteWorkGroupRequest{Name: "g"})
			},
		},
		{
			name: "workers that time out", n: 2, full: 1000,
			bounds: bounds{
				"work group timer: grace period": rebalance, "work group timer: progress": rebalance,
				"ExpireLeases": work.BackgroundUnits + rebalance,
			},
			run: func(s *shard, n int) {
				settings := &flotillav1.WorkGroupSettings{Partitions: 4096, Grace: durationpb.New(time.Second), ProgressWithin: durationpb.New(time.Minute)}
				s.do(&flotillav1.SetWorkGroupRequest{Name: "g", Settings: settings})
				s.do(&flotillav1.LeaveWorkGroupRequest{Name: "g", Token: s.join("g", n, s.lease())})
				s.measure()
				s.pass(time.Minute)
			},
		},
		{
			name: "lease with workers of many groups", n: 1, full: 200, failsBefore: true,
			bounds: bounds{"RevokeLease": inline + rebalance, "work group lease": rebalance, "work group timer: expired workers": rebalance},
			run: func(s *shard, n int) {
				lease := s.lease()
				for i := range n {
					s.join(name(i), 1, lease)
				}
				s.measure()
				s.do(&flotillav1.RevokeLeaseRequest{Id: lease})
			},
		},
		{
			name: "lease with all workers of a group", n: 10, full: 1000,
			bounds: bounds{"RevokeLease": inline + rebalance, "work group lease": rebalance, "work group timer: expired workers": rebalance},
			run: func(s *shard, n int) {
				s.join("g", n, s.lease())
				s.measure()
				s.do(&flotillav1.RevokeLeaseRequest{Id: 1})
			},
		},
	}
}

// join adds n workers to a work group that has the maximum number of partitions. It returns the token of the first worker. That worker
// owns all partitions.
func (s *shard) join(group string, n int, lease int64) uint64 {
	return list(n, func(i int) uint64 {
		req := &flotillav1.JoinWorkGroupRequest{Name: group, Worker: padded(i, 256), Lease: lease, Partitions: 4096}
		return call[*flotillav1.JoinWorkGroupResponse](s, req).GetToken()
	})[0]
}
