package node

import (
	"context"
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

	"github.com/flotillakv/flotilla/gateway/peer"
	"github.com/flotillakv/flotilla/ops/version"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// helloTimeout is how long another node may take to say who it is.
	helloTimeout = 3 * time.Second
	// meetMax bounds how many nodes are asked at once.
	meetMax = 16
	// Waits between attempts, with full jitter under a bound that doubles.
	againFirst = 50 * time.Millisecond
	againMax   = 2 * time.Second
)

// peerClient finds and calls other nodes. It works before the catalog is available.
type peerClient struct {
	*localNode
	ports *ports

	seen seen
	// met has the responses of the nodes that were reachable at startup.
	met []*internalv1.HelloResponse
	// introduces is set once the node knows that it is not a clone, and may announce its addresses.
	introduces bool
	// bootTimeMs lets other nodes order two processes of this node.
	bootTimeMs uint64
	pool       *peer.Pool // nil on a standalone node
}

// record describes this process to other nodes and to the catalog.
func (c *peerClient) record() *internalv1.NodeRecord {
	record := &internalv1.NodeRecord{
		Name: c.cfg.Name, Zone: c.cfg.Zone, BootId: c.bootID, BootTimeMs: c.bootTimeMs,
		Version: version.String(), Level: machine.Level, Hosts: c.cfg.hosts(),
	}
	for _, p := range c.ports.open {
		if p.publish != nil {
			p.publish(record, p)
		}
	}
	return record
}

// hello asks whoever is at a peer address who it is.
func (c *peerClient) hello(ctx context.Context, address string) (*internalv1.HelloResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()
	conn, err := c.dial(address)
	if err != nil {
		return nil, fmt.Errorf("ask %s who it is: %w", address, err)
	}
	defer func() { _ = conn.Close() }() // what it was for has been answered
	request := &internalv1.HelloRequest{BootId: c.bootID}
	if c.dir != nil {
		request.NodeId, request.ClusterId = c.id(), c.clusterID()
	}
	if c.introduces {
		request.Node = c.record()
	}
	response, err := internalv1grpc.NewMembershipServiceClient(conn).Hello(ctx, request)
	if err != nil {
		return nil, fmt.Errorf("ask %s who it is: %w", address, err)
	}
	if c.dir != nil && response.GetClusterId() == c.clusterID() {
		c.noteSeen(response.GetNodeId(), response.GetNode())
		for id, said := range response.GetSeen() {
			if id != c.id() {
				c.noteSeen(id, said)
			}
		}
	}
	return response, nil
}

// dial connects to a peer address, before the directory can be trusted to say
// whose it is.
func (c *peerClient) dial(address string) (*grpc.ClientConn, error) {
	security := insecure.NewCredentials()
	if cfg := c.ports.get(peerListener).clientTLS; cfg != nil {
		security = credentials.NewTLS(cfg)
	}
	dialer := net.Dialer{Timeout: helloTimeout}
	if from := source(c.cfg.ListenPeer); from != nil {
		dialer.LocalAddr = &net.TCPAddr{IP: from}
	}
	return grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(security),
		grpc.WithContextDialer(func(ctx context.Context, target string) (net.Conn, error) {
			return c.cfg.System.Dial(ctx, &dialer, target)
		}),
	)
}

// meet asks up to meetMax of the addresses, which of them is chance, and returns
// those that answer, this node itself left out, and why the others did not.
func (c *peerClient) meet(ctx context.Context, addresses []string) (found []*internalv1.HelloResponse, failed error) {
	asked := make([]string, 0, meetMax)
	for _, i := range rand.Perm(len(addresses)) { //nolint:gosec // it spreads the asking, and guards nothing
		if len(asked) < meetMax {
			asked = append(asked, addresses[i])
		}
	}
	slices.Sort(asked) // so that what goes wrong is told in one order, and logged once
	responses := make([]*internalv1.HelloResponse, len(asked))
	errs := make([]error, len(asked))
	var asking sync.WaitGroup
	for i, address := range asked {
		asking.Go(func() { responses[i], errs[i] = c.hello(ctx, address) })
	}
	asking.Wait()
	for _, response := range responses {
		if response != nil && response.GetBootId() != c.bootID {
			found = append(found, response)
		}
	}
	return found, errors.Join(errs...)
}

// finalError ends a loop of attempts.
type finalError struct{ err error }

func (e *finalError) Error() string { return e.err.Error() }
func (e *finalError) Unwrap() error { return e.err }

func final(err error) error { return &finalError{err} }

// againQuiet is for how long attempts may fail before a warning is logged: nodes that
// start together wait for each other.
const againQuiet = 5 * time.Second

// again makes attempts until one succeeds, fails for good, or ctx ends. Of what
// goes wrong it tells each new reason.
func again(ctx context.Context, log *slog.Logger, what string, attempt func(context.Context) error) error {
	wait, told, began := againFirst, "", time.Now()
	level := slog.LevelInfo
	for {
		err := attempt(ctx)
		if err == nil {
			return nil
		}
		if last, ok := errors.AsType[*finalError](err); ok {
			return last.err
		}
		if level < slog.LevelWarn && time.Since(began) > againQuiet {
			level, told = slog.LevelWarn, ""
		}
		if reason := err.Error(); reason != told && ctx.Err() == nil {
			told = reason
			log.Log(ctx, level, what+" does not work yet, and is tried again", "err", err) //nolint:sloglint // one of a few constants
		}
		timer := time.NewTimer(rand.N(wait)) //nolint:gosec // spreads attempts, guards nothing
		wait = min(2*wait, againMax)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return fmt.Errorf("%w: %w", context.Cause(ctx), err)
		}
	}
}

// askAround takes over what other nodes know of the cluster, and where they are.
func (c *peerClient) askAround(ctx context.Context) ([]*internalv1.HelloResponse, error) {
	found, err := c.meet(ctx, c.others())
	for _, other := range found {
		if other.GetClusterId() == c.clusterID() {
			c.directory.Seed(other.GetDirectory())
		}
	}
	if len(c.directory.Hosts(shards.SystemShard)) == 0 && !c.dir.HasReplica(shards.SystemShard, shards.FirstReplica) {
		return nil, errors.Join(errors.New("no node that answers knows where the catalog is"), err)
	}
	return found, nil
}

// askReplica implements host.Asker.
func (c *peerClient) askReplica(ctx context.Context, node string, shard shards.ShardID, request proto.Message) (proto.Message, error) {
	return shards.Ask(ctx, otherNode{c.pool, node}, shard, tenancy.SystemTenant, shards.Linearizable, shards.Query{Request: request})
}

// others are the peer addresses of all other nodes that are known of.
func (c *peerClient) others() []string {
	addresses := append([]string(nil), c.cfg.Join...)
	for id, record := range c.directory.Nodes() {
		if id != c.id() && c.peerAddress(id) != "" &&
			record.GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
			addresses = append(addresses, c.peerAddress(id))
		}
	}
	return addresses
}

// newPool makes the connections to other nodes. They last until the pool is closed.
func (c *peerClient) newPool(ctx context.Context) *peer.Pool {
	return peer.NewPool(context.WithoutCancel(ctx), peer.PoolConfig{
		ClusterID: c.clusterID(), Address: c.peerAddress, TLS: c.ports.get(peerListener).clientTLS, Log: c.log,
		Source: source(c.cfg.ListenPeer), Dial: c.cfg.System.Dial,
	})
}

// otherNode is the replicas of another node.
type otherNode struct {
	pool *peer.Pool
	id   string
}

// QueryBatch implements shards.Querier.
func (o otherNode) QueryBatch(ctx context.Context, shard shards.ShardID, b *shards.QueryBatch) error {
	return o.pool.QueryBatch(ctx, o.id, shard, b)
}

// askMember asks another node something, as those do that meet.
func askMember[R any](c *peerClient, id string, ask func(internalv1grpc.MembershipServiceClient) (R, error)) (answer R, err error) {
	address := c.peerAddress(id)
	if address == "" {
		return answer, &shards.UnreachableError{Node: id}
	}
	conn, err := c.dial(address)
	if err != nil {
		return answer, fmt.Errorf("connect to %s: %w", address, err)
	}
	defer func() { _ = conn.Close() }() // what it was for has been answered
	return ask(internalv1grpc.NewMembershipServiceClient(conn))
}
