package machine

import (
	"iter"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// These are the declarations of the key and lease operations. Each procedure declares its own operations.
//
//nolint:gochecknoglobals // a constant table
var (
	// Get and put are the most frequent requests, so OpOf returns them without a table lookup.
	getOp = procedure.Request(procedure.Declaration[*flotillav1.GetRequest]{
		Key: (*flotillav1.GetRequest).GetKey, Action: tenancy.ActionRead, CheckWithin: hard(mvcc.CheckGet), Reads: true, StoresNothing: true,
		Bytes: func(req *flotillav1.GetRequest) int { return len(req.GetKey()) },
	}, func(_ *flotillav1.GetRequest, answer *flotillav1.GetResponse) procedure.Use {
		return procedure.Use{Returned: bytesOf(answer.GetKv())}
	})
	putOp = procedure.Request(procedure.Declaration[*flotillav1.PutRequest]{
		Key: (*flotillav1.PutRequest).GetKey, Action: tenancy.ActionWrite, CheckWithin: mvcc.CheckPut, Limits: procedure.MaxStored | procedure.History,
		Bytes: func(req *flotillav1.PutRequest) int { return len(req.GetKey()) + len(req.GetValue()) },
	}, func(req *flotillav1.PutRequest, answer *flotillav1.PutResponse) procedure.Use {
		return replaced(req, answer.GetPrevKv())
	})

	operations = procedures.With(
		getOp, putOp,
		procedure.Request(procedure.Declaration[*flotillav1.RangeRequest]{
			Span:   func(req *flotillav1.RangeRequest) tenancy.Span { return spanOf(req.GetKeys()) },
			Action: tenancy.ActionRead, CheckWithin: hard(mvcc.CheckRange), Reads: true, StoresNothing: true,
			Bytes: func(req *flotillav1.RangeRequest) int { return rangeBytes(req.GetKeys()) },
		}, func(_ *flotillav1.RangeRequest, answer *flotillav1.RangeResponse) procedure.Use {
			return procedure.Use{Returned: bytesOf(answer.GetKvs()...)}
		}),
		procedure.Request(procedure.Declaration[*flotillav1.DeleteRequest]{
			Key: (*flotillav1.DeleteRequest).GetKey, Span: targetOf[*flotillav1.DeleteRequest], Action: tenancy.ActionWrite,
			CheckWithin: hard(mvcc.CheckDelete), Bytes: targetBytes[*flotillav1.DeleteRequest], StoresNothing: true, Limits: procedure.History,
		}, func(req *flotillav1.DeleteRequest, answer *flotillav1.DeleteResponse) procedure.Use {
			use := replaced(req, answer.GetPrevKvs()...)
			use.Deleted = answer.GetDeleted()
			return use
		}),
		// This declaration covers only a transaction's key comparisons. Its rate limits and operations have their own
		// declarations: see Parts.
		procedure.Request[*flotillav1.TxnRequest, *flotillav1.TxnResponse](procedure.Declaration[*flotillav1.TxnRequest]{
			Access: func(req *flotillav1.TxnRequest) (compared []procedure.Access) {
				for _, c := range req.GetCompare() {
					if c.GetRateLimit() == nil {
						compared = append(compared, procedure.Access{Action: tenancy.ActionRead, Names: targetOf(c)})
					}
				}
				return compared
			},
			LevelOf:     conditionsLevel,
			CheckWithin: mvcc.CheckTxn, Reads: true, StoresNothing: true, Limits: procedure.MaxStored | procedure.MaxMessages | procedure.History,
			Bytes: func(req *flotillav1.TxnRequest) (bytes int) {
				for _, c := range req.GetCompare() {
					bytes += targetBytes(c) + len(c.GetValue())
				}
				return bytes
			},
		}, nil),
		procedure.Request[*flotillav1.WatchCreate, *flotillav1.WatchResponse](procedure.Declaration[*flotillav1.WatchCreate]{
			Span: targetOf[*flotillav1.WatchCreate], Action: tenancy.ActionWatch,
			CheckWithin: hard(mvcc.CheckWatch), Bytes: targetBytes[*flotillav1.WatchCreate], Reads: true,
		}, nil),
		procedure.Request[*flotillav1.CompactRequest, *flotillav1.CompactResponse](procedure.Declaration[*flotillav1.CompactRequest]{
			Action: tenancy.ActionWrite, CheckWithin: mvcc.CheckCompact, FreesSpace: true, FenceLevel: fenceLevel,
		}, nil),
		// The lease operations below declare no keys. Any key of the namespace can be attached to a lease, so only the shard can
		// check the caller's permissions on those keys (see checkWritable).
		procedure.Request[*flotillav1.GrantLeaseRequest, *flotillav1.GrantLeaseResponse](procedure.Declaration[*flotillav1.GrantLeaseRequest]{
			Action: tenancy.ActionLease, Check: CheckGrantLease, FenceLevel: fenceLevel,
		}, nil),
		procedure.Request[*flotillav1.KeepAliveRequest, *flotillav1.KeepAliveResponse](procedure.Declaration[*flotillav1.KeepAliveRequest]{
			Action: tenancy.ActionLease, Check: CheckKeepAlive, FreesSpace: true,
			Bytes: func(req *flotillav1.KeepAliveRequest) int { return leaseIDBytes * len(req.GetIds()) },
		}, nil),
		procedure.Request[*flotillav1.RevokeLeaseRequest, *flotillav1.RevokeLeaseResponse](procedure.Declaration[*flotillav1.RevokeLeaseRequest]{
			Action: tenancy.ActionLease, Check: CheckRevokeLease, FreesSpace: true, Limits: procedure.History, FenceLevel: fenceLevel, EndsLease: true,
		}, nil),
		procedure.Request(procedure.Declaration[*flotillav1.GetLeaseRequest]{
			Action: tenancy.ActionLease, Check: func(req *flotillav1.GetLeaseRequest) error { return CheckLeaseID(req.GetId()) }, Reads: true,
		}, func(_ *flotillav1.GetLeaseRequest, answer *flotillav1.GetLeaseResponse) procedure.Use {
			bytes := leaseIDBytes
			for _, key := range answer.GetKeys() {
				bytes += len(key)
			}
			return procedure.Use{Returned: bytes}
		}),
		procedure.Request(procedure.Declaration[*flotillav1.ListLeasesRequest]{
			Action: tenancy.ActionLease, Check: checkListLeases, Reads: true,
		}, func(_ *flotillav1.ListLeasesRequest, answer *flotillav1.ListLeasesResponse) procedure.Use {
			return procedure.Use{Returned: leaseIDBytes * len(answer.GetIds())}
		}),
	)
)

// keysID is the ID of keysProcedure.
const keysID = 7

// keysProcedure declares the key operations that are sent as generic procedure calls. To add such an operation, declare it here.
// It needs no command or response field of its own. An operation's number is stored in the log, so it must never change.
func keysProcedure() *procedure.Procedure {
	return &procedure.Procedure{ID: keysID, Ops: []*procedure.Op{
		procedure.Write(procedure.Declaration[*flotillav1.AddRequest]{
			Number: 1, Key: (*flotillav1.AddRequest).GetKey, Action: tenancy.ActionRead | tenancy.ActionWrite, CheckWithin: mvcc.CheckAdd,
			Bytes: func(req *flotillav1.AddRequest) int { return len(req.GetKey()) + leaseIDBytes }, Frequent: true,
		}, onKeys((*mvcc.Transaction).Add)),
		procedure.Read(procedure.Declaration[*flotillav1.GetWithTTLRequest]{
			Number: 2, Key: (*flotillav1.GetWithTTLRequest).GetKey, Action: tenancy.ActionRead,
			Check: func(req *flotillav1.GetWithTTLRequest) error { return checkKey(req.GetKey()) },
			Bytes: func(req *flotillav1.GetWithTTLRequest) int { return len(req.GetKey()) },
		}, getWithTTL),
		procedure.Write(procedure.Declaration[*flotillav1.ExtendTTLRequest]{
			Number: 3, Key: (*flotillav1.ExtendTTLRequest).GetKey, Action: tenancy.ActionRead | tenancy.ActionWrite,
			ReturnsValue: true,
			Check:        checkExtendTTL, FreesSpace: true, // like a lease renewal, so that a nearly full disk ends no session
			Bytes: func(req *flotillav1.ExtendTTLRequest) int { return len(req.GetKey()) },
		}, extendTTL),
	}}
}

// onKeys adapts an mvcc operation to the signature of a procedure's operation.
func onKeys[R, A any](run func(*mvcc.Transaction, R) (A, error)) func(procedure.Tx, R) (A, error) {
	return func(tx procedure.Tx, req R) (A, error) {
		of, _ := tx.(procedureTx)
		return run(of.kv, req)
	}
}

// Requests returns the declarations of all operations that tenants can request.
func Requests() []*procedure.Op { return operations.Requests() }

// OpOf returns the declaration of a request's operation, or nil if tenants cannot request it.
func OpOf(req proto.Message) *procedure.Op {
	switch req.(type) {
	case *flotillav1.GetRequest:
		return getOp
	case *flotillav1.PutRequest:
		return putOp
	default:
		return operations.Op(req)
	}
}

// Parts yields a request and, if it is a transaction, all requests inside it in order. A nested transaction precedes its own
// operations. The Op is nil for an operation that this version does not know.
func Parts(op *procedure.Op, req proto.Message) iter.Seq2[*procedure.Op, proto.Message] {
	return func(yield func(*procedure.Op, proto.Message) bool) {
		if txn, ok := req.(*flotillav1.TxnRequest); yield(op, req) && ok {
			mvcc.VisitInside(txn, func(part proto.Message) bool { return yield(OpOf(part), part) })
		}
	}
}

// ReadOnly reports whether a request can be served without the log. A transaction qualifies if all its operations are reads, and
// it has no rate limit, fence or request ID.
func ReadOnly(op *procedure.Op, req proto.Message) bool {
	for op, part := range Parts(op, req) {
		if txn, ok := part.(*flotillav1.TxnRequest); op == nil || !op.Reads() || ok && (txn.GetRequestId() != "" || txn.GetFence() != nil) {
			return false
		}
	}
	return true
}

// CommandOf wraps a request that is not a procedure call in a command. The command references the request without copying it.
func CommandOf(req proto.Message, limits *tenancy.Limits) *internalv1.Command {
	switch req := req.(type) {
	case *flotillav1.PutRequest: // the most frequent request avoids reflection
		return &internalv1.Command{Operation: &internalv1.Command_Put{Put: req}}
	case *flotillav1.GrantLeaseRequest:
		return &internalv1.Command{Operation: &internalv1.Command_GrantLease{
			GrantLease: &internalv1.GrantLease{Request: req, LeasesMax: uint64(limits.LeasesMax)},
		}}
	default:
		command := &internalv1.Command{}
		mvcc.Choose(command, req)
		return command
	}
}

// hard wraps a validation function so that it uses mvcc.HardLimits instead of the tenant's limits. It is used for requests that
// write no value. Existing keys must stay readable and deletable after a tenant's limit has been lowered.
func hard[R any](check func(R, mvcc.Limits) error) func(R, mvcc.Limits) error {
	return func(req R, _ mvcc.Limits) error { return check(req, mvcc.HardLimits) }
}

// target is a request or comparison that addresses one key or a range.
type target interface {
	GetKey() []byte
	GetRange() *flotillav1.KeyRange
}

func targetOf[R target](req R) tenancy.Span {
	if req.GetRange() == nil {
		return tenancy.OneKey(req.GetKey())
	}
	return spanOf(req.GetRange())
}

// spanOf converts a key range to the span that permissions are checked against. For an empty range, it returns the span of the
// start key alone.
func spanOf(keys *flotillav1.KeyRange) tenancy.Span {
	start, end, empty := mvcc.Bounds(keys)
	if empty {
		return tenancy.OneKey(start)
	}
	return tenancy.Span{Start: start, End: end}
}

func targetBytes[R target](req R) int { return len(req.GetKey()) + rangeBytes(req.GetRange()) }

func rangeBytes(r *flotillav1.KeyRange) int {
	return len(r.GetPrefix()) + len(r.GetStart()) + len(r.GetEnd())
}

// bytesOf returns the total size of the keys and values.
func bytesOf(kvs ...*flotillav1.KeyValue) (bytes int) {
	for _, kv := range kvs {
		bytes += len(kv.GetKey()) + len(kv.GetValue())
	}
	return bytes
}

// replaced returns the metered usage of a write. If the request asked for the previous values, their size counts as returned
// bytes.
func replaced(req interface{ GetPrevKv() bool }, before ...*flotillav1.KeyValue) procedure.Use {
	if !req.GetPrevKv() {
		return procedure.Use{Returned: -1}
	}
	return procedure.Use{Returned: bytesOf(before...)}
}

// listLeasesMax is the maximum number of lease IDs in one response.
const listLeasesMax = 10_000

func checkListLeases(req *flotillav1.ListLeasesRequest) error {
	switch {
	case req.GetAfterId() < 0:
		return &mvcc.InvalidError{Field: "after_id", Message: "must not be negative"}
	case req.GetLimit() > listLeasesMax:
		return &mvcc.TooLargeError{Limit: "list_leases_max", Value: uint64(req.GetLimit()), Max: listLeasesMax}
	case req.GetLimit() == 0:
		req.Limit = listLeasesMax
	}
	return nil
}
