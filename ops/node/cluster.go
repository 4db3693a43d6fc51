package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/catalog"
	"github.com/flotillakv/flotilla/gateway/peer"
	"github.com/flotillakv/flotilla/placement"
	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
)

func (n *Node) self() placement.Self {
	return placement.Self{ClusterID: n.dir.Identity().ClusterID, NodeID: n.dir.Identity().NodeID, BootID: n.bootID}
}

// servePeers lets other nodes in: they meet this one, and use its shards.
func (n *Node) servePeers(ctx context.Context) (func() error, error) {
	hello := func(ctx context.Context, address string, _ *internalv1.HelloRequest) (*internalv1.HelloResponse, error) {
		return n.hello(ctx, address)
	}
	n.membership = placement.NewMembership(n.self(), n.catalog, n.directory, hello, n.cfg.System.Now, n.cfg.Log)
	if n.alone() {
		return nothing, nil
	}
	id := n.dir.Identity()
	cfg := peer.ServerConfig{ClusterID: id.ClusterID, NodeID: id.NodeID, TLS: n.tls.clusterServer, Membership: &membership{n.membership, n}, Quota: n.meter.Server(), Tracing: n.tracing, Log: n.cfg.Log}
	if n.host != nil {
		cfg.Local = n.host
	}
	server := peer.NewServer(cfg, n.metrics)
	return n.servePort(ctx, n.ports.peer, server.Serve, peersBy, server.Stop), nil
}

var errNotAdmitted = errors.New("the cluster takes no new node: its system shard has no leader, or cannot be reached")

// join has the catalog know the node. A node that is new to the cluster waits for
// it, because it has nothing to do before; one that was there goes on, because the
// catalog may wait for it to have a quorum.
func (n *Node) join(ctx context.Context) (func() error, error) {
	timeout := registerTimeoutMin
	register := func(ctx context.Context) error {
		began := time.Now()
		err := n.register(ctx, timeout)
		if time.Since(began) >= timeout {
			timeout = min(2*timeout, registerTimeoutMax)
		}
		return err
	}
	if n.alone() { // it waits for nobody but its own log
		defer close(n.registered)
		return nothing, again(ctx, n.cfg.Log, "reading the catalog", register)
	}
	if n.bootstraps || n.directory.Node(n.dir.Identity().NodeID) == nil {
		waiting, cancel := context.WithTimeoutCause(ctx, n.cfg.JoinTimeout, errNotAdmitted)
		defer cancel()
		defer close(n.registered)
		return nothing, again(waiting, n.cfg.Log, "joining the cluster", register)
	}
	return n.background(ctx, func(ctx context.Context) error {
		err := n.askPast(ctx)
		if err == nil {
			err = again(ctx, n.cfg.Log, "joining the cluster", register)
		}
		if ctx.Err() != nil {
			return nil //nolint:nilerr // it was to end
		}
		close(n.registered)
		return err
	}), nil
}

// live keeps the node's sign of life, once the catalog knows this process: until
// then it would take the one before for a copy of it.
func (n *Node) live(ctx context.Context) error {
	select {
	case <-n.registered:
		return placement.NewLife(n.catalog, n.self(), n.fail, n.cfg.Log).Run(ctx)
	case <-ctx.Done():
		return nil
	}
}

// register makes one attempt to have the catalog know the node.
func (n *Node) register(ctx context.Context, timeout time.Duration) error {
	if n.dir.HasReplica(shards.SystemShard, shards.FirstReplica) {
		if err := n.catalog.EnsureCluster(ctx, n.bootstrap()); err != nil {
			return fmt.Errorf("make the cluster: %w", err)
		}
	}
	if n.alone() {
		if err := n.holdUpgrade(ctx); err != nil {
			return err
		}
		if err := n.catalog.UpgradeAlone(ctx, n.dir.Identity().NodeID, n.record()); err != nil {
			return fmt.Errorf("tell the catalog the version: %w", err)
		}
		if err := n.endDoubts(); err != nil {
			return err
		}
		return n.growShards(ctx)
	}
	// The others may have learned where the catalog is since they were asked.
	found, err := n.askAround(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := n.checkShards(ctx); err != nil {
		return err // before the catalog knows a node that does not start
	}
	// The catalog may know of a later start than whoever was asked, and forgets it now.
	records, err := n.catalog.Records(ctx)
	if err != nil {
		return err
	}
	if err := n.checkName(records.Directory.GetNodes()); err != nil {
		return final(err) // the other node may have joined while this one was away
	}
	if err := n.settleWith(records.Directory.GetNodes()[n.dir.Identity().NodeID], found); err != nil {
		return err
	}
	if err := n.leaveBehind(ctx, records); err != nil {
		return err
	}
	if err := n.holdUpgrade(ctx); err != nil {
		return err
	}
	id := n.dir.Identity()
	directory, err := n.membership.Join(ctx, placement.Joining{ClusterID: id.ClusterID, NodeID: id.NodeID, Node: n.record()})
	if _, refused := errors.AsType[*placement.RefusedError](err); refused {
		return final(fmt.Errorf("join the cluster: %w", err))
	}
	if err != nil {
		return fmt.Errorf("join the cluster: %w", err)
	}
	n.directory.Seed(directory)
	if err := n.endDoubts(); err != nil {
		return err
	}
	return n.growShards(ctx)
}

// holdUpgrade places the hold that --hold-upgrade asks for. It must run before the node records its feature level,
// because the cluster's level can rise from then on.
func (n *Node) holdUpgrade(ctx context.Context) error {
	if !n.cfg.HoldUpgrade {
		return nil
	}
	ctx = catalog.WithAct(ctx, catalog.Act{Actor: "node:" + n.cfg.Name, Procedure: "hold-upgrade"})
	placed, err := n.catalog.HoldUpgradeBelow(ctx, machine.Level, "started with --hold-upgrade")
	if err != nil {
		return fmt.Errorf("hold the upgrade: %w", err)
	}
	if placed {
		n.cfg.Log.Info("the feature level is held until `flotilla upgrade finalize`", "supported_level", machine.Level)
	}
	return nil
}

// The time limit of one attempt to register. It starts short, so that an attempt that began before there was a leader
// does not delay the next. It doubles after each timeout: an attempt makes about a dozen round trips in a row, which
// take longer than the first limit on a slow network or in an overloaded cluster.
const (
	registerTimeoutMin = 5 * time.Second
	registerTimeoutMax = 40 * time.Second
)

// askAround takes over what other nodes know of the cluster, and where they are.
func (n *Node) askAround(ctx context.Context) ([]*internalv1.HelloResponse, error) {
	found, err := n.meet(ctx, n.others())
	for _, other := range found {
		if other.GetClusterId() == n.dir.Identity().ClusterID {
			n.directory.Seed(other.GetDirectory())
		}
	}
	if len(n.directory.Hosts(shards.SystemShard)) == 0 && !n.dir.HasReplica(shards.SystemShard, shards.FirstReplica) {
		return nil, errors.Join(errors.New("no node that answers knows where the catalog is"), err)
	}
	return found, nil
}

// growShards adds the shards that --data-shards asks for beyond those there are.
func (n *Node) growShards(ctx context.Context) error {
	if err := n.checkShards(ctx); err != nil || n.cfg.DataShards == 0 {
		return err
	}
	return n.catalog.GrowShards(ctx, n.cfg.DataShards)
}

// checkShards refuses a --data-shards that is less than what there is.
func (n *Node) checkShards(ctx context.Context) error {
	if n.cfg.DataShards == 0 {
		return nil
	}
	records, err := n.catalog.Records(ctx)
	if err != nil {
		return err
	}
	if have := records.DataShards(); have > n.cfg.DataShards {
		return final(fmt.Errorf("--data-shards is %d, but the cluster has %d: leave the flag out, and take shards away with `flotilla shard remove`", n.cfg.DataShards, have))
	}
	return nil
}

// startPlacement runs what keeps the catalog and the cluster true.
func (n *Node) startPlacement(ctx context.Context) (func() error, error) {
	id := n.dir.Identity().NodeID
	n.loads = placement.NewLoads(n.directory, n.loadOf)
	parts := []func(context.Context) error{n.catalog.Run, n.saveDirectory, n.keyUses.Run, n.measure}
	if n.host != nil {
		agent := placement.NewAgent(id, keepingHost{doubtingHost{n.host, n}, n, ctx}, n.catalog, n.directory, n.cfg.Log)
		for _, r := range append(n.dir.Replicas(), n.dir.Outdated()...) {
			if !n.host.HasReplica(r.Shard) {
				agent.Lost(r.Shard, r.Replica)
			}
		}
		parts = append(parts, agent.Run, n.scrubber.Run, n.comparer.Run, func(ctx context.Context) error { return n.repairStore(ctx, agent) },
			placement.NewReaper(id, n.host, n.catalog, n.cfg.Log).Run,
			placement.NewMover(id, n.host, n.catalog, n.loads, n.cfg.System.Now, n.cfg.Log).Run)
	}
	if n.host != nil && n.cfg.Backups.To != "" {
		keep, err := n.backUp()
		if err != nil {
			return nil, final(err)
		}
		parts = append(parts, keep)
	}
	if n.host != nil && !n.alone() {
		parts = append(parts, n.yield, placement.NewLoop(id, n.host, n.catalog, n.directory, n.loads, n.policy(), n.metrics, n.cfg.System.Now, n.cfg.Log).Run)
	}
	if !n.alone() {
		parts = append(parts, n.live, n.watchClocks)
	}
	parts = append(parts, n.watchCertificates)
	var stops []func() error
	for _, run := range parts {
		stops = append(stops, n.background(ctx, run))
	}
	return func() error {
		var stopping sync.WaitGroup
		for _, stop := range stops {
			stopping.Go(func() { _ = stop() }) // it is always nil
		}
		stopping.Wait()
		return nil
	}, nil
}

// saveDirectory keeps what is known of the others on disk, as it changes.
func (n *Node) saveDirectory(ctx context.Context) error {
	n.directory.OnChange(ctx, func(records *internalv1.Directory) {
		if records.GetRevision() == 0 {
			return
		}
		if err := n.dir.SaveDirectory(records); err != nil {
			n.cfg.Log.Warn("what is known of other nodes is not kept", "err", err)
		}
	})
	return nil
}

// policy is how soon placement does what.
func (n *Node) policy() plan.Policy { return plan.Policy{ReplaceAfter: n.cfg.ReplaceAfter} }
