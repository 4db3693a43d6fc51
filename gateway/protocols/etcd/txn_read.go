package etcd

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// A transaction's response size is limited to protect other tenants on the shard. A read-only transaction may
// exceed the limit. Its ranges are then paginated at the revision of its comparisons, with the same result.

// readsTooMuch reports whether a transaction was rejected for reading too much.
func readsTooMuch(err error) bool {
	return tooLarge("txn_answer_bytes_max", "txn_keys_max", "sort_keys_max", "sort_bytes_max", "answer_bytes_max")(err)
}

// onlyReads reports whether a transaction contains only ranges, without nesting.
func onlyReads(r *pb.TxnRequest) bool {
	for _, list := range [][]*pb.RequestOp{r.GetSuccess(), r.GetFailure()} {
		for _, op := range list {
			if op.GetRequestRange() == nil {
				return false
			}
		}
	}
	return true
}

// readTxn runs a read-only transaction.
func (s *Server) readTxn(ctx context.Context, c *caller, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	for attempt := 1; ; attempt++ {
		answer, err := s.readTxnOnce(ctx, c, r)
		if as[*mvcc.CompactedError](err) && attempt < restartsMax {
			continue
		}
		return answer, err
	}
}

func (s *Server) readTxnOnce(ctx context.Context, c *caller, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	compared := txnOf(&pb.TxnRequest{Compare: r.GetCompare()})
	compared.Namespace = c.namespace
	response, err := route.Do[*flotillav1.TxnResponse](ctx, s.exec, compared)
	if err != nil {
		return nil, err
	}
	at := int64(response.GetRevision())
	answer := &pb.TxnResponse{Header: s.header(c, response.GetRevision()), Succeeded: response.GetSucceeded()}
	list := r.GetFailure()
	if answer.GetSucceeded() {
		list = r.GetSuccess()
	}
	defer func() { c.answer.whole = 0 }()
	for _, op := range list {
		request := proto.CloneOf(op.GetRequestRange())
		request.Serializable = false
		if request.GetRevision() <= 0 {
			request.Revision = at
		}
		read, err := s.readRange(ctx, c, request, &c.answer)
		if err != nil {
			return nil, err
		}
		read.Header = headerAt(response.GetRevision())
		if c.answer.whole += responseBytes(read); c.answer.tooLarge(0) {
			return nil, errResponseTooLarge
		}
		if err := c.answer.resize(0); err != nil {
			return nil, err
		}
		answer.Responses = append(answer.Responses, &pb.ResponseOp{Response: &pb.ResponseOp_ResponseRange{ResponseRange: read}})
	}
	return answer, nil
}
