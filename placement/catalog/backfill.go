package catalog

import (
	"context"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/scheduling/waitlock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// Shards know namespaces only by number, so an index maps numbers to names. An entry is written with the
// namespace's record and removed with its data. Older versions wrote no entries, so Index backfills them once.
// Until then, lookups scan all names. Billing uses a similar index of tenants.

// indexedMax limits the records that one call of Index processes.
const indexedMax = 500

// backfillCatalog adds the tenant numbers and index entries that older versions did not write.
type backfillCatalog struct {
	*common
	allocator *allocator
	moves     *moveCatalog

	// stagesMu protects stages, and is held while waiting for data shards.
	stagesMu waitlock.Mutex
	stages   stagesPass

	// allocator.mu protects these fields. indexed is the last key that Index has processed.
	numbering numbering
	indexed   string
}

// errNotIndexed rejects requests that need the tenant index before it is complete.
var errNotIndexed = &refusal.Error{
	Reason: flotillav1.Reason_REASON_SHARD_BUSY, Code: codes.Unavailable,
	Message: "the cluster is still indexing tenants after an upgrade, which takes a few minutes per million tenants", Advice: "try again",
}

// Index backfills a batch of index entries, once every node maintains the index. After the indexes, it checks the stages
// of the namespaces. It reports whether more work is ready.
func (c *backfillCatalog) Index(ctx context.Context) (more bool, err error) {
	more, stages, err := c.indexNext(ctx)
	if stages { // this waits for data shards, so it must not hold allocator.mu
		more, err = true, store.RetryConflicts(ctx, func() error { return c.checkSomeStages(ctx) })
	}
	return more && err == nil, err
}

// indexNext backfills a batch of the first incomplete index. If there is none, it reports whether stages remain to be checked.
func (c *backfillCatalog) indexNext(ctx context.Context) (more, stages bool, err error) {
	c.allocator.mu.Lock()
	defer c.allocator.mu.Unlock()
	err = store.RetryConflicts(ctx, func() error {
		cluster, err := c.store.ReadCluster(ctx)
		switch is := cluster.Message; {
		case err != nil, is.GetLevel() < machine.LevelPacks:
			return err
		case !is.GetNamespacesIndexed():
			more = true
			return c.indexSome(ctx, cluster, store.NamespacesPrefix, &internalv1.NamespaceRecord{}, &is.NamespacesIndexed)
		case !is.GetTenantsIndexed() && is.GetTenantsNumbered():
			more = true
			return c.indexSome(ctx, cluster, store.TenantsPrefix, &internalv1.TenantRecord{}, &is.TenantsIndexed)
		case !is.GetAuditIndexed() && is.GetTenantsNumbered() && is.GetLevel() >= machine.LevelTenantSettings:
			more = true
			return c.indexSomeAudit(ctx, cluster)
		case !is.GetStagesChecked() && is.GetLevel() >= machine.LevelStages:
			stages = true
		}
		return nil
	})
	return more, stages, err
}

// indexSome indexes the next records under a prefix, and sets done in the cluster's record after the last one.
func (c *backfillCatalog) indexSome(ctx context.Context, cluster store.Record[*internalv1.ClusterRecord], prefix string, into proto.Message, done *bool) error {
	var t store.Txn
	part, last := store.Span{Prefix: prefix, Limit: indexedMax}, ""
	if after, ok := strings.CutPrefix(c.indexed, prefix); ok {
		part.After = after
	}
	more, err := c.store.List(ctx, part, func(name string, kv *flotillav1.KeyValue) error {
		last = prefix + name
		_, err := store.Decode(store.KindOf(prefix), kv.GetValue(), into)
		t.Expect(last, kv.GetModRevision())
		t.Index(last, into)
		return err
	})
	if err != nil {
		return err
	}
	if *done = !more; *done {
		t.Replace(store.ClusterKey, cluster.Revision, cluster.Message)
	}
	if err = c.store.Commit(ctx, &t); err == nil {
		c.indexed = last
	}
	return err
}
