package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/data/rollback"
	"github.com/flotillakv/flotilla/placement"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/masterkeys"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
)

var errNotAdmitted = errors.New("the cluster cannot accept a new node: its system shard has no leader or is unreachable")

// registration maintains the node's record in the catalog, from joining to draining.
type registration struct {
	*localNode
	peers    *peerClient
	storage  *storage
	rollback *rollback.Check
	routing  *routing

	membership *placement.Membership // nil on a standalone node
}

// newMembership creates the membership service. It must be called before join, except on a standalone node.
func (r *registration) newMembership() *placement.Membership {
	hello := func(ctx context.Context, address string, _ *internalv1.HelloRequest) (*internalv1.HelloResponse, error) {
		return r.peers.hello(ctx, address)
	}
	r.membership = placement.NewMembership(r.self(), r.routing.catalog, r.directory, hello, r.cfg.System.Now, r.log)
	return r.membership
}

// join registers the node in the catalog. A new node waits for that, because it has nothing else to do. A returning
// node registers in the background, because the catalog may need it for a quorum.
func (r *registration) join(ctx context.Context) (func() error, error) {
	timeout := registerTimeoutMin
	register := func(ctx context.Context) error {
		began := time.Now()
		err := r.register(ctx, timeout)
		if time.Since(began) >= timeout {
			timeout = pacing.Backoff{First: registerTimeoutMin, Max: registerTimeoutMax}.Next(timeout)
		}
		return err
	}
	if r.cfg.standalone() { // it waits only for its own log
		defer close(r.registered)
		return noStop, retry(ctx, r.log, "reading the catalog", register)
	}
	if r.bootstraps || r.directory.Node(r.id()) == nil {
		waiting, cancel := context.WithTimeoutCause(ctx, r.cfg.JoinTimeout, errNotAdmitted)
		defer cancel()
		defer close(r.registered)
		return noStop, retry(waiting, r.log, "joining the cluster", register)
	}
	return r.life.background(ctx, func(ctx context.Context) error {
		err := r.awaitRollbackCheck(ctx)
		if err == nil {
			err = retry(ctx, r.log, "joining the cluster", register)
		}
		if ctx.Err() != nil {
			return nil //nolint:nilerr // the node is stopping
		}
		close(r.registered)
		return err
	}), nil
}

// awaitRollbackCheck polls other nodes until every local replica is resolved.
func (r *registration) awaitRollbackCheck(ctx context.Context) error {
	if !r.rollback.UnresolvedAtStart() {
		return nil
	}
	err := retry(ctx, r.log, "checking the data directory with other nodes", func(ctx context.Context) error {
		addresses := r.peers.knownAddresses()
		found, err := r.peers.helloAll(ctx, addresses)
		if len(addresses) > helloFanOutMax { // only a sample was called
			found = append(found, r.peers.helloEach(ctx, r.rollback.ShardPeers())...)
		}
		if err := r.checkGivenUp(found); err != nil {
			return permanent(err)
		}
		if waits := r.rollback.Resolve(found); waits != nil {
			return errors.Join(waits, err)
		}
		return nil
	})
	if err != nil || r.storage.host == nil {
		return err
	}
	return r.storage.startKnown(false)
}

// awaitNewerLogs polls other nodes while they have writes that the local replicas lacked at startup.
func (r *registration) awaitNewerLogs(ctx context.Context) error {
	r.rollback.AwaitNewerLogs(ctx, func() []*internalv1.HelloResponse { return r.peers.helloEach(ctx, r.rollback.ShardPeers()) })
	return nil
}

// keepAlive renews the liveness lease after registration. Before that, the previous process would look like a clone.
func (r *registration) keepAlive(ctx context.Context) error {
	select {
	case <-r.registered:
		return placement.NewLife(r.routing.catalog, r.self(), r.life.fail, r.log).WithElectionTimeout(r.cfg.ElectionTimeout).Run(ctx)
	case <-ctx.Done():
		return nil
	}
}

// register makes one attempt to record the node in the catalog.
func (r *registration) register(ctx context.Context, timeout time.Duration) error {
	if r.dir.HasReplica(shards.SystemShard, shards.FirstReplica) {
		if err := r.routing.catalog.EnsureCluster(ctx, r.bootstrap()); err != nil {
			return fmt.Errorf("create the cluster: %w", err)
		}
	}
	if r.cfg.standalone() {
		records, err := r.routing.catalog.Records(ctx)
		if err != nil {
			return err
		}
		if err := masterkeys.CheckRootKey(records.Directory.GetCluster(), r.peers.record()); err != nil {
			return permanent(err)
		}
		if err := r.holdUpgrade(ctx, records.Directory.GetCluster()); err != nil {
			return err
		}
		if err := r.rollback.RecordLoss(ctx, r.routing.catalog, func() []*internalv1.HelloResponse { return nil }); err != nil {
			return err
		}
		if err := r.routing.catalog.UpgradeAlone(ctx, r.id(), r.peers.record()); err != nil {
			return fmt.Errorf("record the version in the catalog: %w", err)
		}
		if records, err = r.routing.catalog.Records(ctx); err != nil {
			return err
		}
		r.directory.Seed(records.Directory) // the first client must find the new feature level
		if err := r.rollback.Finish(); err != nil {
			return err
		}
		return r.growShards(ctx)
	}
	// Other nodes may have located the catalog since the last attempt.
	found, err := r.peers.refreshDirectory(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := r.checkShards(ctx); err != nil {
		return err // do not register a node that cannot start
	}
	// The catalog may have a later boot ID than any peer reported. Check it before Join overwrites it.
	records, err := r.routing.catalog.Records(ctx)
	if err != nil {
		return err
	}
	if err := r.checkName(records.Directory.GetNodes()); err != nil {
		return permanent(err) // the other node may have joined while this one was away
	}
	if err := r.rollback.ResolveFromCatalog(records.Directory.GetNodes()[r.id()], found); err != nil {
		return err
	}
	if err := r.rollback.RecordExcluded(ctx, r.routing.catalog, records); err != nil {
		return err
	}
	if err := r.holdUpgrade(ctx, records.Directory.GetCluster()); err != nil {
		return err
	}
	if err := r.rollback.RecordLoss(ctx, r.routing.catalog, func() []*internalv1.HelloResponse { return r.peers.helloEach(ctx, r.rollback.ShardPeers()) }); err != nil {
		return err
	}
	id := r.dir.Identity()
	directory, err := r.membership.Join(ctx, placement.Joining{ClusterID: id.ClusterID, NodeID: id.NodeID, Node: r.peers.record()})
	if _, rejected := errors.AsType[*placement.RefusedError](err); rejected {
		return permanent(fmt.Errorf("join the cluster: %w", err))
	}
	if err != nil {
		return fmt.Errorf("join the cluster: %w", err)
	}
	r.directory.Seed(directory)
	if err := r.rollback.Finish(); err != nil {
		return err
	}
	return r.growShards(ctx)
}

// holdUpgrade places the hold that --hold-upgrade asks for. It must run before the node records its feature level,
// because the cluster's level can rise from then on.
func (r *registration) holdUpgrade(ctx context.Context, record *internalv1.ClusterRecord) error {
	if err := r.checkHold(record); err != nil {
		return permanent(err)
	}
	if !r.cfg.HoldUpgrade {
		return nil
	}
	ctx = audit.WithAct(ctx, audit.Act{Actor: "node:" + r.cfg.Name, Procedure: "hold-upgrade"})
	placed, err := r.routing.catalog.HoldUpgradeBelow(ctx, machine.Level, "started with --hold-upgrade")
	if err != nil {
		return fmt.Errorf("hold the upgrade: %w", err)
	}
	if placed {
		r.log.Info("the feature level is held until `flotilla upgrade finalize`", "supported_level", machine.Level)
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

// growShards adds shards until there are as many as --data-shards.
func (r *registration) growShards(ctx context.Context) error {
	if err := r.checkShards(ctx); err != nil || r.cfg.DataShards == 0 {
		return err
	}
	return r.routing.catalog.GrowShards(ctx, r.cfg.DataShards)
}

// checkShards rejects a --data-shards below the current number.
func (r *registration) checkShards(ctx context.Context) error {
	if r.cfg.DataShards == 0 {
		return nil
	}
	records, err := r.routing.catalog.Records(ctx)
	if err != nil {
		return err
	}
	if have := records.DataShards(); have > r.cfg.DataShards {
		return permanent(fmt.Errorf("--data-shards is %d, but the cluster has %d: omit the flag, and remove shards with `flotilla shard remove`", r.cfg.DataShards, have))
	}
	return nil
}

// dataShards returns the IDs of a new cluster's data shards.
func (r *registration) dataShards() []shards.ShardID {
	ids := make([]shards.ShardID, cmp.Or(r.cfg.DataShards, DataShardsDefault))
	for i := range ids {
		ids[i] = shards.SystemShard + 1 + shards.ShardID(i)
	}
	return ids
}

// bootstrap returns the initial records of a cluster that this node creates.
func (r *registration) bootstrap() cluster.Bootstrap {
	return cluster.Bootstrap{
		ClusterID: r.clusterID(), NodeID: r.id(),
		Node: r.peers.record(), DataShards: r.dataShards(), Replication: r.cfg.Replication,
	}
}

// drainRecordTimeout limits the catalog update, because the catalog may be unavailable.
const drainRecordTimeout = time.Second

// drain transfers leadership at the start of a shutdown, so that clients do not have to wait for an election.
func (r *registration) drain(ctx context.Context) (func() error, error) {
	return func() error {
		if r.storage.host == nil || r.cfg.standalone() || r.life.killed || !r.isMember() {
			return nil
		}
		ctx, cancel := r.life.stopContext(ctx, drainDeadline)
		defer cancel()
		recording, cancelRecording := context.WithTimeout(ctx, drainRecordTimeout)
		defer cancelRecording()
		// This prevents placement from moving leadership back.
		if err := r.routing.catalog.Drain(recording, r.id(), r.bootID); err != nil {
			r.log.Warn("cannot record the shutdown in the catalog", "err", err)
		}
		successors := r.peers.successors()
		if len(successors) == 0 {
			return nil
		}
		if left := r.storage.host.HandOver(ctx, successors); left > 0 {
			r.log.Warn("stopping while still leading shards; they will elect new leaders", "shards", left)
		}
		return nil
	}, nil
}
