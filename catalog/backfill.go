package catalog

import (
	"context"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/internal/waitlock"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// backfillCatalog adds the tenant numbers and index entries that older versions did not write.
type backfillCatalog struct {
	*store
	allocator *allocator
	moves     *moveCatalog

	// stagesMu protects stages, and is held while waiting for data shards.
	stagesMu waitlock.Mutex
	stages   stagesPass

	// allocator.mu protects these fields. indexed is the last key that Index has processed.
	numbering numbering
	indexed   string
}

// Shards know namespaces only by number, so an index maps numbers to names. An entry is written with the
// namespace's record and removed with its data. Older versions wrote no entries, so Index backfills them once.
// Until then, lookups scan all names. Billing uses a similar index of tenants.

const (
	// firstEpoch is the epoch of a new namespace.
	firstEpoch = 1
	// indexedMax limits the records that one call of Index processes.
	indexedMax = 500
)

// errNotIndexed rejects requests that need the tenant index before it is complete.
var errNotIndexed = &refusal.Error{
	Reason: flotillav1.Reason_REASON_SHARD_BUSY, Code: codes.Unavailable,
	What: "the cluster is still indexing tenants after an upgrade, which takes a few minutes per million tenants", Advice: "try again",
}

// Index backfills a batch of index entries, once every node maintains the index. After the indexes, it checks the stages
// of the namespaces. It reports whether more work is ready.
func (c *backfillCatalog) Index(ctx context.Context) (more bool, err error) {
	more, stages, err := c.indexNext(ctx)
	if stages { // this waits for data shards, so it must not hold allocator.mu
		more, err = true, retryConflicts(ctx, func() error { return c.checkSomeStages(ctx) })
	}
	return more && err == nil, err
}

// indexNext backfills a batch of the first incomplete index. If there is none, it reports whether stages remain to be checked.
func (c *backfillCatalog) indexNext(ctx context.Context) (more, stages bool, err error) {
	c.allocator.mu.Lock()
	defer c.allocator.mu.Unlock()
	err = retryConflicts(ctx, func() error {
		cluster, err := c.readCluster(ctx)
		switch is := cluster.message; {
		case err != nil, is.GetLevel() < machine.LevelPacks:
			return err
		case !is.GetNamespacesIndexed():
			more = true
			return c.indexSome(ctx, cluster, namespacesPrefix, &internalv1.NamespaceRecord{}, &is.NamespacesIndexed)
		case !is.GetTenantsIndexed() && is.GetTenantsNumbered():
			more = true
			return c.indexSome(ctx, cluster, tenantsPrefix, &internalv1.TenantRecord{}, &is.TenantsIndexed)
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
func (c *backfillCatalog) indexSome(ctx context.Context, cluster record[*internalv1.ClusterRecord], prefix string, into proto.Message, done *bool) error {
	var t change
	part, last := span{prefix: prefix, limit: indexedMax}, ""
	if after, ok := strings.CutPrefix(c.indexed, prefix); ok {
		part.after = after
	}
	more, err := c.list(ctx, part, func(name string, kv *flotillav1.KeyValue) error {
		last = prefix + name
		_, err := decode(kindOf(prefix), kv.GetValue(), into)
		t.expect(last, kv.GetModRevision())
		t.index(last, into)
		return err
	})
	if err != nil {
		return err
	}
	if *done = !more; *done {
		t.replace(clusterKey, cluster.revision, cluster.message)
	}
	if err = c.commit(ctx, &t); err == nil {
		c.indexed = last
	}
	return err
}
