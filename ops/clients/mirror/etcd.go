package mirror

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"net/url"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// EtcdConfig holds the settings for connecting to an etcd cluster.
type EtcdConfig struct {
	// Endpoints are the URLs of the cluster's members, such as http://10.0.0.5:2379.
	Endpoints []string
	// User and Password are empty without authentication.
	User, Password string
	// TLS configures https endpoints. If it is nil, the system's certificate authorities are trusted.
	TLS *tls.Config
}

// Etcd is a Store backed by an etcd cluster.
type Etcd struct {
	conn   *grpc.ClientConn
	kv     pb.KVClient
	leases pb.LeaseClient
	watch  pb.WatchClient
	auth   pb.AuthClient
	user   pb.AuthenticateRequest

	mu sync.Mutex
	// token is the auth token, and is empty before login. open is true if the cluster has authentication disabled.
	token string
	open  bool
}

const (
	// pageBytes is the target size of one page of a range read, and pageKeysMax is the maximum number of keys in a page.
	pageBytes   = 4 << 20
	pageKeysMax = 10_000
	// aliveAfter is how long a connection may be idle before a keepalive ping is sent, and also the timeout of that ping.
	aliveAfter = 10 * time.Second
)

// serviceConfig enables round-robin load balancing, so that a retry goes to another member. It also retries range reads that fail
// with INTERNAL, which is the result of a proxy resetting the stream.
const serviceConfig = `{
	"loadBalancingConfig": [{"round_robin": {}}],
	"methodConfig": [{
		"name": [{"service": "etcdserverpb.KV", "method": "Range"}],
		"retryPolicy": {"maxAttempts": 4, "initialBackoff": "0.1s", "maxBackoff": "1s", "backoffMultiplier": 2, "retryableStatusCodes": ["INTERNAL"]}
	}]
}`

// NewEtcd creates a client. It does not connect until the first call.
func NewEtcd(cfg EtcdConfig) (*Etcd, error) {
	transport := insecure.NewCredentials()
	var members []resolver.Address
	for i, endpoint := range cfg.Endpoints {
		at, err := url.Parse(endpoint)
		if err != nil || at.Host == "" || at.Scheme != "http" && at.Scheme != "https" {
			return nil, fmt.Errorf("invalid etcd endpoint %q: expected a URL such as http://127.0.0.1:2379", endpoint)
		}
		if i > 0 && !strings.HasPrefix(cfg.Endpoints[0], at.Scheme+":") {
			return nil, errors.New("the endpoints must not mix http and https")
		}
		if at.Scheme == "https" {
			transport = credentials.NewTLS(cfg.TLS)
		}
		members = append(members, resolver.Address{Addr: at.Host, ServerName: at.Hostname()})
	}

	known := manual.NewBuilderWithScheme("etcd")
	known.InitialState(resolver.State{Addresses: members})
	e := &Etcd{}
	e.user.Name, e.user.Password = cfg.User, cfg.Password
	conn, err := grpc.NewClient("etcd:///members", grpc.WithResolvers(known), grpc.WithTransportCredentials(transport),
		grpc.WithDefaultServiceConfig(serviceConfig),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: aliveAfter, Timeout: aliveAfter}),
		grpc.WithUnaryInterceptor(e.identify))
	if err != nil {
		return nil, fmt.Errorf("create the etcd client: %w", err)
	}

	e.conn, e.kv, e.leases, e.watch, e.auth = conn, pb.NewKVClient(conn), pb.NewLeaseClient(conn), pb.NewWatchClient(conn), pb.NewAuthClient(conn)
	return e, nil
}

// Close closes the client's connections.
func (e *Etcd) Close() error { return e.conn.Close() }

// identify is a gRPC interceptor that adds the auth token to a call. If the token is rejected, for example because it has
// expired, it logs in again and retries the call once.
func (e *Etcd) identify(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if e.user.GetName() == "" || method == pb.Auth_Authenticate_FullMethodName {
		return call(ctx, method, req, reply, conn, opts...)
	}
	named, err := e.named(ctx)
	if err != nil {
		return err
	}
	err = call(named, method, req, reply, conn, opts...)
	if told := rpctypes.Error(err); status.Code(err) != codes.Unauthenticated && !errors.Is(told, rpctypes.ErrAuthOldRevision) && !errors.Is(told, rpctypes.ErrUserEmpty) {
		return err
	}
	sent, _ := metadata.FromOutgoingContext(named)
	e.forget(sent.Get(rpctypes.TokenFieldNameGRPC))
	if named, err = e.named(ctx); err != nil {
		return err
	}
	return call(named, method, req, reply, conn, opts...)
}

// forget discards a rejected token, unless it was already replaced.
func (e *Etcd) forget(refused []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(refused) == 0 || refused[0] == e.token {
		e.token, e.open = "", false
	}
}

// named returns a context that carries the auth token. It logs in first if there is no token yet.
func (e *Etcd) named(ctx context.Context) (context.Context, error) {
	if e.user.GetName() == "" {
		return ctx, nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.token == "" && !e.open {
		answer, err := e.auth.Authenticate(ctx, &e.user)
		if e.open = errors.Is(rpctypes.Error(err), rpctypes.ErrAuthNotEnabled); err != nil && !e.open {
			return ctx, err
		}
		e.token = answer.GetToken()
	}
	if e.open {
		return ctx, nil
	}
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, e.token), nil
}

// Revision implements Store.
func (e *Etcd) Revision(ctx context.Context, prefix string) (uint64, error) {
	answer, err := e.kv.Range(ctx, &pb.RangeRequest{Key: []byte(anyKey(prefix)), CountOnly: true})
	return uint64(answer.GetHeader().GetRevision()), err
}

// Get implements Store.
func (e *Etcd) Get(ctx context.Context, key string) (*flotilla.KeyValue, error) {
	answer, err := e.kv.Range(ctx, &pb.RangeRequest{Key: []byte(key)})
	if err != nil || len(answer.GetKvs()) == 0 {
		return nil, err
	}
	return keyValue(answer.GetKvs()[0]), nil
}

func keyValue(kv *mvccpb.KeyValue) *flotilla.KeyValue {
	return &flotilla.KeyValue{
		Key: string(kv.GetKey()), Value: kv.GetValue(), CreateRevision: uint64(kv.GetCreateRevision()),
		ModRevision: uint64(kv.GetModRevision()), Version: uint64(kv.GetVersion()), Lease: kv.GetLease(),
	}
}

// rangeOf returns the etcd key range that covers all keys with the prefix.
func rangeOf(prefix string) (start, end []byte) {
	if prefix == "" {
		return []byte{0}, []byte{0} // this is etcd's notation for all keys
	}
	for end = []byte(prefix); len(end) > 0; end = end[:len(end)-1] {
		if last := &end[len(end)-1]; *last < 0xff {
			*last++
			return []byte(prefix), end
		}
	}
	return []byte(prefix), []byte{0}
}

// Range implements Store.
func (e *Etcd) Range(ctx context.Context, prefix string, revision uint64, keysOnly bool) iter.Seq2[*flotilla.KeyValue, error] {
	return func(yield func(*flotilla.KeyValue, error) bool) {
		start, end := rangeOf(prefix)
		// etcd does not limit the size of a response, so start with a small page, and adapt the number of keys per page to the
		// size of the keys and values read so far.
		for limit := 100; ; {
			page, err := e.kv.Range(ctx, &pb.RangeRequest{
				Key: start, RangeEnd: end, Revision: int64(revision), Limit: int64(limit), KeysOnly: keysOnly,
			})
			if err != nil {
				if errors.Is(rpctypes.Error(err), rpctypes.ErrCompacted) {
					err = errCompacted
				}
				yield(nil, err)
				return
			}

			bytes := 1
			for _, kv := range page.GetKvs() {
				bytes += len(kv.GetKey()) + len(kv.GetValue())
				if !yield(keyValue(kv), nil) {
					return
				}
			}

			if !page.GetMore() {
				return
			}
			start = append(page.GetKvs()[len(page.GetKvs())-1].GetKey(), 0)
			limit = min(max(len(page.GetKvs())*pageBytes/bytes, 1), 2*limit, pageKeysMax)
		}
	}
}

// Watch implements Store.
func (e *Etcd) Watch(ctx context.Context, prefix string, from uint64) iter.Seq2[[]*flotilla.Event, error] {
	return func(yield func([]*flotilla.Event, error) bool) {
		if err := e.watchFrom(ctx, prefix, from, func(events []*flotilla.Event) bool { return yield(events, nil) }); err != nil {
			yield(nil, err)
		}
	}
}

// watchFrom watches the prefix from the given revision, and passes each batch of events to the callback. It stops when the
// callback returns false or the watch fails.
func (e *Etcd) watchFrom(ctx context.Context, prefix string, from uint64, take func([]*flotilla.Event) bool) error {
	ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader))
	defer cancel()
	if _, err := e.Revision(ctx, prefix); err != nil { // this also refreshes an expired token
		return err
	}

	ctx, err := e.named(ctx)
	if err != nil {
		return err
	}
	stream, err := e.watch.Watch(ctx)
	if err != nil {
		return err
	}

	start, end := rangeOf(prefix)
	create := &pb.WatchCreateRequest{Key: start, RangeEnd: end, StartRevision: int64(from)}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil && !errors.Is(err, io.EOF) {
		return err
	}

	for {
		answer, err := stream.Recv()
		switch {
		case err != nil:
			return err
		case answer.GetCompactRevision() > 0:
			return errCompacted
		case answer.GetCanceled():
			return status.Error(codes.Unavailable, "etcd canceled the watch: "+answer.GetCancelReason())
		}

		events := make([]*flotilla.Event, 0, len(answer.GetEvents()))
		for _, event := range answer.GetEvents() {
			events = append(events, &flotilla.Event{Deleted: event.GetType() == mvccpb.Event_DELETE, KV: keyValue(event.GetKv())})
		}
		if len(events) > 0 && !take(events) {
			return nil
		}
	}
}

// Write implements Store.
func (e *Etcd) Write(ctx context.Context, changes []*flotilla.Event) error {
	ops := make([]*pb.RequestOp, 0, len(changes))
	for _, c := range changes {
		if c.Deleted {
			ops = append(ops, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(c.KV.Key)}}})
		} else {
			put := &pb.PutRequest{Key: []byte(c.KV.Key), Value: c.KV.Value, Lease: c.KV.Lease}
			ops = append(ops, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
		}
	}
	_, err := e.kv.Txn(ctx, &pb.TxnRequest{Success: ops})
	if errors.Is(rpctypes.Error(err), rpctypes.ErrLeaseNotFound) {
		return errNoLease
	}
	return err
}

// Leases implements Store.
func (e *Etcd) Leases(ctx context.Context) (ids []int64, err error) {
	answer, err := e.leases.LeaseLeases(ctx, new(pb.LeaseLeasesRequest))
	for _, lease := range answer.GetLeases() {
		ids = append(ids, lease.GetID())
	}
	return ids, err
}

// TTL implements Store.
func (e *Etcd) TTL(ctx context.Context, id int64) (time.Duration, error) {
	answer, err := e.leases.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: id})
	if err != nil || answer.GetTTL() < 0 {
		return 0, err
	}
	return time.Duration(answer.GetGrantedTTL()) * time.Second, nil
}

// Grant implements Store.
func (e *Etcd) Grant(ctx context.Context, id int64, ttl time.Duration) error {
	_, err := e.leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: int64(ttl / time.Second)})
	if errors.Is(rpctypes.Error(err), rpctypes.ErrLeaseExist) {
		return nil
	}
	return err
}

// KeepAlive implements Store.
func (e *Etcd) KeepAlive(ctx context.Context, ids []int64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ctx, err := e.named(ctx)
	if err != nil {
		return err
	}

	stream, err := e.leases.LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}

	go func() {
		for _, id := range ids {
			if stream.Send(&pb.LeaseKeepAliveRequest{ID: id}) != nil {
				return // Recv will return the cause of the failure
			}
		}
	}()

	gone := false
	for range ids {
		answer, err := stream.Recv()
		if err != nil {
			return err
		}
		gone = gone || answer.GetTTL() <= 0
	}
	if gone {
		return errNoLease
	}
	return nil
}
