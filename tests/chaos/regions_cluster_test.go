package chaos

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/process"
)

// preferredRegion is the region that has the leaders of all shards in a healthy regionCluster.
const preferredRegion = "a"

var (
	regions = []string{"a", "b", "c"}
	// regionOfNode lists the region of each node, from n1 to n5.
	regionOfNode = []string{"a", "a", "b", "b", "c"}
)

// roundTrip returns the round-trip time between two machines in the given regions.
func roundTrip(from, to string) time.Duration {
	switch min(from, to) + max(from, to) {
	case "ab":
		return 20 * time.Millisecond
	case "ac":
		return 60 * time.Millisecond
	case "bc":
		return 70 * time.Millisecond
	default:
		return 200 * time.Microsecond // without a delay, a client that calls in a loop could stop the fake clock
	}
}

// nodesIn returns the zero-based indexes of a region's nodes.
func nodesIn(region string) (nodes []int) {
	for node, of := range regionOfNode {
		if of == region {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// clientHostIn returns the number of the machine on which a region's clients run.
func clientHostIn(region string) int { return clientHost + slices.Index(regions, region) }

// hostsIn returns the machines of a region: its nodes and the machine of its clients.
func hostsIn(region string) []int { return append(nodesIn(region), clientHostIn(region)) }

// regionConfig describes a regionCluster.
type regionConfig struct {
	// replicas is the number of voters per shard: 3 or 5.
	replicas int
	// jitterPercent is the percentage by which each delay randomly varies up or down.
	jitterPercent int
	// flags are added to the command line of every node.
	flags []string
}

// A regionCluster has five nodes in three regions, and two data shards. All traffic between its nodes, and from the clients that
// it creates, is delayed according to roundTrip.
type regionCluster struct {
	*process.Cluster
	t       *testing.T
	cfg     regionConfig
	network *faultnet.Network
	// apiRelays maps each API address to the address of the proxy that simulates the network in front of it.
	apiRelays map[string]string
}

// startRegionCluster returns once every shard has voters in all regions, and its leader in the preferred region.
func startRegionCluster(t *testing.T, cfg regionConfig) *regionCluster {
	t.Helper()
	if !faultnet.Supported() {
		t.Skip("this system has no loopback address for each node")
	}
	c := &regionCluster{t: t, cfg: cfg, network: process.NewNetwork(t), apiRelays: map[string]string{}}
	c.restoreLinks()
	c.Cluster = process.StartCluster(t, process.ClusterConfig{
		Network: c.network, Flags: append([]string{"--data-shards", "2", "--replicas", fmt.Sprint(cfg.replicas)}, cfg.flags...),
	})
	for node, region := range regionOfNode {
		c.Add(t, "--region", region)
		address := strings.TrimPrefix(c.APIURLs(node)[0], "http://")
		c.apiRelays[address] = c.network.Relay(t, node, address)
	}
	t.Cleanup(c.network.Heal)
	c.operate("placement", "prefer-regions", preferredRegion)
	// Wait until the replicas and leaders have stayed in place for a while, because the placement controller may still move one after the
	// layout first looks right.
	const stableFor = 2 * time.Second
	unsettledAt := time.Now()
	require.True(t, poll(5*time.Minute, func() bool {
		if !c.isSpread() || !c.isLedFrom(preferredRegion) {
			unsettledAt = time.Now()
		}
		return time.Since(unsettledAt) >= stableFor
	}), "the voters are not spread across the regions, or the leaders are not in the preferred region")
	return c
}

// restoreLinks ends all network faults, and gives every link its normal delay.
func (c *regionCluster) restoreLinks() {
	for _, from := range regions {
		for _, to := range regions {
			delay := roundTrip(from, to) / 2
			c.setLinks(from, to, faultnet.Condition{Delay: delay, Jitter: delay * time.Duration(c.cfg.jitterPercent) / 100})
		}
	}
}

// setLinks changes the links from all machines of one region to all machines of another, in that direction only.
func (c *regionCluster) setLinks(from, to string, condition faultnet.Condition) {
	for _, sender := range hostsIn(from) {
		for _, receiver := range hostsIn(to) {
			c.network.Set(sender, receiver, condition)
		}
	}
}

// dialFrom returns the dial function for a client in a region. That function takes a node's real API address, and connects to it through
// the simulated network.
func (c *regionCluster) dialFrom(region string) func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, _, address string) (net.Conn, error) {
		return c.network.Dial(ctx, clientHostIn(region), c.apiRelays[address])
	}
}

// connect returns a client for the tenant's namespace. The client runs in the given region, and is configured with the given URLs.
func (c *regionCluster) connect(region string, urls ...string) *flotilla.Namespace {
	client, err := flotilla.New(flotilla.Config{URLs: urls, APIKey: c.Info.APIKey, KeepURLOrder: true, DialContext: c.dialFrom(region)})
	require.NoError(c.t, err)
	c.t.Cleanup(func() { _ = client.Close() })
	return client.Namespace(c.Info.Namespace)
}

// connectTo returns a client for the tenant's namespace. The client connects to only one node, and runs in that node's region.
func (c *regionCluster) connectTo(node int) *flotilla.Namespace {
	return c.connect(regionOfNode[node], c.APIURLs(node)[0])
}

// operate runs an operator's command on n1, and returns its output.
func (c *regionCluster) operate(args ...string) string { return operate(c.t, c.Cluster, 0, args...) }

// isSpread reports whether every shard has all of its voters, and at least one of them in each region.
func (c *regionCluster) isSpread() bool {
	status := c.Status(0)
	if status == nil || !status.Replicated(c.cfg.replicas) {
		return false
	}
	regionOfID := make(map[string]string)
	for _, node := range status.Nodes {
		regionOfID[node.NodeID] = regionOfNode[node.Name[1]-'1']
	}
	for _, placed := range status.Placements {
		covered := make(map[string]bool)
		for _, replica := range placed.Replicas {
			covered[regionOfID[replica.NodeID]] = true
		}
		if len(covered) < len(regions) {
			return false
		}
	}
	return true
}

// isLedFrom reports whether the leaders of all shards are in the given region.
func (c *regionCluster) isLedFrom(region string) bool {
	led, shards := make(map[uint64]bool), 0
	for _, node := range nodesIn(region) {
		status := c.Status(node)
		if status == nil {
			continue
		}
		shards = len(status.Placements)
		for _, shard := range status.Shards {
			if shard.LeaderNode == status.NodeID {
				led[shard.Shard] = true
			}
		}
	}
	return shards > 0 && len(led) == shards
}
