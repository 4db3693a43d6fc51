package etcd

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// These checks run in the same order as in etcd, so that a request with several problems gets the same error.

func checkRange(r *pb.RangeRequest) error {
	if len(r.GetKey()) == 0 {
		return rpctypes.ErrGRPCEmptyKey
	}
	_, orderOK := pb.RangeRequest_SortOrder_name[int32(r.GetSortOrder())]
	_, targetOK := pb.RangeRequest_SortTarget_name[int32(r.GetSortTarget())]
	if !orderOK || !targetOK {
		return rpctypes.ErrGRPCInvalidSortOption
	}
	return nil
}

func checkRangeStream(r *pb.RangeRequest) error {
	if err := checkRange(r); err != nil {
		return err
	}
	if !inDefaultOrder(r) {
		return status.Error(codes.Unimplemented, "RangeStream does not support custom sort orders")
	}
	if hasFilters(r) {
		return status.Error(codes.Unimplemented, "RangeStream does not support revision filters")
	}
	return nil
}

// inDefaultOrder reports whether etcd returns keys in key order without sorting. That includes the order NONE with any target.
func inDefaultOrder(r *pb.RangeRequest) bool {
	return r.GetSortOrder() == pb.RangeRequest_NONE ||
		r.GetSortTarget() == pb.RangeRequest_KEY && r.GetSortOrder() == pb.RangeRequest_ASCEND
}

func hasFilters(r *pb.RangeRequest) bool {
	return r.GetMinModRevision() != 0 || r.GetMaxModRevision() != 0 ||
		r.GetMinCreateRevision() != 0 || r.GetMaxCreateRevision() != 0
}

func checkPut(r *pb.PutRequest) error {
	switch {
	case len(r.GetKey()) == 0:
		return rpctypes.ErrGRPCEmptyKey
	case r.GetIgnoreValue() && len(r.GetValue()) != 0:
		return rpctypes.ErrGRPCValueProvided
	case r.GetIgnoreLease() && r.GetLease() != 0:
		return rpctypes.ErrGRPCLeaseProvided
	}
	return nil
}

func checkDelete(r *pb.DeleteRangeRequest) error {
	if len(r.GetKey()) == 0 {
		return rpctypes.ErrGRPCEmptyKey
	}
	return nil
}

// checkTxn validates a transaction whose lists may each have at most left entries. Duplicate writes are checked later, during admission.
func checkTxn(r *pb.TxnRequest, left int) error {
	longest := max(len(r.GetCompare()), len(r.GetSuccess()), len(r.GetFailure()))
	if longest > left {
		return rpctypes.ErrGRPCTooManyOps
	}
	for _, c := range r.GetCompare() {
		if len(c.GetKey()) == 0 {
			return rpctypes.ErrGRPCEmptyKey
		}
	}
	for _, list := range [][]*pb.RequestOp{r.GetSuccess(), r.GetFailure()} {
		for _, op := range list {
			if err := checkOperation(op, left-longest); err != nil {
				return err
			}
		}
	}
	return nil
}

func checkOperation(op *pb.RequestOp, left int) error {
	switch o := op.GetRequest().(type) {
	case *pb.RequestOp_RequestRange:
		return checkRange(o.RequestRange)
	case *pb.RequestOp_RequestPut:
		return checkPut(o.RequestPut)
	case *pb.RequestOp_RequestDeleteRange:
		return checkDelete(o.RequestDeleteRange)
	case *pb.RequestOp_RequestTxn:
		return checkTxn(o.RequestTxn, left)
	default:
		return rpctypes.ErrGRPCKeyNotFound // etcd returns this error for an empty operation
	}
}

const (
	// writeBytesDefault is the etcd limit on the size of a write. It applies unless the tenant may store larger values.
	writeBytesDefault = 3 << 19
	// writeOverheadBytes is about what etcd adds to a write before it compares its
	// size with the limit.
	writeOverheadBytes = 20
)

// checkSize rejects writes that etcd would consider too large. If the tenant may store larger values, only its own limits
// apply. JSON callers get the same error at every size, because many would retry the HTTP status of the transport error.
func checkSize(c *caller, r proto.Message) error {
	if c.principal.Limits.ValueBytesMax > writeBytesDefault {
		return nil
	}
	const received = writeBytesDefault + recvOverheadBytes
	switch size := proto.Size(r); {
	case size > received && !c.answer.asJSON: // in etcd, the gRPC transport rejects this size
		return status.Errorf(codes.ResourceExhausted, "grpc: received message larger than max (%d vs. %d)", size, received)
	case size+writeOverheadBytes > writeBytesDefault:
		return rpctypes.ErrGRPCRequestTooLarge
	}
	return nil
}
