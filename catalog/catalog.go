// Package catalog stores the cluster's metadata as typed records in the system namespace on the system shard. No
// other package constructs their keys.
//
//	cluster                      ClusterRecord
//	revocations                  RevocationsRecord
//	nodes/<node>                 NodeRecord
//	live/<node>                  the node's boot id, kept by a lease of the node
//	placements/<shard>           PlacementRecord
//	shards/<shard>               ShardRecord
//	tenants/<tenant>             TenantRecord
//	removed-tenants/<number>     RemovedTenantRecord
//	namespaces/<tenant>/<name>   NamespaceRecord
//	namespace-numbers/<number>   IndexRecord, as is tenant-numbers/<number>
//	audit/<id>                   AuditRecord
//	tenant-audit/<number>/<id>   empty: the audit log entries of a tenant
//	marks                        MarksRecord
//	changed/<mark>/<name>        empty: a tenant or namespace has changed since a backup began
//	sources/<cluster>            SourceRecord: a cluster whose backup was restored here
//	moves/<namespace number>     NamespaceMoveRecord
//	keys/<id>                    APIKeyRecord
//	tenant-keys/<tenant>/<id>    empty: the keys of a tenant
//	issuers/<tenant>             IssuersRecord, as is operator-issuers
//	sessions/<tenant>/<id>       SSOSessionRecord; the tenant is empty for operators
//	token-keys/<id>              TokenKeyRecord
//	operators/<name>             OperatorRecord
//	etcd-users/<user>            EtcdNameRecord, as are etcd-roles/<role> and etcd-homes/<name>
//	etcd-revoked/<user>          CertificateSet: the certificates of a deleted user
//
// Names consist of [a-z0-9-], key IDs are alphanumeric and node IDs are UUIDs, so none of them contains a slash.
//
// Every write is a compare-and-set against the records that were read. Each node runs one watch on the records,
// which keeps the record cache and the Directory of nodes and placements up to date.
//
// A Catalog consists of one component per concern, and each file name starts with the name of its component. The
// components share a record store (store.go). New shows their other dependencies.
package catalog

import (
	"cmp"
	"context"
	"iter"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/internal/secrets"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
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
}

// A Catalog reads and changes the records. Per-request lookups use a bounded cache, which Run keeps up to date. A
// Catalog is safe for concurrent use.
type Catalog struct {
	*store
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
	st := &store{host: host, directory: directory, now: now, log: log, cache: newCache(cacheBytesMax), manyDue: make(chan struct{}, 1)}
	st.monitor, st.rootKeys = cfg.Shards, cfg.RootKeys
	if cfg.Time != nil {
		st.now, st.clock = cfg.Time.Now, cfg.Time
	}
	st.freshness.init(cmp.Or(cfg.FreshFor, 5*time.Second), now)
	st.mark.Store(&knownMark{})

	// Each component depends only on components that are created before it.
	c := &Catalog{store: st, shardClient: &shardClient{host}}
	c.allocator = &allocator{store: st}
	c.moveCatalog = &moveCatalog{store: st, client: c.shardClient}
	c.tenantCatalog = &tenantCatalog{store: st, allocator: c.allocator, moves: c.moveCatalog}
	c.namespaceCatalog = &namespaceCatalog{
		store: st, allocator: c.allocator, client: c.shardClient, moves: c.moveCatalog,
		tenants: c.tenantCatalog, owners: newOwners(),
	}
	c.clusterCatalog = &clusterCatalog{store: st, moves: c.moveCatalog}
	c.backfillCatalog = &backfillCatalog{store: st, allocator: c.allocator, moves: c.moveCatalog}
	c.usageCatalog = &usageCatalog{store: st, client: c.shardClient}
	c.backupCatalog = &backupCatalog{store: st, client: c.shardClient, moves: c.moveCatalog, namespaces: c.namespaceCatalog, usage: c.usageCatalog}
	c.purgeCatalog = &purgeCatalog{store: st, allocator: c.allocator, client: c.shardClient, usage: c.usageCatalog}
	c.etcdCatalog = &etcdCatalog{
		store: st, allocator: c.allocator, moves: c.moveCatalog, tenants: c.tenantCatalog,
		namespaces: c.namespaceCatalog, purges: c.purgeCatalog,
	}
	c.credentialCatalog = &credentialCatalog{store: st}
	c.ssoCatalog = &ssoCatalog{store: st, credentials: c.credentialCatalog}
	c.restoreCatalog = &restoreCatalog{
		store: st, allocator: c.allocator, client: c.shardClient, moves: c.moveCatalog, cluster: c.clusterCatalog,
		namespaces: c.namespaceCatalog, backups: c.backupCatalog, etcd: c.etcdCatalog, credentials: c.credentialCatalog, sso: c.ssoCatalog,
	}
	c.transferCatalog = &transferCatalog{
		store: st, allocator: c.allocator, client: c.shardClient, moves: c.moveCatalog,
		namespaces: c.namespaceCatalog, restores: c.restoreCatalog,
	}
	c.operatorCatalog = &operatorCatalog{store: st}
	c.auditCatalog = &auditCatalog{store: st}
	c.follower = &follower{store: st, cluster: c.clusterCatalog, stop: func(error) {}}
	return c, nil
}

// Unreachable reports whether the last probe of the system shard failed. The directory and cached records may then be stale.
func (c *Catalog) Unreachable() bool { return c.freshness.unreachable.Load() }
