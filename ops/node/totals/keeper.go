package totals

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// roundEvery is the interval between decisions, and lookupTimeout limits the lookup of limits in each round.
	roundEvery    = time.Second
	lookupTimeout = 500 * time.Millisecond
	// activeFor is how long a tenant's totals are checked after its last change.
	activeFor = 15 * time.Second
	// shortenEvery is the interval at which the shortest history is trimmed. Revisions are dated no more precisely.
	shortenEvery = 10 * time.Second
	// shortenedFor is how long a shortening is reported in the cluster status.
	shortenedFor = time.Hour
	// reportedMax limits the sizes that a node reports to the others. leaseBytes is the weight of a lease when they are chosen.
	reportedMax = 1024
	leaseBytes  = 16 << 10
)

// Host is the part of host.Host that a Keeper uses.
type Host interface {
	Sizes() []host.ShardSizes
	SizesVersion() string
	SetRestraints(all host.Restraints)
	SetDiskShort(short bool)
	ShortenHistory(ctx context.Context, id shards.ShardID, tenant machine.TenantKey, keep time.Duration) int
}

// Config connects a Keeper to its node.
type Config struct {
	Host Host
	// Disk describes the node's disk.
	Disk func() (Disk, error)
	// Others returns the reports of the other nodes, by node ID. They are a few seconds old if fresh is set, and otherwise older.
	Others func(ctx context.Context, fresh bool) map[string]*internalv1.LoadResponse
	// Terms looks up the tenants of namespaces.
	Terms func(ctx context.Context, namespaces []tenancy.NamespaceID) []namespaces.Terms
	// Now returns the cluster's time.
	Now func() time.Time
	Log *slog.Logger
}

// A Keeper enforces the totals on the shards that its node leads. It also decides for the other shards, so that a change of leader
// does not lift a restraint.
type Keeper struct {
	cfg     Config
	tenants map[machine.TenantKey]*tenant
	report  atomic.Pointer[Report]
	// version is the version of the sizes in the last round. watching is set if that round left a tenant to check, and large if a
	// tenant is large enough to fill a disk.
	version         string
	watching, large bool
	// keyBytes is the length of all keys on this node in the last round.
	keyBytes uint64
}

// A Report is the result of a round. It must not be modified.
type Report struct {
	// Sizes and Shortage are sent to the other nodes. Shortage may be nil.
	Sizes    []*internalv1.TenantSize
	Shortage *internalv1.DiskShortage
	// Named lists the tenants for the cluster status.
	Named []*internalv1.RestrainedTenant
	// Full holds the tenants that may not add data.
	Full map[tenancy.TenantID]bool
}

// tenant is what a Keeper knows about a tenant that has data on its node.
type tenant struct {
	// These fields are computed in each round. purging is set while a shard that this node leads has compacted history to purge.
	// local estimates the tenant's space on this node's disk.
	usage
	namespace      tenancy.NamespaceID
	changes, local uint64
	led            []shards.ShardID
	purging        bool
	shortages      []shortage

	record      *tenants.Tenant // nil until it is needed
	seenChanges uint64
	activeUntil time.Time
	restrained  bool
	// keep is the length to which history is being shortened, or 0. trimmed is when that was last attempted.
	keep    time.Duration
	trimmed time.Time
	// lost is when history was last lost, and kept is the length that remained.
	lost time.Time
	kept time.Duration
}

// shortage is a disk that is short of space, and the shards on it.
type shortage struct {
	*internalv1.DiskShortage
	shards []shards.ShardID
}

// New returns a Keeper.
func New(cfg Config) *Keeper {
	k := &Keeper{cfg: cfg, tenants: make(map[machine.TenantKey]*tenant)}
	k.report.Store(&Report{})
	return k
}

// Report returns the result of the last round. It is empty for a nil Keeper.
func (k *Keeper) Report() *Report {
	if k == nil {
		return &Report{}
	}
	return k.report.Load()
}

// Run enforces the totals until ctx is done, and then returns nil.
func (k *Keeper) Run(ctx context.Context) error {
	for range pacing.Every(ctx, roundEvery) {
		k.round(ctx)
	}
	return nil
}

func (k *Keeper) round(ctx context.Context) {
	version := k.cfg.Host.SizesVersion()
	if version == k.version && k.isIdle(ctx) {
		return
	}
	k.version = version
	report := &Report{Full: make(map[tenancy.TenantID]bool)}
	local := k.addLocal(report)
	k.checkDisk(report, local)
	k.addOthers(ctx, local)
	watched := k.lookUp(ctx)
	k.watching = k.watching || len(watched) > 0

	restraints := make(host.Restraints)
	for _, t := range watched {
		byShard := t.restraints(local)
		if t.restrained = len(byShard) > 0; t.restrained {
			restraints[t.record.ID] = byShard
		}
		report.Full[t.record.ID] = slices.ContainsFunc(slices.Collect(maps.Values(byShard)), func(r host.Restraint) bool { return r.NoGrowth != nil })
	}
	k.cfg.Host.SetRestraints(restraints)
	for key, t := range watched {
		k.shorten(ctx, key, t)
	}
	k.name(report)
	k.report.Store(report)
}

// isIdle reports whether a round has nothing to do unless sizes have changed. It does not visit the tenants.
func (k *Keeper) isIdle(ctx context.Context) bool {
	if k.watching || len(k.Report().Named) > 0 {
		return false
	}
	if !k.large {
		return true
	}
	for _, load := range k.cfg.Others(ctx, false) {
		if load.GetShortage() != nil {
			return false
		}
	}
	disk, err := k.cfg.Disk()
	return err != nil || disk.spare(k.keyBytes) >= 2*disk.margin()
}

// addLocal starts the sums with this node's replicas, and returns their shards.
func (k *Keeper) addLocal(report *Report) (local []shards.ShardID) {
	for _, t := range k.tenants {
		t.usage, t.namespace, t.changes, t.local, t.led, t.purging, t.shortages = usage{}, 0, 0, 0, t.led[:0], false, nil
	}
	k.keyBytes = 0
	for _, s := range k.cfg.Host.Sizes() {
		local = append(local, s.Shard)
		for _, size := range s.Tenants {
			t := k.tenants[size.Tenant]
			if t == nil {
				t = new(tenant)
				k.tenants[size.Tenant] = t
			}
			t.stored, t.history, t.leases = t.stored+size.StoredBytes, t.history+size.HistoryBytes, t.leases+size.Leases
			t.namespace, t.changes, k.keyBytes = size.Namespace, t.changes+size.Changes, k.keyBytes+size.KeyBytes
			t.local += max(size.StoredBytes+size.HistoryBytes, size.WrittenBytes) // recent writes include the newest data and history
			if s.Leads {
				t.led, t.leaders, t.purging = append(t.led, s.Shard), 1, t.purging || size.Purging > 0
				report.Sizes = append(report.Sizes, &internalv1.TenantSize{
					Shard: uint64(s.Shard), Tenant: uint64(size.Tenant), StoredBytes: size.StoredBytes, HistoryBytes: size.HistoryBytes, Leases: size.Leases,
				})
			}
		}
	}
	maps.DeleteFunc(k.tenants, func(_ machine.TenantKey, t *tenant) bool { return t.namespace == 0 })
	for _, t := range k.tenants {
		if t.changes != t.seenChanges {
			t.seenChanges, t.activeUntil = t.changes, time.Now().Add(activeFor)
		}
	}
	if len(report.Sizes) > reportedMax {
		weight := func(s *internalv1.TenantSize) uint64 {
			return s.GetStoredBytes() + s.GetHistoryBytes() + s.GetLeases()*leaseBytes
		}
		slices.SortFunc(report.Sizes, func(a, b *internalv1.TenantSize) int { return cmp.Compare(weight(b), weight(a)) })
		report.Sizes = report.Sizes[:reportedMax]
	}
	return local
}

func (k *Keeper) checkDisk(report *Report, local []shards.ShardID) {
	disk, err := k.cfg.Disk()
	if err != nil { // the disk monitor logs the failure
		return
	}
	used := make(map[machine.TenantKey]uint64, len(k.tenants))
	for key, t := range k.tenants {
		used[key] = t.local
	}
	report.Shortage = disk.shortage(used, k.keyBytes)
	k.cfg.Host.SetDiskShort(report.Shortage != nil)
	k.addShortage(shortage{report.Shortage, local})
}

func (k *Keeper) addShortage(s shortage) {
	for _, key := range s.GetTenants() {
		if t := k.tenants[machine.TenantKey(key)]; t != nil {
			t.shortages = append(t.shortages, s)
		}
	}
}

// addOthers adds the shards that this node has no replica of, and the shortages of other nodes. It asks for them only if a tenant
// is being checked, or is large enough to fill a disk.
func (k *Keeper) addOthers(ctx context.Context, local []shards.ShardID) {
	k.watching, k.large = false, false
	for _, t := range k.tenants {
		k.watching, k.large = k.watching || t.isWatched(), k.large || t.local >= causeBytesMin
	}
	if !k.watching && !k.large {
		return
	}
	countedBy := make(map[uint64]string) // during a change of leader, two nodes may report a shard
	for node, load := range k.cfg.Others(ctx, k.watching) {
		leads := make(map[*tenant]bool)
		for _, size := range load.GetTenants() {
			t := k.tenants[machine.TenantKey(size.GetTenant())]
			if t == nil {
				continue
			}
			if !leads[t] {
				leads[t], t.leaders = true, t.leaders+1
			}
			if cmp.Or(countedBy[size.GetShard()], node) == node && !slices.Contains(local, shards.ShardID(size.GetShard())) {
				countedBy[size.GetShard()] = node
				t.stored, t.history, t.leases = t.stored+size.GetStoredBytes(), t.history+size.GetHistoryBytes(), t.leases+size.GetLeases()
			}
		}
		s := shortage{DiskShortage: load.GetShortage()}
		if load.GetDiskFreeBytes() < load.GetDiskReserveBytes() {
			// Something other than tenants has used up the margin. One such node must not stop writes that the others can accept.
			s.DiskShortage = &internalv1.DiskShortage{Tenants: s.GetTenants()}
		}
		for _, r := range load.GetReplicas() {
			s.shards = append(s.shards, shards.ShardID(r.GetShard()))
		}
		k.addShortage(s)
	}
}

// lookUp returns the tenants that must be checked. If the catalog does not respond, their last known limits stay in effect.
func (k *Keeper) lookUp(ctx context.Context) map[machine.TenantKey]*tenant {
	watched := make(map[machine.TenantKey]*tenant)
	var namespaces []tenancy.NamespaceID
	for key, t := range k.tenants {
		if t.isWatched() {
			watched[key], namespaces = t, append(namespaces, t.namespace)
		}
	}
	if len(namespaces) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	for _, terms := range k.cfg.Terms(ctx, namespaces) {
		if t := watched[machine.TenantKeyOf(terms.Tenant.ID)]; t != nil {
			t.record = terms.Tenant
		}
	}
	maps.DeleteFunc(watched, func(_ machine.TenantKey, t *tenant) bool { return t.record == nil })
	return watched
}

// shorten compacts a tenant's history if it is over its budget or fills a disk. Each step keeps three quarters of the previous
// length, and waits for the purge of the previous step, so that no more history is lost than necessary.
func (k *Keeper) shorten(ctx context.Context, key machine.TenantKey, t *tenant) {
	overBudget := exceeds(t.history, t.record.Limits.TotalHistoryBytesMax)
	switch {
	case !overBudget && len(t.shortages) == 0:
		t.keep = 0
		return
	case t.purging, t.keep == historyMin && time.Since(t.trimmed) < shortenEvery:
		return
	}
	t.keep, t.trimmed = max(cmp.Or(t.keep, time.Duration(t.record.Limits.HistorySeconds)*time.Second)/4*3, historyMin), time.Now()
	reason := tenancy.LimitDiskShare
	if overBudget {
		reason = tenancy.LimitTotalHistory
	}
	for _, id := range t.led {
		if !overBudget && !slices.ContainsFunc(t.shortages, func(s shortage) bool { return slices.Contains(s.shards, id) }) {
			continue
		}
		if namespaces := k.cfg.Host.ShortenHistory(ctx, id, key, t.keep); namespaces > 0 {
			t.lost, t.kept = k.cfg.Now(), t.keep
			k.cfg.Log.Warn("shortened the history of a tenant", "tenant", string(t.record.ID), "shard_id", uint64(id),
				"namespaces", namespaces, "kept", t.keep, "limit", reason, "history_bytes", t.history)
		}
	}
}

// name lists the tenants that fill this node's disk, or whose history it has recently shortened.
func (k *Keeper) name(report *Report) {
	for key, t := range k.tenants {
		fills, lost := slices.Contains(report.Shortage.GetTenants(), uint64(key)), k.cfg.Now().Sub(t.lost) < shortenedFor
		if t.record == nil || !fills && !lost || len(report.Named) == reportedMax {
			continue
		}
		named := &internalv1.RestrainedTenant{Name: string(t.record.ID), FillsDisk: fills}
		if lost {
			named.ShortenedMs, named.KeptMs = t.lost.Add(-t.kept).UnixMilli(), t.kept.Milliseconds()
		}
		report.Named = append(report.Named, named)
	}
}

func (t *tenant) isWatched() bool {
	return t.restrained || t.keep != 0 || len(t.shortages) > 0 || time.Now().Before(t.activeUntil)
}

// restraints returns the tenant's restraints on those of the given shards that have any.
func (t *tenant) restraints(local []shards.ShardID) map[shards.ShardID]host.Restraint {
	everywhere := t.restraint(&t.record.Limits, t.keep == historyMin)
	byShard := make(map[shards.ShardID]host.Restraint)
	for _, id := range local {
		r := everywhere
		for _, s := range t.shortages {
			if slices.Contains(s.shards, id) {
				r = t.onShortDisk(r, s.DiskShortage)
			}
		}
		if r != (host.Restraint{}) {
			byShard[id] = r
		}
	}
	return byShard
}
