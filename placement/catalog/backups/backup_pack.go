package backups

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

const (
	// packedBytes is the approximate size limit for the rows of one response.
	packedBytes = 16 << 20
	// exportsAtOnce limits concurrent shard reads, which mostly wait for a ReadIndex round or the disk.
	exportsAtOnce = 3
	// packedKeys is the approximate limit for the API keys in one response.
	packedKeys = 5000
)

var errMarkUnknown = rules.StateError("the backup mark is unknown or has expired", "start a new backup")

// A Selection selects TENANT or TENANT/NAMESPACE names: either Names, or up to Limit names after After.
type Selection struct {
	Names []string
	After string
	Limit uint64
}

// selected validates a backup's mark and reads the records of a selection.
func selected[R any, M store.Pointer[R]](ctx context.Context, c *Exporter, mark *internalv1.ClusterMark, prefix string, s Selection) (names []string, records []store.Record[M], err error) {
	if err := c.checkMark(ctx, mark); err != nil {
		return nil, nil, err
	}
	if len(s.Names) > 0 {
		records, err = store.ReadEach[R, M](ctx, c.store, s.Names, func(name string) string { return prefix + name })
		return s.Names, records, err
	}
	_, err = store.ListAs(ctx, c.store, store.Span{Prefix: prefix, After: s.After, Limit: s.Limit}, func(name string, r store.Record[M]) error {
		names, records = append(names, name), append(records, r)
		return nil
	})
	return names, records, err
}

// isAfter reports whether a tenant was created after a mark (K3).
func isAfter(mark *internalv1.ClusterMark, r *internalv1.TenantRecord) bool {
	return mark.GetNextTenantNumber() != 0 && r.GetNumber() >= mark.GetNextTenantNumber()
}

// PackedTenant is the backup of a tenant, without its namespaces.
type PackedTenant struct {
	Name string
	// State is nil if the tenant does not exist, is being deleted or restored, or was created after the mark.
	State     *internalv1.TenantBackupState
	Restoring bool
}

// PackTenants reads as many tenants of a selection as fit in one response.
func (c *Exporter) PackTenants(ctx context.Context, mark *internalv1.ClusterMark, s Selection) (list []PackedTenant, err error) {
	cluster, err := c.store.Cluster(ctx)
	if err != nil {
		return nil, err
	}
	names, records, err := selected[internalv1.TenantRecord](ctx, c, mark, store.TenantsPrefix, s)
	if err != nil {
		return nil, err
	}
	var states []*internalv1.TenantBackupState
	for i, keys := 0, uint64(0); i < len(names) && keys < packedKeys; i++ {
		one, r := PackedTenant{Name: names[i]}, records[i]
		if r.Exists() && r.Message.GetState() != tenants.Deleting && !isAfter(mark, r.Message) {
			if one.Restoring = rules.Restoring(r.Message); !one.Restoring {
				one.State = c.tenantState(cluster, names[i], r.Message)
				states, keys = append(states, one.State), keys+r.Message.GetApiKeys()
			}
		}
		list = append(list, one)
	}
	return list, c.addCredentials(ctx, states)
}

// PackedNamespace is the backup of a namespace.
type PackedNamespace struct {
	// Name is TENANT/NAMESPACE.
	Name string
	// State is nil if this cluster does not have the namespace. It lacks the counters if the namespace is too
	// large, moving or unreachable.
	State *internalv1.BackupState
	// Rows has all rows of the namespace, each prefixed with its length.
	Rows []byte
	// Ages are the rows that map times to revisions.
	Ages []*internalv1.MovedRow
	// Unreached is true if the namespace's shard could not be marked, or if a recovery has lost the namespace.
	Unreached bool
}

// PackNamespaces reads as many namespaces of a selection as fit in one response. It queries each shard once.
func (c *Exporter) PackNamespaces(ctx context.Context, mark *internalv1.ClusterMark, s Selection) ([]PackedNamespace, error) {
	cluster, err := c.store.Cluster(ctx)
	if err != nil {
		return nil, err
	}
	names, records, err := selected[internalv1.NamespaceRecord](ctx, c, mark, store.NamespacesPrefix, s)
	if err != nil {
		return nil, err
	}
	if err := c.leaveOut(ctx, mark, names, records); err != nil {
		return nil, err
	}
	exported, err := c.exportAll(ctx, mark, records) // consumed by the loop below
	if err != nil {
		return nil, err
	}
	list, now := make([]PackedNamespace, 0, len(names)), c.clock.NowMS()
	for i, r := range records {
		one, shard := PackedNamespace{Name: names[i]}, r.Message.GetShardId()
		if r.Exists() {
			one.State = &internalv1.BackupState{TimeMs: now, Level: cluster.GetLevel(), ClusterId: cluster.GetClusterId(), NamespaceId: r.Message.GetId()}
			one.State.DeletionProtection = r.Message.GetDeletionProtection()
			one.Unreached = slices.Contains(mark.GetUnreached(), shard)
		}
		if r.Exists() && !one.Unreached {
			left := exported[shard]
			if len(left) == 0 {
				break
			}
			one.State.State, one.Rows, one.Ages, exported[shard] = left[0].GetState(), left[0].GetRows(), left[0].GetAges(), left[1:]
		}
		if r.Message.GetLost() {
			one.State.State, one.Rows, one.Ages, one.Unreached = nil, nil, nil, true
		}
		list = append(list, one)
	}
	return list, nil
}

// leaveOut empties the records of namespaces that another cluster has, or whose tenants were created after a mark (K3).
func (c *Exporter) leaveOut(ctx context.Context, mark *internalv1.ClusterMark, names []string, records []store.Record[*internalv1.NamespaceRecord]) error {
	var late []int
	for i, r := range records {
		if !rules.HoldsData(r.Message) {
			records[i] = store.Record[*internalv1.NamespaceRecord]{}
		} else if r.Exists() && r.Message.GetId() >= mark.GetNextNamespaceId() {
			late = append(late, i)
		}
	}
	owners, err := store.ReadEach[internalv1.TenantRecord](ctx, c.store, late, func(i int) string {
		tenant, _, _ := strings.Cut(names[i], "/")
		return store.TenantsPrefix + tenant
	})
	if err != nil {
		return err
	}
	for i, owner := range owners {
		if !owner.Exists() || isAfter(mark, owner.Message) {
			records[late[i]] = store.Record[*internalv1.NamespaceRecord]{}
		}
	}
	return nil
}

// exportAll queries the shards of the namespaces in order, until the responses total packedBytes.
func (c *Exporter) exportAll(
	ctx context.Context, mark *internalv1.ClusterMark, records []store.Record[*internalv1.NamespaceRecord],
) (map[uint64][]*internalv1.SmallNamespace, error) {
	var mu sync.Mutex
	var bytes atomic.Int64
	exported, asked := make(map[uint64][]*internalv1.SmallNamespace), make(map[uint64]bool)
	asking, ctx := errgroup.WithContext(ctx)
	asking.SetLimit(exportsAtOnce)
	for i, r := range records {
		shard := r.Message.GetShardId()
		if !r.Exists() || asked[shard] || slices.Contains(mark.GetUnreached(), shard) {
			continue
		}
		if asked[shard] = true; bytes.Load() >= packedBytes {
			break
		}
		asking.Go(func() error {
			response, err := c.exportSmall(ctx, shard, records[i:])
			for _, small := range response {
				bytes.Add(int64(len(small.GetRows())))
			}
			mu.Lock()
			defer mu.Unlock()
			exported[shard] = response
			return err
		})
	}
	return exported, asking.Wait() //nolint:wrapcheck // that of exportSmall
}

// exportSmall exports the given namespaces that are on one shard.
func (c *Exporter) exportSmall(ctx context.Context, shard uint64, records []store.Record[*internalv1.NamespaceRecord]) ([]*internalv1.SmallNamespace, error) {
	req := &internalv1.ExportSmall{}
	for _, r := range records {
		if r.Message.GetShardId() == shard {
			req.NamespaceIds, req.Epochs = append(req.NamespaceIds, r.Message.GetId()), append(req.Epochs, r.Message.GetEpoch())
		}
	}
	response, err := store.ResponseAs[*internalv1.ExportSmallResponse](c.client.QueryShard(ctx, shards.ShardID(shard), 0, req))
	if err != nil {
		return nil, fmt.Errorf("export namespaces of shard %d: %w", shard, err)
	}
	return response.GetNamespaces(), nil
}
