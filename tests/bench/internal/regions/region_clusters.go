package regions

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"time"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

const preferredRegion = "a"

var (
	regionNames = []string{"a", "b", "c"}
	// memberRegions has the region of each member of a regionCluster.
	memberRegions = []string{"a", "a", "b", "b", "c"}
)

// roundTripBetween returns the time that the relays add to a round trip between two regions.
func roundTripBetween(from, to string) time.Duration {
	switch min(from, to) + max(from, to) {
	case "ab":
		return 20 * time.Millisecond
	case "ac":
		return 60 * time.Millisecond
	case "bc":
		return 70 * time.Millisecond
	default:
		return 0
	}
}

// inRegion returns the addresses that belong to the members in a region. There must be one address per member.
func inRegion(region string, addresses []string) (own []string) {
	for member, address := range addresses {
		if memberRegions[member] == region {
			own = append(own, address)
		}
	}
	return own
}

// A regionCluster is Flotilla or etcd with members in three regions.
type regionCluster struct {
	*harness.Side
	links regionLinks
	// settle makes one attempt to move the leaders to the preferred region, and succeeds if the cluster is ready to be measured.
	settle func(context.Context) error
	// connectIn returns a client that knows only the members in a region.
	connectIn func(region string) (harness.Target, error)
}

// describeFlotilla fills in a Flotilla cluster with the given number of replicas per shard.
func (c *regionCluster) describeFlotilla(o *harness.Options, path, dir string, replicas int) error {
	addresses, err := harness.FreeAddresses(harness.AddressesPerNode * o.Nodes)
	if err != nil {
		return err
	}
	c.Side = harness.NewFlotillaClusterAt(o, path, dir, addresses)
	var apis []string
	for i, node := range c.Server.Members() {
		peer, peerErr := c.links.add(i, addresses[harness.AddressesPerNode*i+3])
		raft, raftErr := c.links.add(i, addresses[harness.AddressesPerNode*i+4])
		if err := errors.Join(peerErr, raftErr); err != nil {
			return err
		}
		node.Args = append(node.Args,
			"--region", memberRegions[i], "--replicas", strconv.Itoa(replicas), "--advertise-peer", peer, "--advertise-raft", raft)
		apis = append(apis, harness.URLOf(node, "--listen-api"))
	}
	info := func() (harness.DevInfo, error) { return harness.ReadTenantInfo(c.Server) }
	c.Server.Probe = func(ctx context.Context) error { return harness.ProbeFlotilla(ctx, info) }
	c.settle = func(ctx context.Context) error { return settleFlotilla(ctx, c.Server, replicas) }
	c.connectIn = func(region string) (harness.Target, error) {
		info, err := info()
		if err != nil {
			return nil, err
		}
		client, err := flotilla.New(flotilla.Config{URLs: inRegion(region, apis), APIKey: info.APIKey})
		if err != nil {
			return nil, err
		}
		return harness.NewFlotillaTarget(client, info.Namespace), nil
	}
	return nil
}

// settleFlotilla succeeds if every shard would survive the loss of any region, and is led from the preferred region.
func settleFlotilla(ctx context.Context, cluster *harness.Server, replicas int) error {
	ops := harness.URLOf(cluster, "--listen-ops")
	operator, err := harness.NewOperator(harness.DevInfo{OpsURL: ops}, filepath.Join(cluster.Dir, "data"))
	if err != nil {
		return err
	}
	placement, err := operator.GetPlacement(ctx, &adminv1.GetPlacementRequest{})
	if err != nil {
		return err
	}
	if len(placement.GetPreferredRegions()) == 0 {
		_, err := operator.PreferRegions(ctx, &adminv1.PreferRegionsRequest{Regions: []string{preferredRegion}})
		return errors.Join(errors.New("no region is preferred yet"), err)
	}
	if len(placement.GetRegions()) < len(regionNames) {
		return errors.New("a region has not joined")
	}
	for _, region := range placement.GetRegions() {
		if !region.GetSurvivesLoss() {
			return fmt.Errorf("the cluster would not survive the loss of region %s", region.GetName())
		}
	}
	for i, node := range cluster.Members() {
		if led, _, err := harness.ShardsOf(ctx, node); err != nil || len(led) > 0 && memberRegions[i] != preferredRegion {
			return errors.Join(fmt.Errorf("region %s may still lead shards", memberRegions[i]), err)
		}
	}
	return harness.ProbeReplicated(ctx, ops, replicas)
}

// describeEtcd fills in an etcd cluster, all of whose members vote.
func (c *regionCluster) describeEtcd(o *harness.Options, path, dir string) error {
	addresses, err := harness.FreeAddresses(2 * o.Nodes)
	if err != nil {
		return err
	}
	clients, peers, advertised := addresses[:o.Nodes], addresses[o.Nodes:], make([]string, o.Nodes)
	for i, peer := range peers {
		if advertised[i], err = c.links.add(i, peer); err != nil {
			return err
		}
	}
	c.Side = harness.NewEtcdSideAt(o, path, dir, clients, peers, advertised)
	c.settle = func(ctx context.Context) error { return settleEtcd(ctx, clients) }
	c.connectIn = func(region string) (harness.Target, error) { return harness.ConnectEtcd(inRegion(region, clients)...) }
	return nil
}

// settleEtcd succeeds if the leader is in the preferred region. Otherwise it asks the leader to hand over to a member there.
func settleEtcd(ctx context.Context, clients []string) error {
	leader, err := harness.EtcdLeader(ctx, clients)
	if err != nil || memberRegions[leader] == preferredRegion {
		return err
	}
	etcd, err := harness.ConnectEtcd(clients[leader])
	if err != nil {
		return err
	}
	defer func() { _ = etcd.Close() }()
	successor, err := etcd.Client.Status(ctx, inRegion(preferredRegion, clients)[0])
	if err == nil {
		_, err = etcd.Client.MoveLeader(ctx, successor.Header.GetMemberId())
	}
	return errors.Join(fmt.Errorf("the leader was in region %s", memberRegions[leader]), err)
}

// start starts the members and their links, and returns once the cluster has stayed settled for a few seconds. The links run
// until ctx is done.
func (c *regionCluster) start(ctx context.Context) error {
	const checksInARow, settleMax = 5, 10 * time.Minute
	for _, member := range c.Server.Members() {
		if err := member.Launch(); err != nil {
			return err
		}
	}
	c.links.start(ctx, c.Server.Members())
	ctx, cancel := context.WithTimeout(ctx, settleMax)
	defer cancel()
	if err := c.Server.WaitReady(ctx); err != nil {
		return fmt.Errorf("start %s: %w\n%s", c.Name, err, c.Server.LogTail())
	}
	for passed := 0; passed < checksInARow; passed++ {
		unsettled := c.settle(ctx)
		if unsettled != nil {
			passed = -1
		}
		if err := harness.Wait(ctx, time.Second); err != nil {
			return fmt.Errorf("wait for %s to settle: %w", c.Name, errors.Join(err, unsettled))
		}
	}
	return nil
}
