package node

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/peer"
	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/node/links"
	"github.com/flotillakv/flotilla/ops/version"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// helloTimeout limits one Hello call.
	helloTimeout = 3 * time.Second
	// helloFanOutMax limits the number of nodes that helloAll calls.
	helloFanOutMax = 16
	// Retries use exponential backoff with full jitter.
	retryDelayMin = 50 * time.Millisecond
	retryDelayMax = 2 * time.Second
)

// peerClient finds and calls other nodes. It works before the catalog is available.
type peerClient struct {
	*localNode
	ports *ports
	auth  *peerAuth
	links *links.Monitor

	announced announcements
	// startupResponses has the responses of the nodes that were reachable at startup.
	startupResponses []*internalv1.HelloResponse
	// announces is set once the node knows that it is not a clone, and may announce its addresses.
	announces bool
	// bootTimeMs lets other nodes order two processes of this node.
	bootTimeMs uint64
	pool       *peer.Pool // nil on a standalone node
}

// record describes this process to other nodes and to the catalog.
func (c *peerClient) record() *internalv1.NodeRecord {
	record := &internalv1.NodeRecord{
		Name: c.cfg.Name, Region: c.cfg.Region, Zone: c.cfg.Zone, BootId: c.bootID, BootTimeMs: c.bootTimeMs,
		Version: version.String(), Level: machine.Level, Hosts: c.cfg.hosts(), Pushes: !c.cfg.Push.Off,
		RootKeyIds: c.rootKeys.IDs(), LostRootKeyId: c.cfg.LostRootKey, JoinSecret: c.auth.describe(),
	}
	record.Certificates = c.ports.certs.fingerprints()
	for _, p := range c.ports.open {
		if p.publish != nil {
			p.publish(record, p)
		}
	}
	return record
}

// hello requests the identity of the node at a peer address, and exchanges announcements with it.
func (c *peerClient) hello(ctx context.Context, address string) (*internalv1.HelloResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()
	request := &internalv1.HelloRequest{BootId: c.bootID}
	if c.dir != nil {
		request.NodeId, request.ClusterId = c.id(), c.clusterID()
	}
	if c.announces {
		request.Node = c.record()
	}
	response, err := c.callHello(ctx, address, request)
	if err != nil {
		return nil, fmt.Errorf("identify the node at %s: %w", address, err)
	}
	if c.dir != nil && response.GetClusterId() == c.clusterID() {
		c.addAnnouncement(response.GetNodeId(), response.GetNode())
		for id, record := range response.GetSeen() {
			if id != c.id() {
				c.addAnnouncement(id, record)
			}
		}
	}
	return response, nil
}

// callHello calls Hello with TLS. If the cluster may be below LevelJoinSecret, it tries plaintext next.
func (c *peerClient) callHello(ctx context.Context, address string, request *internalv1.HelloRequest) (*internalv1.HelloResponse, error) {
	cfg, plaintext, err := c.auth.helloSecurity()
	if err != nil {
		return nil, err
	}
	call := func(client internalv1grpc.MembershipServiceClient) (*internalv1.HelloResponse, error) {
		return client.Hello(ctx, request)
	}
	response, err := callAddress(c, address, cfg, call)
	if err != nil && plaintext {
		if older, plainErr := callAddress(c, address, nil, call); plainErr == nil && older.GetLevel() < machine.LevelJoinSecret {
			return older, nil
		}
	}
	return response, err
}

// dial connects to a peer address without checking which node is there, because the directory may be stale. It uses plaintext if cfg
// is nil.
func (c *peerClient) dial(address string, cfg *tls.Config) (*grpc.ClientConn, error) {
	security := insecure.NewCredentials()
	if cfg != nil {
		security = credentials.NewTLS(c.guard.Bind(cfg, nil)) // the connection lasts for only one call
	}
	dialer := net.Dialer{Timeout: helloTimeout}
	if from := sourceIP(c.cfg.ListenPeer); from != nil {
		dialer.LocalAddr = &net.TCPAddr{IP: from}
	}
	return grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(security),
		grpc.WithContextDialer(func(ctx context.Context, target string) (net.Conn, error) {
			return c.connect(ctx, &dialer, target)
		}),
	)
}

// helloAll calls hello on up to helloFanOutMax random addresses. It omits this node's own response.
func (c *peerClient) helloAll(ctx context.Context, addresses []string) (found []*internalv1.HelloResponse, failed error) {
	asked := make([]string, 0, helloFanOutMax)
	for _, i := range rand.Perm(len(addresses)) { //nolint:gosec // it only spreads the load
		if len(asked) < helloFanOutMax {
			asked = append(asked, addresses[i])
		}
	}
	slices.Sort(asked) // a stable order lets retry recognize repeated errors
	responses := make([]*internalv1.HelloResponse, len(asked))
	errs := make([]error, len(asked))
	var calls sync.WaitGroup
	for i, address := range asked {
		calls.Go(func() { responses[i], errs[i] = c.hello(ctx, address) })
	}
	calls.Wait()
	for _, response := range responses {
		if response != nil && response.GetBootId() != c.bootID {
			found = append(found, response)
		}
	}
	return found, errors.Join(errs...)
}

// helloEach is like helloAll, but calls every address. A node that does not respond counts as absent.
func (c *peerClient) helloEach(ctx context.Context, addresses []string) (found []*internalv1.HelloResponse) {
	for batch := range slices.Chunk(addresses, helloFanOutMax) {
		responses, _ := c.helloAll(ctx, batch)
		found = append(found, responses...)
	}
	return found
}

// permanentError makes retry give up.
type permanentError struct{ err error }

func (e *permanentError) Error() string { return e.err.Error() }
func (e *permanentError) Unwrap() error { return e.err }

func permanent(err error) error { return &permanentError{err} }

// retryWarnAfter is when retry starts to log warnings. Early failures are normal if nodes start together.
const retryWarnAfter = 5 * time.Second

// retry calls attempt until it succeeds, returns a permanent error, or ctx is done. It logs each new error.
func retry(ctx context.Context, log *slog.Logger, what string, attempt func(context.Context) error) error {
	backoff := pacing.Backoff{First: retryDelayMin, Max: retryDelayMax}
	logged, began := "", time.Now()
	level := slog.LevelInfo
	for n := 0; ; n++ {
		err := attempt(ctx)
		if err == nil {
			return nil
		}
		if last, ok := errors.AsType[*permanentError](err); ok {
			return last.err
		}
		if level < slog.LevelWarn && time.Since(began) > retryWarnAfter {
			level, logged = slog.LevelWarn, ""
		}
		if reason := err.Error(); reason != logged && ctx.Err() == nil {
			logged = reason
			log.Log(ctx, level, what+" failed; will retry", "err", err) //nolint:sloglint // one of a few constants
		}
		if !pacing.Sleep(ctx, pacing.FullJitter(backoff.Delay(n))) {
			return fmt.Errorf("%w: %w", context.Cause(ctx), err)
		}
	}
}

// refreshDirectory merges the directories and addresses of other nodes into the local ones.
func (c *peerClient) refreshDirectory(ctx context.Context) ([]*internalv1.HelloResponse, error) {
	found, err := c.helloAll(ctx, c.knownAddresses())
	for _, other := range found {
		if other.GetClusterId() == c.clusterID() {
			c.directory.Seed(other.GetDirectory())
		}
	}
	if len(c.directory.Hosts(shards.SystemShard)) == 0 && !c.dir.HasReplica(shards.SystemShard, shards.FirstReplica) {
		return nil, errors.Join(errors.New("no reachable node knows where the catalog is"), err)
	}
	return found, nil
}

// queryReplica implements host.Asker.
func (c *peerClient) queryReplica(ctx context.Context, node string, shard shards.ShardID, request proto.Message) (proto.Message, error) {
	return shards.Ask(ctx, remoteNode{c.pool, node}, shard, tenancy.SystemTenant, shards.Linearizable, shards.Query{Request: request})
}

// knownAddresses returns the Join addresses and the peer addresses of all other known nodes.
func (c *peerClient) knownAddresses() []string {
	addresses := append([]string(nil), c.cfg.Join...)
	for id, record := range c.directory.Nodes() {
		if id != c.id() && c.peerAddress(id) != "" &&
			record.GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
			addresses = append(addresses, c.peerAddress(id))
		}
	}
	return addresses
}

// newPool returns a connection pool that outlives ctx, and must be closed. leader is peer.PoolConfig.Leader, and may be nil.
func (c *peerClient) newPool(ctx context.Context, leader func(shards.ShardID) string) *peer.Pool {
	return peer.NewPool(context.WithoutCancel(ctx), peer.PoolConfig{
		ClusterID: c.clusterID(), Address: c.peerAddress, TLS: c.auth.policy, Log: c.log,
		Source: sourceIP(c.cfg.ListenPeer), Dial: c.connect, Revocations: c.guard, Leader: leader,
	})
}

// remoteNode queries the replicas of another node.
type remoteNode struct {
	pool *peer.Pool
	id   string
}

// QueryBatch implements shards.Querier.
func (o remoteNode) QueryBatch(ctx context.Context, shard shards.ShardID, b *shards.QueryBatch) error {
	return o.pool.QueryBatch(ctx, o.id, shard, b)
}

// callPeer calls another node's membership service over a temporary connection.
func callPeer[R any](c *peerClient, id string, call func(internalv1grpc.MembershipServiceClient) (R, error)) (response R, err error) {
	address := c.peerAddress(id)
	if address == "" {
		return response, &shards.UnreachableError{Node: id}
	}
	return callAddress(c, address, c.auth.policy.Client(), call)
}

// callAddress calls the membership service at a peer address over a temporary connection.
func callAddress[R any](c *peerClient, address string, cfg *tls.Config, call func(internalv1grpc.MembershipServiceClient) (R, error)) (response R, err error) {
	conn, err := c.dial(address, cfg)
	if err != nil {
		return response, fmt.Errorf("connect to %s: %w", address, err)
	}
	defer func() { _ = conn.Close() }() // the call is complete
	return call(internalv1grpc.NewMembershipServiceClient(conn))
}
