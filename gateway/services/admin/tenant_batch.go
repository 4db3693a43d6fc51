package admin

import (
	"context"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/placement/catalog/backups"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// DeleteTenants implements AdminService.
func (h *operatorHandler) DeleteTenants(ctx context.Context, req *adminv1.DeleteTenantsRequest) (*adminv1.DeleteTenantsResponse, error) {
	grace, err := gracePeriod(req.GetGrace())
	if err != nil {
		return nil, err
	}
	ids := make([]tenancy.TenantID, len(req.GetTenants()))
	for i, name := range req.GetTenants() {
		if ids[i], err = tenantID(name); err != nil {
			return nil, err
		}
	}
	deleted, err := h.catalog.DeleteTenants(ctx, ids, grace)
	return &adminv1.DeleteTenantsResponse{Deleted: tenantNames(deleted)}, err
}

// RestoreTenants implements AdminService.
func (h *operatorHandler) RestoreTenants(ctx context.Context, req *adminv1.RestoreTenantsRequest) (_ *adminv1.RestoreTenantsResponse, err error) {
	if n := len(req.GetTenants()); n > packedMax {
		return nil, &mvcc.TooLargeError{Limit: "tenants", Value: uint64(n), Max: packedMax}
	}
	list := make([]backups.SmallTenant, len(req.GetTenants()))
	for i, tenant := range req.GetTenants() {
		if list[i], err = h.smallTenant(ctx, tenant); err != nil {
			return nil, err
		}
	}
	if err := intercept.ConfirmSession(ctx); err != nil {
		return nil, err
	}
	restored, pending, err := h.catalog.RestoreTenants(ctx, list, req.GetDryRun())
	return &adminv1.RestoreTenantsResponse{Restored: tenantNames(restored), Pending: tenantNames(pending)}, err
}

func (h *operatorHandler) smallTenant(ctx context.Context, from *adminv1.TenantBackup) (t backups.SmallTenant, err error) {
	if t.TenantRestore, err = h.restoredWithKey(ctx, from.GetTenant(), from.GetState(), from.GetNewApiKey()); err != nil {
		return t, err
	}
	for _, ns := range from.GetNamespaces() {
		state, err := backupState("state", ns.GetState())
		if err != nil {
			return t, err
		}
		rows, err := decodeRows(ns.GetRows())
		if err != nil {
			return t, err
		}
		t.Namespaces = append(t.Namespaces, backups.SmallNamespace{Name: ns.GetName(), Backup: state, Rows: rows})
	}
	return t, nil
}

func tenantNames(ids []tenancy.TenantID) []string {
	names := make([]string, len(ids))
	for i, id := range ids {
		names[i] = string(id)
	}
	return names
}
