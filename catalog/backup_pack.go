package catalog

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

const (
	// packedBytes is how many bytes of rows are read for one answer, about.
	packedBytes = 16 << 20
	// exportsAtOnce is how many shards are read side by side. One would mostly wait for its round between replicas, or for the disk.
	exportsAtOnce = 3
	// packedKeys is how many API keys the tenants of one answer have, about.
	packedKeys = 5000
)

var errMarkUnknown = stateError("the backup mark is unknown or has expired", "start a new backup")

// A Selection is some tenants, or TENANT/NAMESPACE: those that it names, or else up to Limit after a name.
type Selection struct {
	Names []string
	After string
	Limit uint64
}

// selected reads the records of a selection, for the backup that has begun with a mark.
func selected[R any, M pointer[R]](ctx context.Context, c *backupCatalog, mark *internalv1.ClusterMark, prefix string, s Selection) (names []string, records []record[M], err error) {
	if err := c.checkMark(ctx, mark); err != nil {
		return nil, nil, err
	}
	if len(s.Names) > 0 {
		records, err = readEach[R, M](ctx, c.store, s.Names, func(name string) string { return prefix + name })
		return s.Names, records, err
	}
	_, err = listAs(ctx, c.store, span{prefix: prefix, after: s.After, limit: s.Limit}, func(name string, r record[M]) error {
		names, records = append(names, name), append(records, r)
		return nil
	})
	return names, records, err
}

// isAfter reports whether a tenant was created after a mark (K3).
func isAfter(mark *internalv1.ClusterMark, r *internalv1.TenantRecord) bool {
	return mark.GetNextTenantNumber() != 0 && r.GetNumber() >= mark.GetNextTenantNumber()
}

// PackedTenant is what a backup has of a tenant, besides its namespaces.
type PackedTenant struct {
	Name string
	// State is nil if there is no such tenant, it is being deleted or restored, or was created after the mark.
	State     *internalv1.TenantBackupState
	Restoring bool
}

// PackTenants reads the first tenants of a selection, as many as fit.
func (c *backupCatalog) PackTenants(ctx context.Context, mark *internalv1.ClusterMark, s Selection) (list []PackedTenant, err error) {
	cluster, err := c.clusterAtLevel(ctx, 0)
	if err != nil {
		return nil, err
	}
	names, records, err := selected[internalv1.TenantRecord](ctx, c, mark, tenantsPrefix, s)
	if err != nil {
		return nil, err
	}
	var states []*internalv1.TenantBackupState
	for i, keys := 0, uint64(0); i < len(names) && keys < packedKeys; i++ {
		one, r := PackedTenant{Name: names[i]}, records[i]
		if r.exists() && r.message.GetState() != TenantDeleting && !isAfter(mark, r.message) {
			if one.Restoring = restoring(r.message); !one.Restoring {
				one.State = c.tenantState(cluster, names[i], r.message)
				states, keys = append(states, one.State), keys+r.message.GetApiKeys()
			}
		}
		list = append(list, one)
	}
	return list, c.addCredentials(ctx, states)
}

// PackedNamespace is what a backup has of a namespace.
type PackedNamespace struct {
	// Name is TENANT/NAMESPACE.
	Name string
	// State is nil if there is no such namespace here. It lacks the counters if the namespace is too large, moves, or is unreached.
	State *internalv1.BackupState
	// Rows are all its rows, each after its length.
	Rows []byte
	// Ages are those of them that tell when it had which revision.
	Ages []*internalv1.MovedRow
	// Unreached says that its shard has not taken the mark.
	Unreached bool
}

// PackNamespaces reads the first namespaces of a selection, as many as fit. Each shard is asked once.
func (c *backupCatalog) PackNamespaces(ctx context.Context, mark *internalv1.ClusterMark, s Selection) ([]PackedNamespace, error) {
	cluster, err := c.clusterAtLevel(ctx, 0)
	if err != nil {
		return nil, err
	}
	names, records, err := selected[internalv1.NamespaceRecord](ctx, c, mark, namespacesPrefix, s)
	if err != nil {
		return nil, err
	}
	if err := c.leaveOut(ctx, mark, names, records); err != nil {
		return nil, err
	}
	exported, err := c.exportAll(ctx, mark, records) // what is left of each shard's answer
	if err != nil {
		return nil, err
	}
	list, now := make([]PackedNamespace, 0, len(names)), c.nowMS()
	for i, r := range records {
		one, shard := PackedNamespace{Name: names[i]}, r.message.GetShardId()
		if r.exists() {
			one.State = &internalv1.BackupState{TimeMs: now, Level: cluster.GetLevel(), ClusterId: cluster.GetClusterId(), NamespaceId: r.message.GetId()}
			one.Unreached = slices.Contains(mark.GetUnreached(), shard)
		}
		if r.exists() && !one.Unreached {
			left := exported[shard]
			if len(left) == 0 {
				break
			}
			one.State.State, one.Rows, one.Ages, exported[shard] = left[0].GetState(), left[0].GetRows(), left[0].GetAges(), left[1:]
		}
		list = append(list, one)
	}
	return list, nil
}

// leaveOut empties the records of namespaces that another cluster serves, or whose tenants were created after a mark (K3).
func (c *backupCatalog) leaveOut(ctx context.Context, mark *internalv1.ClusterMark, names []string, records []record[*internalv1.NamespaceRecord]) error {
	var late []int
	for i, r := range records {
		if r.message.GetElsewhere() != nil {
			records[i] = record[*internalv1.NamespaceRecord]{}
		} else if r.exists() && r.message.GetId() >= mark.GetNextNamespaceId() {
			late = append(late, i)
		}
	}
	owners, err := readEach[internalv1.TenantRecord](ctx, c.store, late, func(i int) string {
		tenant, _, _ := strings.Cut(names[i], "/")
		return tenantsPrefix + tenant
	})
	if err != nil {
		return err
	}
	for i, owner := range owners {
		if !owner.exists() || isAfter(mark, owner.message) {
			records[late[i]] = record[*internalv1.NamespaceRecord]{}
		}
	}
	return nil
}

// exportAll asks the shards of some namespaces for them, in the order in which they are needed, until the answers have packedBytes.
func (c *backupCatalog) exportAll(
	ctx context.Context, mark *internalv1.ClusterMark, records []record[*internalv1.NamespaceRecord],
) (map[uint64][]*internalv1.SmallNamespace, error) {
	var mu sync.Mutex
	var bytes atomic.Int64
	exported, asked := make(map[uint64][]*internalv1.SmallNamespace), make(map[uint64]bool)
	asking, ctx := errgroup.WithContext(ctx)
	asking.SetLimit(exportsAtOnce)
	for i, r := range records {
		shard := r.message.GetShardId()
		if !r.exists() || asked[shard] || slices.Contains(mark.GetUnreached(), shard) {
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

// exportSmall asks a shard for those of some namespaces that it has.
func (c *backupCatalog) exportSmall(ctx context.Context, shard uint64, records []record[*internalv1.NamespaceRecord]) ([]*internalv1.SmallNamespace, error) {
	req := &internalv1.ExportSmall{}
	for _, r := range records {
		if r.message.GetShardId() == shard {
			req.NamespaceIds, req.Epochs = append(req.NamespaceIds, r.message.GetId()), append(req.Epochs, r.message.GetEpoch())
		}
	}
	response, err := responseAs[*internalv1.ExportSmallResponse](c.client.query(ctx, shards.ShardID(shard), 0, req))
	if err != nil {
		return nil, fmt.Errorf("export namespaces of shard %d: %w", shard, err)
	}
	return response.GetNamespaces(), nil
}
