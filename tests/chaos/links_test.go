package chaos

import (
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// rerouteMax is how long calls may fail after a link breaks.
const rerouteMax = 10 * time.Second

// linkCluster has the system shard and one data shard, and a network that can be broken.
type linkCluster struct {
	*process.Cluster
	t       *testing.T
	network *faultnet.Network
}

func startLinkCluster(t *testing.T, nodes int, flags ...string) linkCluster {
	t.Helper()
	if !fakeclock.Active() {
		t.Skip("it measures durations, which depend on the load with a real clock")
	}
	network := process.NewNetwork(t)
	c := process.StartCluster(t, process.ClusterConfig{Nodes: nodes, Flags: append(flags, "--data-shards", "1"), Network: network})
	c.WaitReplicated(t, 0, 3, replicatedMax)
	<-time.After(35 * time.Second) // waits until placement has balanced the leaders
	return linkCluster{c, t, network}
}

// leaders returns the leaders of both shards, and the sum of their terms.
func (c linkCluster) leaders() (nodes []int, terms uint64) {
	for shard := uint64(1); shard <= tenantShard; shard++ {
		leader := c.WaitLeader(c.t, shard, time.Minute)
		nodes, terms = append(nodes, leader), terms+c.Progress(leader, shard).Term
	}
	return nodes, terms
}

// clientOf returns a client that is configured with the address of only one node.
func (c linkCluster) clientOf(node int) *flotilla.Namespace {
	client, err := flotilla.New(flotilla.Config{URLs: c.APIURLs(node)[:1], APIKey: c.Info.APIKey, TLS: c.TLS, DialContext: process.Dial})
	require.NoError(c.t, err)
	c.t.Cleanup(func() { _ = client.Close() })
	return client.Namespace(c.Info.Namespace)
}

// etcdOf connects to the etcd port of one node.
func (c linkCluster) etcdOf(node int) *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///"+strings.TrimPrefix(c.EtcdEndpoints()[node], "http://"), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) { return process.Dial(ctx, "tcp", address) }))
	require.NoError(c.t, err)
	c.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// lockThroughEachNode acquires locks, and returns a function that checks that they are still held.
func (c linkCluster) lockThroughEachNode() (requireHeld func()) {
	var locks []*flotilla.Lock
	for i := range c.Nodes {
		lock, err := c.clientOf(i).Locks.Acquire(c.t.Context(), fmt.Sprint("lock", i), nil)
		require.NoError(c.t, err)
		locks = append(locks, lock)
	}
	return func() {
		for _, lock := range locks {
			require.NoError(c.t, lock.Err())
		}
	}
}

// requireEachNodeServes writes and reads through each node's etcd API for a while, without retries. This matters because an
// etcd client sends its calls to all nodes in turn, and does not retry writes.
func (c linkCluster) requireEachNodeServes(period time.Duration) {
	errs := make([]error, len(c.Nodes))
	var callers sync.WaitGroup
	for i := range c.Nodes {
		conn := c.etcdOf(i)
		login, err := etcdserverpb.NewAuthClient(conn).Authenticate(c.t.Context(), &etcdserverpb.AuthenticateRequest{Name: c.Info.Tenant + "/" + c.Info.Namespace, Password: c.Info.APIKey})
		require.NoError(c.t, err)
		kv := etcdserverpb.NewKVClient(conn)
		callers.Go(func() {
			for end := time.Now().Add(period); time.Now().Before(end) && errs[i] == nil; <-time.After(time.Second) {
				ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(c.t.Context(), "token", login.GetToken()), 2*time.Second)
				if _, errs[i] = kv.Put(ctx, &etcdserverpb.PutRequest{Key: []byte("k")}); errs[i] == nil {
					_, errs[i] = kv.Range(ctx, &etcdserverpb.RangeRequest{Key: []byte("k")})
				}
				cancel()
			}
		})
	}
	callers.Wait()
	for i, err := range errs {
		require.NoError(c.t, err, "a call through n%d", i+1)
	}
}

func (c linkCluster) nodeList(node int, flags ...string) string {
	result := c.Home.Run(c.t, append([]string{"node", "list", "--ops-url", c.OpsURL(node)}, flags...)...)
	require.Zero(c.t, result.Code, result.Stderr)
	return result.Stdout
}

func TestBrokenLinkIsReportedAndBypassedUntilItHeals(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startLinkCluster(t, 3)
		assigned, _ := c.leaders()
		a, b := assigned[0], assigned[1]
		require.NotEqual(t, a, b)
		third := 3 - a - b
		operate(t, c.Cluster, 0, "placement", "pause")
		requireHeld := c.lockThroughEachNode()

		c.network.SetBetween(a, b, faultnet.Condition{Cut: true})
		<-time.After(rerouteMax)
		c.requireEachNodeServes(5 * time.Second)
		leaders, terms := c.leaders()
		require.Equal(t, []int{third, third}, leaders)

		report := fmt.Sprintf("n%d cannot reach the raft port of n%d; traffic is relayed by n%d", a+1, b+1, third+1)
		for i := range c.Nodes {
			list := c.nodeList(i)
			require.Contains(t, list, report)
			require.Equal(t, 4, strings.Count(list, "broken link"))
		}
		require.Contains(t, c.nodeList(third, "-o", "json"), "broken_links")
		require.Contains(t, operate(t, c.Cluster, third, "placement", "status"), report)
		require.Contains(t, opsPage(c.Cluster, a, "/metrics"), fmt.Sprintf(`flotilla_node_link_broken{from="n%d",port="peer",to="n%d"} 1`, a+1, b+1))

		operate(t, c.Cluster, 0, "placement", "resume")
		c.requireEachNodeServes(30 * time.Second)
		_, later := c.leaders()
		require.Equal(t, terms, later, "leadership moved again")
		require.NotContains(t, c.nodeList(third), " dead") // a node ID can contain these letters too

		c.network.Heal()
		c.requireEachNodeServes(30 * time.Second)
		require.NotContains(t, c.nodeList(third), "broken link")
		leaders, _ = c.leaders()
		require.Equal(t, assigned, leaders)
		requireHeld()
	})
}

// TestEveryNodeServesWithABrokenLinkOrPort breaks the network at the leader of the system shard.
func TestEveryNodeServesWithABrokenLinkOrPort(t *testing.T) {
	t.Parallel()
	type fault func(c linkCluster, leader int, how faultnet.Condition)
	faults := map[string]fault{
		"one-way": func(c linkCluster, leader int, how faultnet.Condition) {
			c.network.Set(leader, (leader+1)%len(c.Nodes), how)
		},
	}
	for port, address := range map[string]func(linkCluster, int) string{"peer": linkCluster.PeerAddress, "raft": linkCluster.RaftAddress} {
		faults[port+"-pair"] = func(c linkCluster, leader int, how faultnet.Condition) {
			c.network.SetPort((leader+1)%len(c.Nodes), address(c, leader), how)
		}
		faults[port+"-inbound"] = func(c linkCluster, leader int, how faultnet.Condition) {
			for other := range c.Nodes {
				c.network.SetPort(other, address(c, leader), how)
			}
		}
		faults[port+"-outbound"] = func(c linkCluster, leader int, how faultnet.Condition) {
			for other := range c.Nodes {
				c.network.SetPort(leader, address(c, other), how)
			}
		}
	}
	quick := []string{"3-nodes-peer-outbound-cut", "3-nodes-raft-inbound-reset", "5-nodes-peer-inbound-cut"}
	for kind, inject := range faults {
		for _, nodes := range []int{3, 5} {
			for _, how := range []faultnet.Condition{{Cut: true}, {Reset: true}} {
				name := fmt.Sprintf("%d-nodes-%s-%s", nodes, kind, how)
				if os.Getenv("FLOTILLA_ALL_LINK_FAULTS") == "" && !slices.Contains(quick, name) {
					continue
				}
				t.Run(name, func(t *testing.T) {
					inprocess.Test(t, func(t *testing.T) {
						c := startLinkCluster(t, nodes)
						requireHeld := c.lockThroughEachNode()
						leader := c.WaitLeader(t, 1, time.Minute)
						inject(c, leader, how)
						<-time.After(rerouteMax)
						c.requireEachNodeServes(15 * time.Second)
						requireHeld()
						leaders, _ := c.leaders()
						require.NotContains(t, leaders, leader)
						list := c.nodeList(leader)
						require.Contains(t, list, "broken link")
						require.NotContains(t, list, " dead")
					})
				})
			}
		}
	}
}

func TestNodeRestartsWithTLSWhileItsPeerOrRaftPortIsBlocked(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startLinkCluster(t, 3, "--cert-dir", process.Certificates(t, 3))
		for _, address := range []func(int) string{c.PeerAddress, c.RaftAddress} {
			c.Nodes[2].Stop(t)
			c.network.Heal()
			for other := range 2 {
				c.network.SetPort(2, address(other), faultnet.Condition{Cut: true})
				c.network.SetPort(other, address(2), faultnet.Condition{Cut: true})
			}
			c.Nodes[2].Start(t)
			_, err := c.clientOf(2).KV.Put(t.Context(), "k", make([]byte, 200<<10), nil)
			require.NoError(t, err)
			c.WaitCaughtUp(t, tenantShard, outageMax)
		}
	})
}
