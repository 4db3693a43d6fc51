package backfill

import (
	"context"

	"github.com/flotillakv/flotilla/internal/scheduling/waitlock"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/internal/clock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// indexedMax limits the records that one call of Index processes.
const indexedMax = 500

// Migrator adds the tenant numbers and index entries that older versions did not write. The files before_levelN.go have
// the steps for each feature level.
type Migrator struct {
	store     *store.Store
	clock     *clock.Clock
	allocator *cluster.Allocator
	moves     *namespaces.MoveTable

	// stagesMu protects stages, and is held while waiting for data shards.
	stagesMu waitlock.Mutex
	stages   stagesPass

	// allocator.mu protects these fields. indexed is the last key that Index has processed.
	numbering numbering
	indexed   string
}

// NewMigrator creates the Migrator from the parts of the catalog that it uses.
func NewMigrator(st *store.Store, clk *clock.Clock, allocator *cluster.Allocator, moves *namespaces.MoveTable) *Migrator {
	return &Migrator{store: st, clock: clk, allocator: allocator, moves: moves}
}

// Index backfills a batch of index entries. After the indexes, it checks the stages
// of the namespaces. It reports whether more work is ready.
func (c *Migrator) Index(ctx context.Context) (more bool, err error) {
	more, stages, err := c.indexNext(ctx)
	if stages { // this waits for data shards, so it must not hold allocator.mu
		more, err = true, store.RetryConflicts(ctx, func() error { return c.checkSomeStages(ctx) })
	}
	return more && err == nil, err
}

// indexNext backfills a batch of the first incomplete index. If there is none, it reports whether stages remain to be checked.
func (c *Migrator) indexNext(ctx context.Context) (more, stages bool, err error) {
	c.allocator.Mu.Lock()
	defer c.allocator.Mu.Unlock()
	err = store.RetryConflicts(ctx, func() error {
		cluster, err := c.store.ReadCluster(ctx)
		switch is := cluster.Message; {
		case err != nil:
			return err
		case !is.GetNamespacesIndexed():
			more = true
			return c.indexSome(ctx, cluster, store.NamespacesPrefix, &internalv1.NamespaceRecord{}, &is.NamespacesIndexed)
		case !is.GetTenantsIndexed() && is.GetTenantsNumbered():
			more = true
			return c.indexSome(ctx, cluster, store.TenantsPrefix, &internalv1.TenantRecord{}, &is.TenantsIndexed)
		case !is.GetAuditIndexed() && is.GetTenantsNumbered():
			more = true
			return c.indexSomeAudit(ctx, cluster)
		case !is.GetStagesChecked():
			stages = true
		}
		return nil
	})
	return more, stages, err
}
