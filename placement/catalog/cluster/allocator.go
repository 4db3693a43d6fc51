package cluster

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/internal/scheduling/waitlock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/clock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// Allocator assigns shards to new namespaces, and numbers to new namespaces and tenants.
type Allocator struct {
	store     *store.Store
	clock     *clock.Clock
	directory *Directory
	monitor   ShardMonitor

	// Mu is held while namespaces are created or deleted, so that this node's changes do not conflict with
	// each other.
	Mu waitlock.Mutex
}

// NewAllocator creates the allocator from the parts of the catalog that it uses.
func NewAllocator(st *store.Store, clk *clock.Clock, directory *Directory, monitor ShardMonitor) *Allocator {
	return &Allocator{store: st, clock: clk, directory: directory, monitor: monitor}
}

// Placer makes the allocations of one transaction. It puts each new namespace on the shard with the fewest.
type Placer struct {
	Cluster store.Record[*internalv1.ClusterRecord]
	Shards  []ShardRecord
	// Changed is true once a number has been allocated.
	Changed bool
}

// NewPlacer reads the cluster and shard records. The caller must hold mu.
func (a *Allocator) NewPlacer(ctx context.Context) (*Placer, error) {
	cluster, err := a.store.ReadCluster(ctx)
	if err != nil {
		return nil, err
	}
	shards, err := a.DataShards(ctx)
	return &Placer{Cluster: cluster, Shards: a.Accepting(shards)}, err
}

// Place adds the creation of a namespace to t, or returns ErrNoShard.
func (p *Placer) Place(t *store.Txn, tenant tenancy.TenantID, name string, now time.Time) error {
	r, err := p.Allocate(now)
	if err == nil {
		t.Replace(store.NamespaceKey(tenant, name), 0, r)
	}
	return err
}

// Allocate chooses the shard and the number of a new namespace, or returns ErrNoShard.
func (p *Placer) Allocate(now time.Time) (*internalv1.NamespaceRecord, error) {
	if len(p.Shards) == 0 {
		return nil, ErrNoShard
	}
	shard := Emptiest(p.Shards)
	shard.Chosen, p.Changed = true, true
	shard.Message.Namespaces++
	return &internalv1.NamespaceRecord{
		Id: NextNumber(p.Cluster.Message, now), ShardId: uint64(shard.ID), Epoch: store.FirstEpoch, CreateTimeMs: uint64(now.UnixMilli()),
	}, nil
}

// Number assigns a number to a new tenant.
func (p *Placer) Number(r *internalv1.TenantRecord) {
	p.Cluster.Message.LastTenantNumber++
	r.Number = p.Cluster.Message.GetLastTenantNumber()
	p.Changed = true
}

// Finish adds the updated counters to t. Changing a shard's record also changes the cluster's record, so the
// commit does not have to compare the unchanged shards.
func (p *Placer) Finish(t *store.Txn) {
	if !p.Changed {
		return
	}
	t.Replace(store.ClusterKey, p.Cluster.Revision, p.Cluster.Message)
	for _, s := range p.Shards {
		if s.Chosen {
			t.Replace(store.ShardKey(s.ID), s.Revision, s.Message)
		}
	}
}

// Reserve allocates a namespace in t and returns its record, which the caller writes. The caller must hold mu.
func (a *Allocator) Reserve(ctx context.Context, t *store.Txn) (*internalv1.NamespaceRecord, error) {
	placer, err := a.NewPlacer(ctx)
	if err != nil {
		return nil, err
	}
	r, err := placer.Allocate(a.clock.Now())
	placer.Finish(t)
	return r, err
}

// Applications may still hold revisions and fencing tokens of a deleted namespace, which must not be valid in a
// new namespace with the same name. A namespace's first revision is derived from its number (machine.BeginsAt), so
// number allocation alone ensures this. After any deletion, the next number is a timestamp above every revision
// that the deleted namespaces can have reached.

// numbersSkipped is the gap to leave when the allocated numbers or reached revisions are unknown. As a timestamp
// it equals 17 minutes, which allows for clock skew.
const numbersSkipped = 1 << 20

// PassOver makes future namespaces start above every revision that can have existed.
func PassOver(cluster *internalv1.ClusterRecord, now time.Time) {
	cluster.NextNamespaceId += numbersSkipped
	if numbersSetRevisions(cluster) {
		cluster.NextNamespaceId = max(cluster.GetNextNamespaceId(), momentOf(now)+numbersSkipped)
	}
}

// floorAbove returns the floor for SkipLost, and advances the numbers in cluster past it.
func (a *Allocator) floorAbove(ctx context.Context, cluster *internalv1.ClusterRecord) (uint64, error) {
	now := a.clock.Now()
	moment := momentOf(now)
	_, err := store.ListAs(ctx, a.store, store.Span{Prefix: store.NamespacesPrefix}, func(_ string, r store.Record[*internalv1.NamespaceRecord]) error {
		BeginAbove(cluster, r.Message, now)
		if r.Message.GetRestoredRevision() != 0 {
			moment = max(moment, reachedAtMost(r.Message, now))
		}
		return nil
	})
	PassOver(cluster, now)
	floor := max(cluster.GetNextNamespaceId(), moment) * machine.RevisionsPerMS
	PassOver(cluster, now)
	return floor, err
}

// clockSlackMS is the tolerated clock skew when a namespace's highest possible revision is known.
const clockSlackMS = 10_000

// aheadMaxMS limits how far incorrect clocks can have put a namespace ahead of real time.
const aheadMaxMS = 10 * 365 * 24 * 60 * 60 * 1000

// BeginAbove makes future namespaces start above the revisions of a deleted namespace.
func BeginAbove(cluster *internalv1.ClusterRecord, gone *internalv1.NamespaceRecord, now time.Time) {
	if !numbersSetRevisions(cluster) {
		return
	}
	cluster.NextNamespaceId = max(cluster.GetNextNamespaceId(), momentOf(now), reachedAtMost(gone, now)+clockSlackMS)
}

// reachedAtMost returns an upper bound for a namespace's revisions, as a timestamp.
func reachedAtMost(ns *internalv1.NamespaceRecord, now time.Time) uint64 {
	// No namespace sustains 1,000 writes per millisecond.
	began := max(ns.GetId(), ns.GetRestoredRevision()/machine.RevisionsPerMS+1)
	began = min(began, momentOf(now)+aheadMaxMS) // a tampered backup must not shift all later namespaces
	lived := momentOf(now) - min(ns.GetCreateTimeMs(), momentOf(now))
	return began + lived
}

// NextNumber allocates a namespace number. Once numbers are timestamps, it uses the current time, so that the
// number does not reveal when another tenant deleted a namespace.
func NextNumber(cluster *internalv1.ClusterRecord, now time.Time) uint64 {
	if cluster.GetNextNamespaceId() >= machine.FirstMoment {
		cluster.NextNamespaceId = max(cluster.GetNextNamespaceId(), momentOf(now))
	}
	cluster.NextNamespaceId++
	return cluster.GetNextNamespaceId() - 1
}

// momentOf converts a time to a namespace number.
func momentOf(now time.Time) uint64 { return max(uint64(max(now.UnixMilli(), 0)), machine.FirstMoment) }

// DataShards lists the shards that namespaces are placed on, by number.
func (a *Allocator) DataShards(ctx context.Context) ([]ShardRecord, error) {
	var list []ShardRecord
	_, err := store.ListAs(ctx, a.store, store.Span{Prefix: store.ShardsPrefix}, func(name string, r store.Record[*internalv1.ShardRecord]) error {
		id, err := store.ParseShard(name)
		list = append(list, ShardRecord{ID: id, Record: r})
		return err
	})
	slices.SortFunc(list, func(a, b ShardRecord) int { return cmp.Compare(a.ID, b.ID) })
	return list, err
}

// Accepting returns the shards that may get namespaces. It leaves out those that are unavailable, unless all are, and then those
// that are hot, unless all are.
func (a *Allocator) Accepting(list []ShardRecord) []ShardRecord {
	records := a.directory.Records()
	list = slices.DeleteFunc(Staying(list), func(s ShardRecord) bool { return lacksVoters(records, s.ID, s.Message) })
	list = avoiding(list, a.unavailable)
	return avoiding(list, func(s ShardRecord) bool { return a.hotTimeLeft(s.Message) > 0 })
}

// avoiding returns the shards that are not to be avoided, or all shards if that would leave none.
func avoiding(list []ShardRecord, avoid func(ShardRecord) bool) []ShardRecord {
	if rest := slices.DeleteFunc(slices.Clone(list), avoid); len(rest) > 0 {
		return rest
	}
	return list
}

// unavailable reports whether a shard is known to have halted or to have no leader.
func (a *Allocator) unavailable(s ShardRecord) bool {
	return a.monitor != nil && a.monitor.ShardUnavailable(uint64(s.ID))
}

// AwaitVoters reports whether a shard has enough voters to get a namespace. It waits briefly, so that a script can add a shard
// and then use it.
func (a *Allocator) AwaitVoters(ctx context.Context, id shards.ShardID, shard *internalv1.ShardRecord) bool {
	ctx, cancel := context.WithTimeout(ctx, votersWaitMax)
	defer cancel()
	for {
		changed := a.directory.Changed()
		if !lacksVoters(a.directory.Records(), id, shard) {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

// hotTimeLeft returns how much longer a shard counts as hot. It ignores a mark that a wrong clock has put far in the future.
func (a *Allocator) hotTimeLeft(shard *internalv1.ShardRecord) time.Duration {
	if left := rules.TimeOf(shard.GetHotUntilMs()).Sub(a.clock.Now()); left > 0 && left <= 2*hotFor {
		return left
	}
	return 0
}

// Count adds a namespace to a shard's count. It returns false if the shard no longer accepts namespaces.
func (p *Placer) Count(shard shards.ShardID) bool {
	i := slices.IndexFunc(p.Shards, func(s ShardRecord) bool { return s.ID == shard })
	if i >= 0 {
		p.Shards[i].Chosen, p.Changed = true, true
		p.Shards[i].Message.Namespaces++
	}
	return i >= 0
}
