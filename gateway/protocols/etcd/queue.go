package etcd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/watch"
)

// An etcd lock or election is a queue of keys in creation order, whose first key is the holder or leader. Clients
// also join these queues directly (clientv3/concurrency), so the layout must match: keys are <name>/<hexadecimal
// lease ID>, and each waits for its predecessor.

// sessionTTLSeconds is the TTL of the lease granted to a caller without one.
const sessionTTLSeconds = 60

// queues joins and watches queues for one caller.
type queues struct{ *Server }

func (q queues) kv() *kvServer { return &kvServer{Server: q.Server} }

// session returns the caller's lease, or grants a new one.
func (q queues) session(ctx context.Context, lease int64) (int64, error) {
	if lease != 0 {
		return lease, nil
	}
	granted, err := (&leaseServer{Server: q.Server}).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: sessionTTLSeconds})
	return granted.GetID(), err
}

func queuePrefix(name []byte) []byte { return append(append([]byte{}, name...), '/') }

func placeKey(name []byte, lease int64) []byte {
	return strconv.AppendInt(queuePrefix(name), lease, 16)
}

// place is a caller's position in a queue. Calls with the same lease, such as a call and its retry, share one key.
type place struct {
	key    []byte
	prefix []byte
	// revision is the key's create revision, and written is the revision at which this call wrote it.
	revision, written int64
	header            *pb.ResponseHeader
}

// join joins a queue, or returns the lease's existing position. An existing key is written again, with the new value unless
// keepValue is set, so that leave can tell which call joined last.
//
// The writes are not canceled with ctx. They could still be applied then, and the caller would have no position to leave.
func (q queues) join(ctx context.Context, name []byte, lease int64, value []byte, keepValue bool) (*place, error) {
	p := &place{key: placeKey(name, lease), prefix: queuePrefix(name)}
	createOr := func(otherwise ...*pb.RequestOp) (*pb.TxnResponse, error) {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		return q.kv().Txn(context.WithoutCancel(ctx), &pb.TxnRequest{
			Compare: []*pb.Compare{createdAt(p.key, 0)},
			Success: []*pb.RequestOp{putOperation(&pb.PutRequest{Key: p.key, Value: value, Lease: lease})},
			Failure: otherwise,
		})
	}
	// The first transaction leaves an existing key alone. If the node or the shard has stalled, the client may have canceled this call
	// long ago, and the key may belong to its retry. The cancellation arrives while the transaction commits.
	response, err := createOr()
	if err == nil && !response.GetSucceeded() {
		response, err = createOr(putOperation(&pb.PutRequest{Key: p.key, Value: value, Lease: lease, IgnoreValue: keepValue, PrevKv: true}))
	}
	if err != nil {
		return nil, err
	}
	p.header = response.GetHeader()
	p.revision, p.written = p.header.GetRevision(), p.header.GetRevision()
	if !response.GetSucceeded() {
		p.revision = response.GetResponses()[0].GetResponsePut().GetPrevKv().GetCreateRevision()
		p.header.Revision-- // etcd reports the revision at which it found the key, before any write
	}
	return p, nil
}

// leave removes the key of a failed call, unless another call with the same lease may rely on it. That is so if one has joined
// later, or if one joined earlier and the key is first: that call may have reported success.
//
// If leave fails, the key stays until its lease ends.
func (q queues) leave(ctx context.Context, p *place) {
	remove := deleteOperation(p.key)
	if p.written != p.revision {
		noneAhead := &pb.Compare{
			Key: p.prefix, RangeEnd: prefixEnd(p.prefix), Target: pb.Compare_CREATE, Result: pb.Compare_GREATER,
			TargetUnion: &pb.Compare_CreateRevision{CreateRevision: p.revision - 1},
		}
		remove = &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{
			RequestTxn: &pb.TxnRequest{Compare: []*pb.Compare{noneAhead}, Failure: []*pb.RequestOp{remove}},
		}}
	}
	joinedLast := &pb.Compare{
		Key: p.key, Target: pb.Compare_MOD, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_ModRevision{ModRevision: p.written},
	}
	_, _ = q.kv().Txn(context.WithoutCancel(ctx), &pb.TxnRequest{Compare: []*pb.Compare{joinedLast}, Success: []*pb.RequestOp{remove}})
}

func createdAt(key []byte, revision int64) *pb.Compare {
	return &pb.Compare{
		Key: key, Target: pb.Compare_CREATE, Result: pb.Compare_EQUAL,
		TargetUnion: &pb.Compare_CreateRevision{CreateRevision: revision},
	}
}

func putOperation(put *pb.PutRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
}

func deleteOperation(key []byte) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}}
}

// read reads keys that are not sent to the caller.
func (q queues) read(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	c := callerFrom(ctx)
	hold := q.resolver.newHold(c.principal)
	defer hold.Release()
	return q.readRange(ctx, c, r, &hold)
}

// waitFirst blocks until no key is ahead of p. It then reports whether p is still in the queue: its lease may have ended in the
// meantime, in which case a later caller is first.
func (q queues) waitFirst(ctx context.Context, p *place) (first bool, header *pb.ResponseHeader, err error) {
	if err := q.waitForPredecessors(ctx, p); err != nil {
		return false, nil, err
	}
	own, err := q.read(ctx, &pb.RangeRequest{Key: p.key, KeysOnly: true})
	if err == nil {
		err = ctx.Err() // a read can succeed after the caller has disconnected
	}
	return len(own.GetKvs()) > 0 && own.GetKvs()[0].GetCreateRevision() == p.revision, own.GetHeader(), err
}

func (q queues) waitForPredecessors(ctx context.Context, p *place) error {
	for {
		before, err := q.read(ctx, &pb.RangeRequest{
			Key: p.prefix, RangeEnd: prefixEnd(p.prefix), MaxCreateRevision: p.revision - 1, KeysOnly: true,
			SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_DESCEND, Limit: 1,
		})
		if err != nil || len(before.GetKvs()) == 0 {
			return err
		}
		if err := q.waitDeleted(ctx, before.GetKvs()[0].GetKey(), before.GetHeader().GetRevision()); err != nil {
			return err
		}
	}
}

// prefixEnd is the end of the range of keys with a prefix that ends with '/'.
func prefixEnd(prefix []byte) []byte {
	end := append([]byte{}, prefix...)
	end[len(end)-1]++
	return end
}

// first is the first key of a queue, nil if it is empty.
func (q queues) first(ctx context.Context, name []byte) (*mvccpb.KeyValue, *pb.ResponseHeader, error) {
	prefix := queuePrefix(name)
	response, err := q.read(ctx, &pb.RangeRequest{
		Key: prefix, RangeEnd: prefixEnd(prefix),
		SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_ASCEND, Limit: 1,
	})
	if err != nil || len(response.GetKvs()) == 0 {
		return nil, response.GetHeader(), err
	}
	return response.GetKvs()[0], response.GetHeader(), nil
}

// waitDeleted blocks until the key is deleted at or after a revision.
func (q queues) waitDeleted(ctx context.Context, key []byte, from int64) error {
	return intercept.Block(ctx, len(key), func(ctx context.Context) error {
		return q.follow(ctx, &flotillav1.WatchCreate{
			Target: &flotillav1.WatchCreate_Key{Key: key}, StartRevision: uint64(from), NoPut: true,
		}, func(*watch.Event) (bool, error) { return true, nil })
	})
}

// follow calls visit with each event of a watch until it is done.
func (q queues) follow(ctx context.Context, create *flotillav1.WatchCreate, visit func(*watch.Event) (done bool, err error)) error {
	c := callerFrom(ctx)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watches := q.exec.NewWatches(ctx, watch.StreamConfig{StillValid: q.resolver.auth.StillValid}) // checked before each event
	defer watches.Close()
	watches.AllowStale = !requiresLeader(ctx)
	create.Namespace = c.namespace
	watches.Create(ctx, create)
	var answers []watch.Answer
	for {
		var err error
		if answers, err = watches.Next(ctx, answers[:0]); err != nil {
			return err
		}
		for i := range answers {
			if answers[i].Canceled {
				return answers[i].Err
			}
			for _, event := range answers[i].Events {
				if done, err := visit(event); done || err != nil {
					return err
				}
			}
		}
	}
}

// These errors match etcd's. Its lock and election services are internal clients, and drop error codes.
var (
	errSessionExpired   = status.Error(codes.Unknown, "mutex: session is expired")
	errNotLeader        = status.Error(codes.Unknown, "election: not leader")
	errNoLeader         = status.Error(codes.Unknown, "election: no leader")
	errMissingLeaderKey = status.Error(codes.Unknown, `"leader" field must be provided`)
)

// withoutCode drops an error's code, as those services do.
func withoutCode(err error) error {
	if err == nil || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	told, fault := toStatus(err)
	if fault {
		return fmt.Errorf("queue of keys: %w", err)
	}
	kept := []codes.Code{codes.Unknown, codes.Canceled, codes.DeadlineExceeded, codes.Unavailable}
	if slices.Contains(kept, status.Code(told)) {
		return told
	}
	return status.Error(codes.Unknown, rpctypes.ErrorDesc(told))
}
