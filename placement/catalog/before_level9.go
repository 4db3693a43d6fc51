package catalog

import (
	"context"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// levelBeginnings is the feature level from which a namespace's number determines its first revision.
const levelBeginnings = 9

// numbersSetRevisions reports whether namespace numbers may become timestamps. `flotilla recover` can rewrite the records of a cluster
// at a lower level, whose older replicas start every namespace at revision 1. RaiseLevel advances the numbers of such a cluster.
func numbersSetRevisions(cluster *internalv1.ClusterRecord) bool {
	return cluster.GetLevel() >= levelBeginnings
}

// RaiseLevel raises a cluster's feature level. It skips numbers on reaching levelBeginnings, because earlier
// deletions were not tracked.
func RaiseLevel(cluster *internalv1.ClusterRecord, level uint32, now time.Time) {
	before := cluster.GetLevel()
	if cluster.Level = level; before < levelBeginnings && level >= levelBeginnings {
		PassOver(cluster, now)
	}
}

// Shards know namespaces only by number, so an index maps numbers to names. An entry is written with the
// namespace's record and removed with its data. Versions before level 9 wrote no entries, so Index backfills them once.
// Until then, lookups scan all names. Billing uses a similar index of tenants.

// errNotIndexed rejects requests that need the tenant index before it is complete.
var errNotIndexed = &refusal.Error{
	Reason: flotillav1.Reason_REASON_SHARD_BUSY, Code: codes.Unavailable,
	Message: "the cluster is still indexing tenants after an upgrade, which takes a few minutes per million tenants", Advice: "try again",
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

// searchNames is namesOf without the index.
func (c *namespaceCatalog) searchNames(ctx context.Context, ids []tenancy.NamespaceID) (map[tenancy.NamespaceID]string, error) {
	names, wanted := make(map[tenancy.NamespaceID]string, len(ids)), make(map[tenancy.NamespaceID]bool, len(ids))
	for _, id := range ids {
		wanted[id] = true
	}
	_, err := store.ListAs(ctx, c.store, store.Span{Prefix: store.NamespacesPrefix}, func(name string, r store.Record[*internalv1.NamespaceRecord]) error {
		if id := tenancy.NamespaceID(r.Message.GetId()); wanted[id] {
			names[id] = name
		}
		return nil
	})
	return names, err
}
