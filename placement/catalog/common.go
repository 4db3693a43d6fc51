package catalog

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/secrets"
)

// common has the dependencies of all components, and the operations that several of them need.
type common struct {
	store     *store.Store
	host      Host
	directory *Directory
	now       func() time.Time
	clock     *clustertime.Clock // nil if now is always trusted
	monitor   ShardMonitor       // may be nil
	rootKeys  *secrets.RootKeys  // may be nil
	log       *slog.Logger
	// manyDue holds a token after a bulk deletion. See ManyTenantsDue.
	manyDue chan struct{}
}

func (c *common) nowMS() uint64 { return uint64(c.now().UnixMilli()) }

// mayDelete reports whether the deadline of an automatic deletion has passed on a clock that can be trusted.
func (c *common) mayDelete(deadlineMS uint64) bool {
	return deadlineMS <= c.nowMS() && !c.clock.Defers(time.UnixMilli(int64(deadlineMS)))
}

// readCluster reads the cluster's record.
func (c *common) readCluster(ctx context.Context) (*internalv1.ClusterRecord, error) {
	cluster, err := c.store.ReadCluster(ctx)
	return cluster.Message, err
}

// RequireLevel returns a *shards.LevelError unless the cluster has reached a feature level.
func (c *common) RequireLevel(ctx context.Context, level uint32) error {
	cluster, err := c.readCluster(ctx)
	if err == nil && cluster.GetLevel() < level {
		return &shards.LevelError{Needs: level, Has: cluster.GetLevel()}
	}
	return err
}

// HasLevel reports whether the cluster is known to have reached a feature level. It uses the directory once that is loaded.
func (c *common) HasLevel(ctx context.Context, level uint32) bool {
	if known := c.directory.Level(); known != 0 {
		return known >= level
	}
	return c.RequireLevel(ctx, level) == nil
}

// requireServed reads the record of a namespace that this cluster serves.
func (c *common) requireServed(ctx context.Context, tenant tenancy.TenantID, name string) (store.Record[*internalv1.NamespaceRecord], error) {
	r, err := c.store.RequireNamespace(ctx, tenant, name)
	if err == nil {
		err = checkHere(r.Message)
	}
	return r, err
}

// dataShards lists the shards that namespaces are placed on, by number.
func (c *common) dataShards(ctx context.Context) ([]shardRecord, error) {
	var list []shardRecord
	_, err := store.ListAs(ctx, c.store, store.Span{Prefix: store.ShardsPrefix}, func(name string, r store.Record[*internalv1.ShardRecord]) error {
		id, err := store.ParseShard(name)
		list = append(list, shardRecord{id: id, Record: r})
		return err
	})
	slices.SortFunc(list, func(a, b shardRecord) int { return cmp.Compare(a.id, b.id) })
	return list, err
}

// Purges lists up to limit pending purges.
func (c *common) Purges(ctx context.Context, limit uint64) (list []Purge, err error) {
	err = c.eachPurge(ctx, store.Span{Prefix: store.PurgesPrefix, Limit: limit}, func(p Purge) { list = append(list, p) })
	return list, err
}

func (c *common) eachPurge(ctx context.Context, s store.Span, visit func(Purge)) error {
	_, err := store.ListAs(ctx, c.store, s, func(name string, found store.Record[*internalv1.PurgeRecord]) error {
		id, err := strconv.ParseUint(name, 10, 64)
		if err != nil {
			return fmt.Errorf("invalid purge key in the catalog: %w", err)
		}
		visit(pendingPurge(tenancy.NamespaceID(id), found.Message))
		return nil
	})
	return err
}

func pendingPurge(id tenancy.NamespaceID, r *internalv1.PurgeRecord) Purge {
	purge := Purge{
		Route:    Route{Namespace: id, Shard: shards.ShardID(r.GetShardId()), Epoch: r.GetEpoch()},
		Tenant:   tenancy.TenantRef{ID: tenancy.TenantID(r.GetTenant()), Number: tenancy.TenantNumber(r.GetTenantNumber())},
		restored: r.GetRestoreUntilMs() != 0, byMonth: r.GetStoredByMonth(),
	}
	if r.GetContinues() { // an abandoned restore is not billed for the usage of the original
		purge.Tenant = tenancy.TenantRef{}
	}
	if r.GetCopyShardId() != 0 { // purge the copy first
		purge.Then, purge.Shard, purge.Copy = purge.Shard, shards.ShardID(r.GetCopyShardId()), true
	}
	return purge
}

// alterTenant edits a tenant's record, and writes the detail that how returns to the audit log. If the record is
// unchanged, it writes nothing.
func (c *common) alterTenant(ctx context.Context, id tenancy.TenantID, how func(*internalv1.TenantRecord, *store.Txn) (detail string, err error)) (*Tenant, error) {
	var after *Tenant
	err := store.RetryConflicts(ctx, func() error {
		r, err := c.store.RequireTenant(ctx, id)
		if err != nil {
			return err
		}
		var t store.Txn
		r.Message.State = cmp.Or(r.Message.GetState(), TenantActive)
		before := proto.CloneOf(r.Message)
		detail, err := how(r.Message, &t)
		if err != nil {
			return err
		}
		if after, err = tenantOf(id, r.Message); err != nil || proto.Equal(before, r.Message) {
			return err
		}
		t.Replace(store.TenantKey(id), r.Revision, r.Message)
		return c.commitAudited(ctx, &t, refOf(id, r.Message), string(id), detail)
	})
	return after, err
}
