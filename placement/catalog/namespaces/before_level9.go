package namespaces

import (
	"context"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// searchNames is NamesOf without the index.
func (c *Table) searchNames(ctx context.Context, ids []tenancy.NamespaceID) (map[tenancy.NamespaceID]string, error) {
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
