package etcd

import (
	"cmp"
	"context"
	"hash/crc32"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/version"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// maintenanceServer serves etcdserverpb.Maintenance for the caller's namespace. Cluster operations are rejected.
type maintenanceServer struct {
	pb.UnimplementedMaintenanceServer
	*Server
}

// storageVersion is the etcd version whose file format snapshots use.
const storageVersion = "3.7.0"

// quotaBytesDefault is etcd's default quota, which Status reports for an unlimited namespace.
const quotaBytesDefault = 2 << 30

// Status implements Maintenance. Sizes are those that count toward the quota. It reports the revision as the Raft
// index, because the real index would reveal how much other namespaces on the shard write.
func (s *maintenanceServer) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	c := callerFrom(ctx)
	state, leader, err := s.exec.StateAndLeader(ctx, c.namespace, shards.Serializable)
	if err != nil {
		return nil, err
	}
	return s.statusOf(c, state, leader), nil
}

// dbSizeMin is the reported size of an empty namespace, because etcdctl divides by the size.
const dbSizeMin = 1

// statusOf builds the status from a namespace's state and the leader that was reported with it.
func (s *Server) statusOf(c *caller, state mvcc.State, leader string) *pb.StatusResponse {
	replica, here := s.node.ShardStatus(c.place.Shard)
	response := &pb.StatusResponse{
		Header: s.header(c, uint64(state.Revision)), Version: version.Version, StorageVersion: storageVersion,
		DbSize: int64(max(state.LiveBytes, dbSizeMin)), DbSizeInUse: int64(state.LiveBytes),
		DbSizeQuota: int64(cmp.Or(c.principal.Limits.StoredBytesMax, quotaBytesDefault)),
		RaftIndex:   uint64(state.Revision), RaftAppliedIndex: uint64(state.Revision), RaftTerm: constantTerm,
		DowngradeInfo: &pb.DowngradeInfo{},
	}
	if here { // prefer the local view, even if another node served the read
		leader = replica.LeaderNode
	}
	if leader != "" {
		response.Leader = memberOf(leader)
	} else {
		response.Errors = append(response.Errors, "etcdserver: no leader")
	}
	if replica.Stale {
		response.Errors = append(response.Errors, "flotilla: stale: no quorum has confirmed this member's data since it started")
	}
	for _, alarm := range s.alarms(c, state) {
		response.Errors = append(response.Errors, alarm.String())
	}
	return response
}

// alarms returns NOSPACE if the disk is nearly full or the caller's namespace has reached its quota.
func (s *Server) alarms(c *caller, state mvcc.State) []*pb.AlarmMember {
	limits := &c.principal.Limits
	full := limits.StoredBytesMax > 0 && state.LiveBytes >= uint64(limits.StoredBytesMax) ||
		limits.KeysMax > 0 && state.Keys >= uint64(limits.KeysMax)
	if !full && !s.node.ReadOnly() {
		return nil
	}
	return []*pb.AlarmMember{{MemberID: s.identity.member, Alarm: pb.AlarmType_NOSPACE}}
}

// Alarm implements Maintenance. Alarms are automatic, so activating one fails and disarming one has no effect.
func (s *maintenanceServer) Alarm(ctx context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	c := callerFrom(ctx)
	state, err := s.exec.State(ctx, c.namespace, shards.Serializable)
	if err != nil {
		return nil, err
	}
	response := &pb.AlarmResponse{Header: s.header(c, uint64(state.Revision))}
	switch r.GetAction() {
	case pb.AlarmRequest_GET:
		for _, alarm := range s.alarms(c, state) {
			if r.GetAlarm() == pb.AlarmType_NONE || r.GetAlarm() == alarm.GetAlarm() {
				response.Alarms = append(response.Alarms, alarm)
			}
		}
	case pb.AlarmRequest_ACTIVATE:
		return nil, status.Error(codes.Unimplemented, "flotilla: clients cannot raise alarms: alarms reflect the state of the node and the namespace")
	case pb.AlarmRequest_DEACTIVATE:
	}
	return response, nil
}

// Defragment implements Maintenance. It does nothing, because the store reclaims space automatically.
func (s *maintenanceServer) Defragment(ctx context.Context, _ *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	return &pb.DefragmentResponse{Header: s.header(callerFrom(ctx), 0)}, nil
}

// Hash implements Maintenance. It hashes the namespace at its latest revision.
func (s *maintenanceServer) Hash(ctx context.Context, _ *pb.HashRequest) (*pb.HashResponse, error) {
	hashed, err := s.HashKV(ctx, new(pb.HashKVRequest))
	if err != nil {
		return nil, err
	}
	return &pb.HashResponse{Header: hashed.GetHeader(), Hash: hashed.GetHash()}, nil
}

// HashKV implements Maintenance. It computes a CRC-32C over the length and encoded KeyValue of each key at a
// revision. The result is the same on every node, but differs from etcd's.
func (s *maintenanceServer) HashKV(ctx context.Context, r *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	c := callerFrom(ctx)
	state, err := s.exec.State(ctx, c.namespace, shards.Linearizable)
	if err != nil {
		return nil, err
	}
	at := revisionOf(r.GetRevision())
	if at == 0 {
		at = uint64(state.Revision)
	}
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	var encoded []byte
	err = s.exec.Pages(ctx, &flotillav1.RangeRequest{Namespace: c.namespace, Revision: at}, func(page *flotillav1.RangeResponse) error {
		for _, kv := range page.GetKvs() {
			var err error
			if encoded, err = (proto.MarshalOptions{Deterministic: true}).MarshalAppend(encoded[:0], keyValue(kv)); err != nil {
				return err
			}
			_, _ = sum.Write([]byte{byte(len(encoded)), byte(len(encoded) >> 8), byte(len(encoded) >> 16)})
			_, _ = sum.Write(encoded)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &pb.HashKVResponse{
		Header: s.header(c, uint64(state.Revision)), Hash: sum.Sum32(), HashRevision: int64(at),
		CompactRevision: compactRevision(state),
	}, nil
}

// compactRevision returns -1 before the first compaction, as etcd does.
func compactRevision(state mvcc.State) int64 {
	if state.CompactRevision == 0 {
		return -1
	}
	return int64(state.CompactRevision)
}

// MoveLeader implements Maintenance. It always fails.
func (*maintenanceServer) MoveLeader(context.Context, *pb.MoveLeaderRequest) (*pb.MoveLeaderResponse, error) {
	return nil, status.Error(codes.Unimplemented, "flotilla: clients cannot move leaders: the cluster places them automatically")
}

// Downgrade implements Maintenance. It always fails.
func (*maintenanceServer) Downgrade(context.Context, *pb.DowngradeRequest) (*pb.DowngradeResponse, error) {
	return nil, status.Error(codes.Unimplemented, "flotilla: clients cannot downgrade the cluster: operators manage its version")
}
