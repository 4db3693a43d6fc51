package placement

import (
	"context"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/tenancy"
)

// Deletions lists deleted tenants and namespaces, and removes their data. It is implemented by the catalog.
type Deletions interface {
	DueTenants(ctx context.Context, limit uint64) ([]tenancy.TenantID, error)
	EraseTenant(ctx context.Context, tenant tenancy.TenantID) (done bool, err error)
	Purges(ctx context.Context, limit uint64) ([]namespaces.Purge, error)
	DropSlice(ctx context.Context, p namespaces.Purge, rowsMax uint32) (more bool, err error)
	Purged(ctx context.Context, p namespaces.Purge) error
	ForgetKeyUses(ctx context.Context) (more bool, err error)
	ForgetUsage(ctx context.Context) (more bool, err error)
	NumberTenants(ctx context.Context) (more bool, err error)
}

// bulkDeletions extends Deletions with batch operations, and with the index maintenance that a large cluster needs.
type bulkDeletions interface {
	Deletions
	EraseBatch(ctx context.Context, tenants []tenancy.TenantID) (gone []tenancy.TenantID, purges []namespaces.Purge, err error)
	ManyTenantsDue() <-chan struct{}
	SaveStoredUsage(ctx context.Context, list []namespaces.Purge) error
	PurgedAll(ctx context.Context, list []namespaces.Purge) error
	Index(ctx context.Context) (more bool, err error)
	ForgetChanges(ctx context.Context) (more bool, err error)
}

var _ bulkDeletions = (*catalog.Catalog)(nil)

func inBulk(d Deletions) bulkDeletions {
	if bulk, ok := d.(bulkDeletions); ok {
		return bulk
	}
	return oneByOne{d}
}

// oneByOne adapts a plain Deletions to bulkDeletions. It handles batches one element at a time, and maintains no indexes.
type oneByOne struct{ Deletions }

func (d oneByOne) EraseBatch(ctx context.Context, tenants []tenancy.TenantID) (gone []tenancy.TenantID, purges []namespaces.Purge, err error) {
	for _, tenant := range tenants {
		done, err := d.EraseTenant(ctx, tenant)
		if err != nil {
			return gone, nil, err
		}
		if done {
			gone = append(gone, tenant)
		}
	}
	return gone, nil, nil
}

func (d oneByOne) PurgedAll(ctx context.Context, list []namespaces.Purge) error {
	for _, p := range list {
		if err := d.Purged(ctx, p); err != nil {
			return err
		}
	}
	return nil
}

func (oneByOne) SaveStoredUsage(context.Context, []namespaces.Purge) error { return nil }

func (oneByOne) ManyTenantsDue() <-chan struct{} { return nil }

func (oneByOne) Index(context.Context) (more bool, err error) { return false, nil }

func (oneByOne) ForgetChanges(context.Context) (more bool, err error) { return false, nil }
