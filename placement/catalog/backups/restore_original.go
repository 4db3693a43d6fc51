package backups

import (
	"context"
	"strconv"
	"strings"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// Location identifies a namespace across clusters. It differs between a namespace and each of its copies, because namespace IDs
// are never reused.
func Location(clusterID string, id tenancy.NamespaceID) string {
	return clusterID + "/" + strconv.FormatUint(uint64(id), 10)
}

// RestoredNamespace is a namespace that was restored together with its tenant. Unlike a fork, it takes the place of the original.
type RestoredNamespace struct {
	Tenant tenancy.TenantID
	Name   string
	ID     tenancy.NamespaceID
	// Original is the Location of the namespace that was backed up.
	Original string
}

// RestoredNamespaces scans a page of one tenant's namespaces, or of all namespaces if tenant is "". after is a TENANT/NAMESPACE
// to continue after, or "". next is the after of the next page, or "" at the end. Any page can be empty.
func (c *Restorer) RestoredNamespaces(ctx context.Context, tenant tenancy.TenantID, after string) (list []RestoredNamespace, next string, err error) {
	var selected string
	if tenant != "" {
		selected = string(tenant) + "/"
	}
	page := store.Span{Prefix: store.NamespacesPrefix + selected, After: strings.TrimPrefix(after, selected), Limit: store.PageMax}
	more, err := store.ListAs(ctx, c.store, page, func(key string, r store.Record[*internalv1.NamespaceRecord]) error {
		next = selected + key
		if owner, name, _ := strings.Cut(next, "/"); r.Message.GetOriginal() != "" && r.Message.GetElsewhere() == nil {
			list = append(list, RestoredNamespace{tenancy.TenantID(owner), name, tenancy.NamespaceID(r.Message.GetId()), r.Message.GetOriginal()})
		}
		return nil
	})
	if !more {
		next = ""
	}
	return list, next, err
}
