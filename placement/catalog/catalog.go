package catalog

import (
	"cmp"
	"context"
	"iter"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/backfill"
	"github.com/flotillakv/flotilla/placement/catalog/backups"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/etcdusers"
	"github.com/flotillakv/flotilla/placement/catalog/internal/clock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/masterkeys"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/purge"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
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
	Shards cluster.ShardMonitor
	// RootKeys, if set, wrap and unwrap the master keys.
	RootKeys *secrets.RootKeys
	// CacheBytes limits the memory of cached records. The default is CacheBytesDefault.
	CacheBytes int
}

// ErrConflict means that a record changed between a read and the commit. Nothing was written.
var ErrConflict = store.ErrConflict

// CacheBytesDefault is the default of Config.CacheBytes.
const CacheBytesDefault = store.CacheBytesMax

// A Catalog reads and changes the records. Per-request lookups use a bounded cache, which Run keeps up to date. A
// Catalog is safe for concurrent use.
type Catalog struct {
	*follower

	*namespaces.ShardClient
	*audit.Log
	*cluster.Topology
	*tenants.Registry
	*tenants.Credentials
	*masterkeys.Manager
	*signin.Operators
	*signin.Providers
	*namespaces.MoveTable
	*namespaces.Table
	*etcdusers.Users
	*usage.Ledger
	*purge.Purger
	*backups.Exporter
	*backups.Restorer
	*backups.Transfers
	*backfill.Migrator
}

// New creates a catalog. Run also updates directory, which host may need to find the system shard. now is the
// clock for cache freshness, and the default for Config.Time.
func New(host Host, directory *cluster.Directory, cfg Config, now func() time.Time, log *slog.Logger) (*Catalog, error) {
	st := store.New(host, directory.Known, cmp.Or(cfg.FreshFor, 5*time.Second), cmp.Or(cfg.CacheBytes, CacheBytesDefault), now)
	clk := clock.New(cfg.Time, now)

	// Each part depends only on parts that are created before it.
	c := &Catalog{}
	auditor := audit.NewWriter(st, clk)
	allocator := cluster.NewAllocator(st, clk, directory, cfg.Shards)
	c.ShardClient = namespaces.NewShardClient(host)
	c.Log = audit.NewLog(st, auditor)
	c.Topology = cluster.NewTopology(st, clk, log, directory, auditor, allocator)
	c.Registry = tenants.NewRegistry(st, clk, auditor, allocator)
	c.Credentials = tenants.NewCredentials(st, clk, auditor, c.Registry)
	c.Manager = masterkeys.NewManager(st, clk, cfg.RootKeys, auditor, c.Topology)
	c.Operators = signin.NewOperators(st, clk, auditor)
	c.Providers = signin.NewProviders(st, clk, auditor, c.Credentials)
	c.MoveTable = namespaces.NewMoveTable(st, clk, log, auditor, allocator, c.Topology, c.ShardClient)
	c.Table = namespaces.NewTable(st, host, clk, auditor, allocator, c.Registry, c.ShardClient, c.MoveTable)
	c.Users = etcdusers.NewUsers(st, clk, log, auditor, allocator, c.Registry, c.ShardClient, c.Table)
	c.Ledger = usage.NewLedger(st, clk, c.ShardClient)
	c.Purger = purge.NewPurger(st, clk, auditor, allocator, c.ShardClient, c.Ledger)
	c.Exporter = backups.NewExporter(st, clk, log, auditor, allocator, c.Manager, c.ShardClient, c.MoveTable, c.Table, c.Ledger, c.Topology)
	c.Restorer = backups.NewRestorer(
		st, clk, log, auditor, allocator, c.Topology, c.Credentials, c.Manager,
		c.Providers, c.ShardClient, c.MoveTable, c.Table, c.Users, c.Ledger, c.Exporter,
	)
	c.Transfers = backups.NewTransfers(st, clk, auditor, allocator, c.ShardClient, c.MoveTable, c.Table, c.Restorer)
	c.Migrator = backfill.NewMigrator(st, clk, allocator, c.MoveTable)
	c.follower = &follower{store: st, host: host, log: log, directory: directory, cluster: c.Topology, purges: c.Purger, stop: func(error) {}}
	return c, nil
}

// Unreachable reports whether the last probe of the system shard failed. The directory and cached records may then be stale.
func (c *Catalog) Unreachable() bool { return c.store.Freshness.Unreachable.Load() }
