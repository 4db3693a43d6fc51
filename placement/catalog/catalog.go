package catalog

import (
	"cmp"
	"context"
	"iter"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/secrets"
)

// Host sends requests to shards, on any node.
type Host interface {
	// Propose applies a command and returns its response.
	Propose(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, command *internalv1.Command) (proto.Message, error)
	// Query performs a read, such as a GetRequest or a RangeRequest, and returns the matching response.
	Query(ctx context.Context, shard shards.ShardID, ns tenancy.NamespaceID, c shards.Consistency, request proto.Message) (proto.Message, error)
	// Watch yields the responses of a watch, followed by the error that ended it.
	Watch(ctx context.Context, shard shards.ShardID, owner watch.Owner, spec watch.Spec) iter.Seq2[watch.Answer, error]
}

// Config configures a Catalog. Zero fields use the defaults.
type Config struct {
	// FreshFor is how long cached records are used after they were last confirmed to be current, while the system
	// shard is reachable. It should exceed a leader election, so that elections do not delay requests. Default 5
	// s.
	FreshFor time.Duration
	// Time, if set, is the clock for stored timestamps and automatic deletions.
	Time *clustertime.Clock
	// Shards, if set, lets new namespaces avoid the shards that are unavailable.
	Shards ShardMonitor
	// RootKeys, if set, wrap and unwrap the master keys.
	RootKeys *secrets.RootKeys
	// CacheBytes limits the memory of cached records. The default is CacheBytesDefault.
	CacheBytes int
}

// CacheBytesDefault is the default of Config.CacheBytes.
const CacheBytesDefault = store.CacheBytesMax

// A Catalog reads and changes the records. Per-request lookups use a bounded cache, which Run keeps up to date. A
// Catalog is safe for concurrent use.
type Catalog struct {
	*common
	*follower
	*shardClient
	*allocator

	*clusterCatalog
	*tenantCatalog
	*namespaceCatalog
	*credentialCatalog
	*operatorCatalog
	*ssoCatalog
	*etcdCatalog
	*moveCatalog
	*transferCatalog
	*backupCatalog
	*restoreCatalog
	*purgeCatalog
	*usageCatalog
	*auditCatalog
	*backfillCatalog
}

// New creates a catalog. Run also updates directory, which host may need to find the system shard. now is the
// clock for cache freshness, and the default for Config.Time.
func New(host Host, directory *Directory, cfg Config, now func() time.Time, log *slog.Logger) (*Catalog, error) {
	base := &common{
		store: store.New(host, directory.known, cmp.Or(cfg.FreshFor, 5*time.Second), cmp.Or(cfg.CacheBytes, CacheBytesDefault), now),
		host:  host, directory: directory, now: now, monitor: cfg.Shards, rootKeys: cfg.RootKeys, log: log, manyDue: make(chan struct{}, 1),
	}
	if cfg.Time != nil {
		base.now, base.clock = cfg.Time.Now, cfg.Time
	}

	// Each component depends only on components that are created before it.
	c := &Catalog{common: base, shardClient: &shardClient{host}}
	c.allocator = &allocator{common: base}
	c.moveCatalog = &moveCatalog{common: base, client: c.shardClient}
	c.tenantCatalog = &tenantCatalog{common: base, allocator: c.allocator, moves: c.moveCatalog}
	c.namespaceCatalog = &namespaceCatalog{
		common: base, allocator: c.allocator, client: c.shardClient, moves: c.moveCatalog,
		tenants: c.tenantCatalog, owners: newOwners(),
	}
	c.clusterCatalog = &clusterCatalog{common: base, moves: c.moveCatalog}
	c.backfillCatalog = &backfillCatalog{common: base, allocator: c.allocator, moves: c.moveCatalog}
	c.usageCatalog = &usageCatalog{common: base, client: c.shardClient}
	c.backupCatalog = &backupCatalog{common: base, client: c.shardClient, moves: c.moveCatalog, namespaces: c.namespaceCatalog, usage: c.usageCatalog}
	c.purgeCatalog = &purgeCatalog{common: base, allocator: c.allocator, client: c.shardClient, usage: c.usageCatalog}
	c.etcdCatalog = &etcdCatalog{
		common: base, allocator: c.allocator, moves: c.moveCatalog, tenants: c.tenantCatalog,
		namespaces: c.namespaceCatalog,
	}
	c.credentialCatalog = &credentialCatalog{common: base}
	c.ssoCatalog = &ssoCatalog{common: base, credentials: c.credentialCatalog}
	c.restoreCatalog = &restoreCatalog{
		common: base, allocator: c.allocator, client: c.shardClient, moves: c.moveCatalog, cluster: c.clusterCatalog,
		namespaces: c.namespaceCatalog, backups: c.backupCatalog, etcd: c.etcdCatalog, credentials: c.credentialCatalog, sso: c.ssoCatalog,
	}
	c.transferCatalog = &transferCatalog{
		common: base, allocator: c.allocator, client: c.shardClient, moves: c.moveCatalog,
		namespaces: c.namespaceCatalog, restores: c.restoreCatalog,
	}
	c.operatorCatalog = &operatorCatalog{common: base}
	c.auditCatalog = &auditCatalog{common: base}
	c.follower = &follower{common: base, cluster: c.clusterCatalog, stop: func(error) {}}
	return c, nil
}

// Unreachable reports whether the last probe of the system shard failed. The directory and cached records may then be stale.
func (c *Catalog) Unreachable() bool { return c.store.Freshness.Unreachable.Load() }
