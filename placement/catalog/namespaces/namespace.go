package namespaces

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/singleflight"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/internal/clock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// Table creates, finds and wakes namespaces.
type Table struct {
	store     *store.Store
	host      store.Host
	clock     *clock.Clock
	audit     *audit.Writer
	allocator *cluster.Allocator
	tenants   *tenants.Registry
	client    *ShardClient
	moves     *MoveTable

	// loads deduplicates concurrent route lookups, wake-ups and owner searches.
	loads  singleflight.Group
	wakes  wakeLimiter
	owners owners
}

// NewTable creates the Table from the parts of the catalog that it uses.
func NewTable(
	st *store.Store, host store.Host, clk *clock.Clock, auditor *audit.Writer, allocator *cluster.Allocator,
	registry *tenants.Registry, client *ShardClient, moves *MoveTable,
) *Table {
	return &Table{
		store: st, host: host, clock: clk, audit: auditor, allocator: allocator, tenants: registry, client: client,
		moves: moves, owners: newOwners(),
	}
}

// CreatedMax bounds the namespaces of one CreateNamespaces.
const CreatedMax = 100

// Route is the location of a namespace.
type Route struct {
	Namespace tenancy.NamespaceID
	Shard     shards.ShardID
	// Epoch is the ownership epoch. A shard rejects commands with an older epoch.
	Epoch uint64
}

// Namespace describes a namespace to its tenant.
type Namespace struct {
	Name       string
	CreateTime time.Time
	// Asleep is true if the namespace sleeps until its next request.
	Asleep bool
	// Elsewhere is the address of the other cluster that serves the namespace, if any.
	Elsewhere string
	// DeletionProtection prevents deleting or replacing the namespace, and deleting its tenant.
	DeletionProtection bool
	// Lost is true if a recovery found no complete copy of the namespace.
	Lost bool
}

func namespaceOf(name string, r *internalv1.NamespaceRecord) Namespace {
	return Namespace{
		Name: name, CreateTime: time.UnixMilli(int64(r.GetCreateTimeMs())),
		Asleep: r.GetAsleep(), Elsewhere: r.GetElsewhere().GetAddress(), DeletionProtection: r.GetDeletionProtection(), Lost: r.GetLost(),
	}
}

// unserved is cached instead of a Route if the namespace is asleep, lost or served by another cluster.
type unserved struct {
	Route
	elsewhere error // nil if it sleeps
}

// Route looks up a namespace for a request, using the cache, and wakes it if necessary. It returns
// tenancy.ErrNamespaceNotFound or an *ElsewhereError.
func (c *Table) Route(ctx context.Context, tenant tenancy.TenantID, name string) (Route, error) {
	value, err := c.findRoute(ctx, tenant, name)
	if route, ok := value.(Route); ok || err != nil {
		return route, err
	}
	if found, _ := value.(unserved); found.elsewhere != nil {
		return Route{}, found.elsewhere
	}
	return c.wake(ctx, tenant, name)
}

// Locate is like Route, but only finds the shard and does not wake the namespace.
func (c *Table) Locate(ctx context.Context, tenant tenancy.TenantID, name string) (Route, error) {
	value, err := c.findRoute(ctx, tenant, name)
	if found, ok := value.(unserved); ok {
		return found.Route, nil
	}
	route, _ := value.(Route)
	return route, err
}

// Rests reports whether a namespace is asleep or served by another cluster, without waking it.
func (c *Table) Rests(ctx context.Context, tenant tenancy.TenantID, name string) (bool, error) {
	value, err := c.findRoute(ctx, tenant, name)
	_, rests := value.(unserved)
	return rests, err
}

// findRoute returns a Route or an unserved.
func (c *Table) findRoute(ctx context.Context, tenant tenancy.TenantID, name string) (any, error) {
	key := store.NamespaceKey(tenant, name)
	load := func(ctx context.Context, as shards.Consistency) (any, error) {
		r, err := store.ReadAs(ctx, c.store, as, key, &internalv1.NamespaceRecord{})
		if err != nil || !r.Exists() {
			return nil, err
		}
		return cachedRoute(r.Message), nil
	}
	value, err := c.store.Lookup(ctx, key, func(ctx context.Context, as shards.Consistency) (any, error) {
		if as != shards.Linearizable {
			return load(ctx, as)
		}
		return c.loadOnce(ctx, key, load)
	})
	if err == nil && value == nil {
		err = tenancy.ErrNamespaceNotFound
	}
	return value, err
}

func cachedRoute(r *internalv1.NamespaceRecord) any {
	if err := cmp.Or(CheckHere(r), CheckNotLost(r)); err != nil || r.GetAsleep() {
		return unserved{RouteOf(r), err}
	}
	return RouteOf(r)
}

// loadTimeout limits work that several callers share.
const loadTimeout = 10 * time.Second

// shared runs work once for all concurrent callers with the same key. Canceling ctx does not stop the work.
func (c *Table) shared(ctx context.Context, key string, work func(context.Context) (any, error)) <-chan singleflight.Result {
	return c.loads.DoChan(key, func() (any, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), loadTimeout)
		defer cancel()
		return work(ctx)
	})
}

// loadOnce coalesces concurrent cache misses, which are common when a busy namespace moves. The key includes the
// cache generation, so a caller that arrives after a change never gets a route read before it.
func (c *Table) loadOnce(ctx context.Context, key string, load func(context.Context, shards.Consistency) (any, error)) (any, error) {
	generation := strconv.FormatUint(c.store.Cache.Get(key).Generation, 36)
	loaded := c.shared(ctx, generation+" "+key, func(ctx context.Context) (any, error) { return load(ctx, shards.Linearizable) })
	select {
	case got := <-loaded:
		return got.Val, got.Err
	case <-ctx.Done():
		return nil, fmt.Errorf("read %s from the catalog: %w", store.KindOf(key), context.Cause(ctx))
	}
}

// RouteOf returns the route in a namespace's record.
func RouteOf(r *internalv1.NamespaceRecord) Route {
	return Route{Namespace: tenancy.NamespaceID(r.GetId()), Shard: shards.ShardID(r.GetShardId()), Epoch: r.GetEpoch()}
}

// RouteFromEvent returns the value to cache for a watch event, or nil if the namespace was deleted.
func RouteFromEvent(e *watch.Event) (any, error) {
	if e.IsDelete() {
		return nil, nil
	}
	var r internalv1.NamespaceRecord
	if err := proto.Unmarshal(e.Version.Value, &r); err != nil {
		return nil, fmt.Errorf("decode the record of a namespace: %w", err)
	}
	return cachedRoute(&r), nil
}

// rerouteWait is how long a rejected route stays cached. Usually the namespace is moving, and the watch is about
// to deliver its new route.
const rerouteWait = 100 * time.Millisecond

// Forget invalidates a route that a shard has rejected. It waits briefly for the watch to deliver a new route, and
// otherwise evicts the cached route.
func (c *Table) Forget(tenant tenancy.TenantID, name string, rejected Route) {
	key := store.NamespaceKey(tenant, name)
	changed, leave := c.store.Cache.Await(key)
	defer leave()
	if known := c.store.Cache.Get(key); known.Value != rejected {
		return
	}
	timer := time.NewTimer(rerouteWait)
	defer timer.Stop()
	select {
	case <-changed:
	case <-timer.C:
		c.store.Cache.Forget(key)
	}
}

// CreateNamespaces atomically creates namespaces, each on the shard with the fewest. It returns a
// *tenancy.AlreadyExistsError, a *tenancy.QuotaError, tenancy.ErrTenantNotFound or ErrNoShard.
func (c *Table) CreateNamespaces(ctx context.Context, tenant tenancy.TenantID, names []string, limits tenancy.Limits) ([]Namespace, error) {
	return c.createNamespaces(ctx, tenant, names, limits, false)
}

// CreateProtectedNamespaces is CreateNamespaces for namespaces with deletion protection.
func (c *Table) CreateProtectedNamespaces(ctx context.Context, tenant tenancy.TenantID, names []string, limits tenancy.Limits) ([]Namespace, error) {
	return c.createNamespaces(ctx, tenant, names, limits, true)
}

func (c *Table) createNamespaces(ctx context.Context, tenant tenancy.TenantID, names []string, limits tenancy.Limits, protected bool) ([]Namespace, error) {
	if len(names) > CreatedMax {
		return nil, &tenancy.QuotaError{Limit: "namespaces in one request", Value: CreatedMax}
	}
	for _, name := range names {
		if err := tenancy.ValidateName("namespace", name); err != nil {
			return nil, err
		}
	}
	c.allocator.Mu.Lock()
	defer c.allocator.Mu.Unlock()
	now := c.clock.Now()
	err := store.RetryConflicts(ctx, func() error { return c.placeNamespaces(ctx, tenant, names, limits, now, protected) })
	if err != nil {
		return nil, err
	}
	created := make([]Namespace, len(names))
	for i, name := range names {
		created[i] = Namespace{Name: name, CreateTime: now, DeletionProtection: protected}
	}
	return created, nil
}

// placeNamespaces makes one attempt, which can fail with ErrConflict.
func (c *Table) placeNamespaces(ctx context.Context, tenant tenancy.TenantID, names []string, limits tenancy.Limits, now time.Time, protected bool) error {
	owner, err := c.store.RequireTenant(ctx, tenant)
	if err != nil {
		return err
	}
	if owner.Message.GetState() == tenants.Deleting {
		return rules.WrongState(tenant, owner.Message)
	}
	if err := limits.CheckNamespaces(owner.Message.GetNamespaces(), len(names)); err != nil {
		return err
	}
	placer, err := c.allocator.NewPlacer(ctx)
	if err != nil {
		return err
	}
	var t store.Txn
	detail := "namespace created"
	if protected {
		detail += " with deletion protection"
	}
	seen := make(map[string]bool, len(names))
	for _, name := range names {
		existing, err := c.store.ReadNamespace(ctx, tenant, name)
		if err != nil {
			return err
		}
		if existing.Exists() || seen[name] {
			return &tenancy.AlreadyExistsError{What: "namespace", Name: name}
		}
		seen[name] = true
		r, err := placer.Allocate(now)
		if err != nil {
			return err
		}
		rules.SetProtection(owner.Message, r, protected)
		t.Replace(store.NamespaceKey(tenant, name), 0, r)
		owner.Message.Namespaces++
		c.audit.Add(ctx, &t, rules.RefOf(tenant, owner.Message), name, detail)
	}
	t.Replace(store.TenantKey(tenant), owner.Revision, owner.Message)
	placer.Finish(&t)
	return c.store.Commit(ctx, &t)
}

// ListNamespaces returns up to limit namespaces of a tenant whose names follow after, and whether there are more.
func (c *Table) ListNamespaces(ctx context.Context, tenant tenancy.TenantID, after string, limit uint64) (list []Namespace, more bool, err error) {
	part := store.Span{Prefix: store.NamespacePrefix(tenant), After: after, Limit: limit}
	more, err = store.ListAs(ctx, c.store, part, func(name string, r store.Record[*internalv1.NamespaceRecord]) error {
		list = append(list, namespaceOf(name, r.Message))
		return nil
	})
	return list, more, err
}

// BeginAnew recreates the namespaces of a shard that has lost all its data, as empty namespaces. Call PassOver
// first.
func (c *Table) BeginAnew(ctx context.Context, shard shards.ShardID) error {
	type lost struct {
		name string // TENANT/NAMESPACE
		store.Record[*internalv1.NamespaceRecord]
	}
	var all []lost
	_, err := store.ListAs(ctx, c.store, store.Span{Prefix: store.NamespacesPrefix}, func(name string, r store.Record[*internalv1.NamespaceRecord]) error {
		if r.Message.GetShardId() == uint64(shard) {
			all = append(all, lost{name, r})
		}
		return nil
	})
	if err != nil {
		return err
	}
	for part := range slices.Chunk(all, CreatedMax) {
		clusterRecord, err := c.store.ReadCluster(ctx)
		if err != nil {
			return err
		}
		var t store.Txn
		for _, l := range part {
			id := tenancy.NamespaceID(l.Message.GetId())
			purge := &internalv1.PurgeRecord{ShardId: uint64(shard)}
			if err := c.moves.endMove(ctx, &t, id, purge); err != nil {
				return err
			}
			if purge.GetCopyShardId() != 0 { // another shard has a partial copy
				purge.Tenant, _, _ = strings.Cut(l.name, "/")
				t.Put(store.PurgeKey(id), purge)
			}
			t.Remove(store.NumberKey(id))
			if away := l.Message.GetElsewhere(); away != nil {
				away.DepartureTicket = "" // nothing is left here to hand over
			}
			t.Replace(store.NamespacesPrefix+l.name, l.Revision, &internalv1.NamespaceRecord{
				Id: cluster.NextNumber(clusterRecord.Message, c.clock.Now()), ShardId: uint64(shard), Epoch: 1, CreateTimeMs: c.clock.NowMS(),
				Elsewhere: l.Message.GetElsewhere(), DeletionProtection: l.Message.GetDeletionProtection(),
			})
		}
		t.Replace(store.ClusterKey, clusterRecord.Revision, clusterRecord.Message)
		if err := c.store.Commit(ctx, &t); err != nil {
			return err
		}
	}
	return nil
}

// CountNamespaces returns the number of namespaces in the cluster.
func (c *Table) CountNamespaces(ctx context.Context) (count uint64, err error) {
	list, err := c.allocator.DataShards(ctx)
	for _, s := range list {
		count += s.Message.GetNamespaces()
	}
	return count, err
}

// NamespaceRecord returns a namespace's record or tenancy.ErrNamespaceNotFound.
func (c *Table) NamespaceRecord(ctx context.Context, tenant tenancy.TenantID, name string) (*internalv1.NamespaceRecord, error) {
	r, err := c.store.RequireNamespace(ctx, tenant, name)
	return r.Message, err
}

// NamespacesByShard groups a page of a tenant's namespaces by shard. next is the after of the next page, or "" at
// the end.
func (c *Table) NamespacesByShard(
	ctx context.Context, tenant tenancy.TenantID, after string, limit uint64,
) (byShard map[shards.ShardID][]tenancy.NamespaceID, next string, err error) {
	byShard = make(map[shards.ShardID][]tenancy.NamespaceID)
	part := store.Span{Prefix: store.NamespacePrefix(tenant), After: after, Limit: limit}
	more, err := store.ListAs(ctx, c.store, part, func(name string, r store.Record[*internalv1.NamespaceRecord]) error {
		shard := shards.ShardID(r.Message.GetShardId())
		byShard[shard] = append(byShard[shard], tenancy.NamespaceID(r.Message.GetId()))
		next = name
		return nil
	})
	if !more {
		next = ""
	}
	return byShard, next, err
}

// HasKeys reports whether this cluster stores a key with a prefix in a namespace.
func (c *Table) HasKeys(ctx context.Context, tenant tenancy.TenantID, namespace string, prefix []byte) (bool, error) {
	r, err := c.store.ReadNamespace(ctx, tenant, namespace)
	if err != nil || !r.Exists() {
		return false, err
	}
	at, keys := RouteOf(r.Message), tenancy.KeysWith(prefix)
	page, err := store.ResponseAs[*flotillav1.RangeResponse](c.client.QueryShard(ctx, at.Shard, at.Namespace, &flotillav1.RangeRequest{
		Keys: &flotillav1.KeyRange{Start: keys.Start, End: keys.End}, KeysOnly: true, Limit: 1,
	}))
	if err != nil {
		return false, fmt.Errorf("look for keys in namespace %d: %w", at.Namespace, err)
	}
	return len(page.GetKvs()) > 0, nil
}

// CheckUnused returns an error unless all namespaces of a tenant are empty.
func (c *Table) CheckUnused(ctx context.Context, id tenancy.TenantID) error {
	_, err := store.ListAs(ctx, c.store, store.Span{Prefix: store.NamespacePrefix(id)}, func(name string, r store.Record[*internalv1.NamespaceRecord]) error {
		return c.client.CheckEmpty(ctx, id, name, r.Message)
	})
	return err
}

// ReleaseNamespace ends a quarantine. The audit log is on another shard, so its entry is written first.
func (c *Table) ReleaseNamespace(ctx context.Context, shard shards.ShardID, id tenancy.NamespaceID, name string) error {
	if err := c.audit.Commit(ctx, &store.Txn{}, tenancy.TenantRef{}, name, fmt.Sprintf("requested the release of namespace ID %d on shard %d", id, shard)); err != nil {
		return err
	}
	_, err := c.host.Propose(ctx, shard, tenancy.SystemTenant, &internalv1.Command{
		NamespaceId: uint64(id), Operation: &internalv1.Command_ReleaseNamespace{ReleaseNamespace: &internalv1.ReleaseNamespace{}},
	})
	return err
}

// ProtectNamespace turns a namespace's deletion protection on or off, unless on is nil, and returns the namespace.
func (c *Table) ProtectNamespace(ctx context.Context, tenant tenancy.TenantID, name string, on *bool) (after Namespace, err error) {
	err = store.RetryConflicts(ctx, func() error {
		owner, err := c.store.RequireTenant(ctx, tenant)
		if err != nil {
			return err
		}
		r, err := RequireServed(ctx, c.store, tenant, name)
		if after = namespaceOf(name, r.Message); err != nil || on == nil || *on == after.DeletionProtection {
			return err
		}
		if err := rules.CheckProtectable(tenant, owner.Message); err != nil {
			return err
		}
		move, err := c.store.ReadMove(ctx, tenancy.NamespaceID(r.Message.GetId()))
		if err != nil {
			return err
		}
		if move.Message.GetState() == rules.MoveCopying && move.Message.GetDeparture() >= rules.DeparturePaused {
			return rules.ErrUnfinished // the setting may already have been sent to the other cluster
		}
		rules.SetProtection(owner.Message, r.Message, *on)
		after.DeletionProtection = *on
		var t store.Txn
		t.Replace(store.TenantKey(tenant), owner.Revision, owner.Message)
		t.Replace(store.NamespaceKey(tenant, name), r.Revision, r.Message)
		return c.audit.Commit(ctx, &t, rules.RefOf(tenant, owner.Message), name, tenants.DescribeProtection("namespace", *on))
	})
	return after, err
}
