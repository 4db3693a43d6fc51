// Package catalog keeps what the platform knows of itself in its own key space:
// the system namespace on the system shard. Its records are typed here; nobody
// else spells their keys.
//
//	cluster                      ClusterRecord
//	nodes/<node>                 NodeRecord
//	live/<node>                  the node's boot id, kept by a lease of the node
//	placements/<shard>           PlacementRecord
//	shards/<shard>               ShardRecord
//	tenants/<tenant>             TenantRecord
//	removed-tenants/<number>     RemovedTenantRecord
//	namespaces/<tenant>/<name>   NamespaceRecord
//	namespace-numbers/<number>   IndexRecord, as is tenant-numbers/<number>
//	marks                        MarksRecord
//	changed/<mark>/<name>        empty: a tenant or namespace has changed since a backup began
//	moves/<namespace number>     NamespaceMoveRecord
//	keys/<id>                    APIKeyRecord
//	tenant-keys/<tenant>/<id>    empty: the keys of a tenant
//	issuers/<tenant>             IssuersRecord
//	token-keys/<id>              TokenKeyRecord
//	operators/<name>             OperatorRecord
//	etcd-users/<user>            EtcdNameRecord, as are etcd-roles/<role> and etcd-homes/<name>
//
// Names are of [a-z0-9-], key ids of letters and digits, and node ids are UUIDs,
// so the slashes separate.
//
// Every record is changed by compare-and-set on what was read. A node follows the
// records by one watch, which keeps two memories true: the cache of those that
// requests need, and the Directory of nodes and placements.
package catalog

import (
	"cmp"
	"context"
	"iter"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// Host reaches the shards, wherever their replicas are.
type Host interface {
	// Propose applies a command and returns its answer.
	Propose(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, command *internalv1.Command) (proto.Message, error)
	// Query answers a read: a GetRequest by a GetResponse, a RangeRequest by a
	// RangeResponse.
	Query(ctx context.Context, shard shards.ShardID, ns tenancy.NamespaceID, c shards.Consistency, request proto.Message) (proto.Message, error)
	// Watch yields the answers of one watch until it ends, and then why.
	Watch(ctx context.Context, shard shards.ShardID, owner watch.Owner, spec watch.Spec) iter.Seq2[watch.Answer, error]
}

// Config is how the catalog is kept. Zero fields take the defaults.
type Config struct {
	// FreshFor is for how long the records in memory are used after they were
	// last known to be all that there is, while the system shard can be reached: longer
	// than its leader's change takes, which is to make nobody wait. Default 5 s.
	FreshFor time.Duration
}

// A Catalog reads and changes the records. Look-ups that every request makes
// are answered from a bounded cache; Run keeps it true. Safe for concurrent
// use.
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

// New makes a catalog. Run keeps the directory true as well; the host may need
// it to find the system shard. now is the clock of times that are written, and
// of how long ago something was known.
func New(host Host, directory *Directory, cfg Config, now func() time.Time, log *slog.Logger) (*Catalog, error) {
	records, err := newCache(recordsCachedMax)
	if err != nil {
		return nil, err
	}
	st := &store{host: host, directory: directory, now: now, log: log, cache: records}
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
	c.backfillCatalog = &backfillCatalog{store: st, allocator: c.allocator}
	c.backupCatalog = &backupCatalog{store: st, client: c.shardClient, moves: c.moveCatalog, namespaces: c.namespaceCatalog}
	c.usageCatalog = &usageCatalog{store: st, client: c.shardClient}
	c.purgeCatalog = &purgeCatalog{store: st, allocator: c.allocator, client: c.shardClient, usage: c.usageCatalog}
	c.etcdCatalog = &etcdCatalog{
		store: st, allocator: c.allocator, moves: c.moveCatalog, tenants: c.tenantCatalog,
		namespaces: c.namespaceCatalog, purges: c.purgeCatalog,
	}
	c.credentialCatalog = &credentialCatalog{store: st}
	c.restoreCatalog = &restoreCatalog{
		store: st, allocator: c.allocator, client: c.shardClient, moves: c.moveCatalog,
		namespaces: c.namespaceCatalog, backups: c.backupCatalog, etcd: c.etcdCatalog, credentials: c.credentialCatalog,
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
