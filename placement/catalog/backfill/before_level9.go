package backfill

import (
	"context"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Shards know namespaces only by number, so an index maps numbers to names. An entry is written with the
// namespace's record and removed with its data. Versions before level 9 wrote no entries, so Index backfills them once.
// Until then, lookups scan all names. Billing uses a similar index of tenants.

// indexSome indexes the next records under a prefix, and sets done in the cluster's record after the last one.
func (c *Migrator) indexSome(ctx context.Context, cluster store.Record[*internalv1.ClusterRecord], prefix string, into proto.Message, done *bool) error {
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
