package linear

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/ops/clients/verify"
)

// etcd is an etcd v3 client that never retries. After a failure, it sends the next call to another node.
type etcd struct {
	token   string
	conns   []*grpc.ClientConn
	clients []pb.KVClient
	present atomic.Int64 // selects the current node
}

// newEtcd connects to all endpoints and uses the first until it fails. The token has the form <key>@<namespace>. A nil secure
// disables TLS.
func newEtcd(endpoints []string, secure *tls.Config, token string) (*etcd, error) {
	c := &etcd{token: token}
	security := insecure.NewCredentials()
	if secure != nil {
		security = credentials.NewTLS(secure)
	}
	for _, endpoint := range endpoints {
		_, address, _ := strings.Cut(endpoint, "://")
		conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(security), grpc.WithDisableRetry())
		if err != nil {
			return nil, errors.Join(err, c.close())
		}
		c.conns, c.clients = append(c.conns, conn), append(c.clients, pb.NewKVClient(conn))
	}
	return c, nil
}

func (c *etcd) close() error {
	var errs []error
	for _, conn := range c.conns {
		errs = append(errs, conn.Close())
	}
	return errors.Join(errs...)
}

// Ask implements verify.Port.
func (c *etcd) Ask(ctx context.Context, in verify.Input) (verify.Output, error) {
	ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, c.token)
	asked := c.present.Load()
	out, err := askEtcd(ctx, c.clients[int(asked)%len(c.clients)], in)
	if err != nil {
		c.present.CompareAndSwap(asked, asked+1)
	}
	return out, err
}

func askEtcd(ctx context.Context, kv pb.KVClient, in verify.Input) (verify.Output, error) {
	key, value := []byte(verify.KeyName(in.Group, in.Key)), []byte(strconv.Itoa(in.Value))
	putOp := func(key []byte) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value}}}
	}
	switch in.Kind {
	case verify.Get:
		res, err := kv.Range(ctx, &pb.RangeRequest{Key: key})
		return foundAll(in, res.GetKvs(), err)
	case verify.List, verify.Count:
		prefix := verify.GroupPrefix(in.Group)
		res, err := kv.Range(ctx, &pb.RangeRequest{
			Key: []byte(prefix), RangeEnd: []byte(prefix[:len(prefix)-1] + "0"), CountOnly: in.Kind == verify.Count,
		})
		if in.Kind == verify.Count {
			return verify.Output{Count: int(res.GetCount())}, err
		}
		return foundAll(in, res.GetKvs(), err)
	case verify.Put:
		res, err := kv.Put(ctx, &pb.PutRequest{Key: key, Value: value})
		return verify.Output{Revision: uint64(res.GetHeader().GetRevision())}, err
	case verify.PutBoth:
		res, err := kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{putOp(key), putOp([]byte(verify.KeyName(in.Group, in.Other)))}})
		return verify.Output{Revision: uint64(res.GetHeader().GetRevision())}, err
	case verify.Remove:
		res, err := kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: key})
		return verify.Output{Revision: uint64(res.GetHeader().GetRevision()), Count: int(res.GetDeleted())}, err
	default:
		return replaceEtcd(ctx, kv, in, putOp(key))
	}
}

// replaceEtcd performs a compare-and-swap in a transaction. A swap also reads the key if the comparison fails.
func replaceEtcd(ctx context.Context, kv pb.KVClient, in verify.Input, put *pb.RequestOp) (verify.Output, error) {
	key := put.GetRequestPut().GetKey()
	txn := &pb.TxnRequest{
		Compare: []*pb.Compare{{
			Target: pb.Compare_MOD, Result: pb.Compare_EQUAL, Key: key,
			TargetUnion: &pb.Compare_ModRevision{ModRevision: int64(in.Expected)},
		}},
		Success: []*pb.RequestOp{put},
	}
	if in.Kind == verify.Swap {
		txn.Failure = []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}}
	}
	res, err := kv.Txn(ctx, txn)
	switch {
	case err != nil:
		return verify.Output{}, err
	case res.GetSucceeded():
		return verify.Output{Done: true, Revision: uint64(res.GetHeader().GetRevision())}, nil
	case in.Kind == verify.Swap:
		return foundAll(in, res.GetResponses()[0].GetResponseRange().GetKvs(), nil)
	default:
		return verify.Output{}, nil
	}
}

// foundAll converts the result of reading a group of keys.
func foundAll(in verify.Input, kvs []*mvccpb.KeyValue, err error) (verify.Output, error) {
	var out verify.Output
	for _, kv := range kvs {
		key, parseErr := strconv.Atoi(strings.TrimPrefix(string(kv.GetKey()), verify.GroupPrefix(in.Group)))
		value, valueErr := strconv.Atoi(string(kv.GetValue()))
		if err = errors.Join(err, parseErr, valueErr); err != nil {
			return verify.Output{}, err
		}
		if key < 0 || key >= verify.KeysPerGroup {
			return verify.Output{}, fmt.Errorf("%q is none of the keys", kv.GetKey())
		}
		out.Found[key] = verify.Version{Value: value, Count: uint64(kv.GetVersion()), Revision: uint64(kv.GetModRevision())}
	}
	return out, err
}

// Unknown implements verify.Port, and reports whether a failed write may still have been applied. An Unavailable error is a definite
// failure only if it reports no leader, a leader change, a stopped server or a dial error.
func (*etcd) Unknown(err error) bool {
	switch status.Code(err) {
	case codes.Unavailable:
		said := status.Convert(err).Message()
		for _, told := range []error{rpctypes.ErrGRPCNoLeader, rpctypes.ErrGRPCLeaderChanged, rpctypes.ErrGRPCStopped} {
			if said == status.Convert(told).Message() {
				return false
			}
		}
		return !strings.Contains(said, "Error while dialing")
	case codes.DeadlineExceeded, codes.Canceled, codes.Unknown, codes.Internal:
		return true
	default:
		return false
	}
}

// Outage implements verify.Port.
func (*etcd) Outage(err error) bool {
	switch status.Code(err) {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.ResourceExhausted:
		return true
	default:
		return false
	}
}
