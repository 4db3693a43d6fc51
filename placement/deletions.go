package placement

import (
	"context"

	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/tenancy"
)

// Deletions lists deleted tenants and namespaces, and removes their data. It is implemented by the catalog.
type Deletions interface {
	DueTenants(ctx context.Context, limit uint64) ([]tenancy.TenantID, error)
	Purges(ctx context.Context, limit uint64) ([]namespaces.Purge, error)
	DropSlice(ctx context.Context, p namespaces.Purge, rowsMax uint32) (more bool, err error)
	ForgetKeyUses(ctx context.Context) (more bool, err error)
	ForgetUsage(ctx context.Context) (more bool, err error)
	NumberTenants(ctx context.Context) (more bool, err error)
	EraseBatch(ctx context.Context, tenants []tenancy.TenantID) (gone []tenancy.TenantID, purges []namespaces.Purge, err error)
	ManyTenantsDue() <-chan struct{}
	SaveStoredUsage(ctx context.Context, list []namespaces.Purge) error
	PurgedAll(ctx context.Context, list []namespaces.Purge) error
	Index(ctx context.Context) (more bool, err error)
	ForgetChanges(ctx context.Context) (more bool, err error)
}
