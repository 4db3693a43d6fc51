package peer

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// encodeQuery converts a query to its wire format.
func encodeQuery(q *shards.Query) (*internalv1.PeerQuery, error) {
	p := &internalv1.PeerQuery{
		NamespaceId: uint64(q.Namespace), Epoch: q.Epoch, KeysMax: uint64(max(0, q.KeysMax)), BytesMax: uint64(max(0, q.BytesMax)),
	}
	if get, ok := q.Request.(*flotillav1.GetRequest); ok { // get is the most common query, so it is encoded without reflection
		p.Request = &internalv1.PeerQuery_Get{Get: get}
	} else if !mvcc.Choose(p, q.Request) {
		return nil, fmt.Errorf("%T is not a query", q.Request)
	}
	return p, nil
}

// These constants limit the size of one response to a peer, whatever limits the peer asks for. They should be higher than any
// tenant's limits.
const (
	rangeKeysMax  = 1_000_000
	rangeBytesMax = 16 << 20
	leasesMax     = 100_000
)

// decodeQuery decodes a peer's query and enforces the hard limits. It does not trust the peer's checks.
func decodeQuery(p *internalv1.PeerQuery) (shards.Query, error) {
	q := shards.Query{
		Namespace: tenancy.NamespaceID(p.GetNamespaceId()), Epoch: p.GetEpoch(),
		KeysMax: bounded(p.GetKeysMax(), rangeKeysMax), BytesMax: bounded(p.GetBytesMax(), rangeBytesMax),
	}

	q.Request = mvcc.Chosen(p)
	switch req := q.Request.(type) {
	case nil:
		return q, &mvcc.InvalidError{Field: "request", Message: "is not a query that this version knows"}
	case *flotillav1.ListLeasesRequest:
		req.Limit = min(req.GetLimit(), leasesMax)
	case *internalv1.ExportNamespace:
		req.BytesMax = min(req.GetBytesMax(), rangeBytesMax)
	case *internalv1.Call:
		return q, machine.CheckCall(req, true)
	default:
		op := machine.OpOf(req)
		if op == nil { // an internal query, which is validated when it runs
			return q, nil
		}
		if !machine.ReadOnly(op, req) {
			return q, &mvcc.InvalidError{Field: "txn", Message: "must be read-only"}
		}
		return q, op.Check(req)
	}
	return q, nil
}

// bounded returns the requested limit, but no more than the given maximum. A requested limit of 0 means unlimited, so it yields
// the maximum too.
func bounded(asked, most uint64) int {
	if asked == 0 || asked > most {
		return int(most)
	}
	return int(asked)
}

// encodeAnswer encodes a response or an error.
func encodeAnswer(into *internalv1.PeerAnswer, response proto.Message, err error) {
	if err != nil {
		into.Answer = &internalv1.PeerAnswer_Error{Error: encodeError(err)}
		return
	}
	switch r := response.(type) { // the most common responses are encoded without reflection
	case *flotillav1.GetResponse:
		into.Answer = &internalv1.PeerAnswer_Get{Get: r}
	case *flotillav1.PutResponse:
		into.Answer = &internalv1.PeerAnswer_Put{Put: r}
	default:
		if response == nil || !mvcc.Choose(into, response) {
			err := fmt.Errorf("unsupported response type %T", response)
			into.Answer = &internalv1.PeerAnswer_Error{Error: encodeError(err)}
		}
	}
}

// decodeAnswer decodes a response or an error.
func decodeAnswer(node string, p *internalv1.PeerAnswer) (proto.Message, error) {
	switch a := p.GetAnswer().(type) {
	case *internalv1.PeerAnswer_Error:
		return nil, decodeError(node, a.Error)
	case *internalv1.PeerAnswer_Get:
		return a.Get, nil
	case *internalv1.PeerAnswer_Put:
		return a.Put, nil
	}
	answer := mvcc.Chosen(p)
	if ttls, ok := answer.(*internalv1.LeaseTTLsResponse); ok && len(ttls.GetIds()) != len(ttls.GetTtlSeconds()) {
		return nil, fmt.Errorf("node %s returned %d leases with %d TTLs", node, len(ttls.GetIds()), len(ttls.GetTtlSeconds()))
	}
	if answer == nil {
		return nil, fmt.Errorf("node %s sent a response that this version does not support", node)
	}
	return answer, nil
}
