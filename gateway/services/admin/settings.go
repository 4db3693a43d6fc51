package admin

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// SettingsHandler returns the path and handler of flotilla.v1.SettingsService.
func SettingsHandler(kv *route.Executor, cat *catalog.Catalog, options connect.HandlerOption) (path string, handler http.Handler) {
	return flotillav1connect.NewSettingsServiceHandler(
		&settingsHandler{newAdministration(cat, kv, time.Now)}, options, connect.WithInterceptors(administrators(kv.Meter())),
	)
}

// settingsHandler serves flotilla.v1.SettingsService. See also allowlist.go and audit.go.
type settingsHandler struct{ administration }

// GetTenant implements SettingsService.
func (h *settingsHandler) GetTenant(ctx context.Context, _ *flotillav1.GetTenantRequest) (*flotillav1.GetTenantResponse, error) {
	t, err := h.catalog.CurrentTenant(ctx, caller(ctx).Tenant)
	if err != nil {
		return nil, err
	}
	return &flotillav1.GetTenantResponse{Name: string(t.ID), DeletionProtection: t.DeletionProtection, Plan: t.Plan, OwnLimits: t.Own}, nil
}

// UpdateTenant implements SettingsService.
func (h *settingsHandler) UpdateTenant(ctx context.Context, req *flotillav1.UpdateTenantRequest) (*flotillav1.UpdateTenantResponse, error) {
	if err := checkProtectionChange(ctx, req.DeletionProtection); err != nil {
		return nil, err
	}
	_, err := h.catalog.UpdateTenant(ctx, caller(ctx).Tenant, tenants.Update{DeletionProtection: req.DeletionProtection})
	return &flotillav1.UpdateTenantResponse{}, err
}

// UpdateTenant implements SettingsAdminService.
func (h *operatorHandler) UpdateTenant(ctx context.Context, req *adminv1.UpdateTenantRequest) (*adminv1.UpdateTenantResponse, error) {
	if err := cmp.Or(checkProtectionChange(ctx, req.DeletionProtection), checkDescription(req.GetDescription())); err != nil {
		return nil, err
	}
	tenant, err := changeTenant(req.GetTenant(), func(id tenancy.TenantID) (*tenants.Tenant, error) {
		return h.catalog.UpdateTenant(ctx, id, tenants.Update{Description: req.Description, DeletionProtection: req.DeletionProtection})
	})
	return &adminv1.UpdateTenantResponse{Tenant: tenant}, err
}

// UpdateNamespace implements SettingsService.
func (h *settingsHandler) UpdateNamespace(ctx context.Context, req *flotillav1.UpdateNamespaceRequest) (*flotillav1.UpdateNamespaceResponse, error) {
	ns, err := h.updateNamespace(ctx, caller(ctx).Tenant, req)
	return &flotillav1.UpdateNamespaceResponse{Namespace: ns}, err
}

// UpdateNamespace implements SettingsAdminService.
func (h *operatorHandler) UpdateNamespace(ctx context.Context, req *adminv1.UpdateNamespaceRequest) (*adminv1.UpdateNamespaceResponse, error) {
	id, err := tenantID(req.GetTenant())
	if err != nil {
		return nil, err
	}
	ns, err := h.updateNamespace(ctx, id, req.GetNamespace())
	return &adminv1.UpdateNamespaceResponse{Namespace: ns}, err
}

func (a *administration) updateNamespace(ctx context.Context, tenant tenancy.TenantID, req *flotillav1.UpdateNamespaceRequest) (*flotillav1.Namespace, error) {
	if err := tenancy.ValidateName("namespace", req.GetName()); err != nil {
		return nil, err
	}
	if err := checkProtectionChange(ctx, req.DeletionProtection); err != nil {
		return nil, err
	}
	ns, err := a.catalog.ProtectNamespace(ctx, tenant, req.GetName(), req.DeletionProtection)
	return namespacesOf([]namespaces.Namespace{ns})[0], err
}

// UpdateAPIKey implements SettingsService.
func (h *settingsHandler) UpdateAPIKey(ctx context.Context, req *flotillav1.UpdateAPIKeyRequest) (*flotillav1.UpdateAPIKeyResponse, error) {
	key, err := h.updateAPIKey(ctx, caller(ctx).Tenant, req)
	return &flotillav1.UpdateAPIKeyResponse{ApiKey: key}, err
}

// UpdateAPIKey implements SettingsAdminService.
func (h *operatorHandler) UpdateAPIKey(ctx context.Context, req *adminv1.UpdateAPIKeyRequest) (*adminv1.UpdateAPIKeyResponse, error) {
	id, err := tenantID(req.GetTenant())
	if err != nil {
		return nil, err
	}
	key, err := h.updateAPIKey(ctx, id, req.GetKey())
	return &adminv1.UpdateAPIKeyResponse{ApiKey: key}, err
}

func (a *administration) updateAPIKey(ctx context.Context, tenant tenancy.TenantID, req *flotillav1.UpdateAPIKeyRequest) (*flotillav1.APIKey, error) {
	if err := cmp.Or(checkKeyID(req.GetId()), checkDescription(req.GetDescription())); err != nil {
		return nil, err
	}
	key, err := a.catalog.UpdateAPIKey(ctx, tenant, req)
	if err != nil {
		return nil, err
	}
	return apiKeyOf(key, time.Time{}), nil
}

// checkProtectionChange lets a caller turn deletion protection off only if it may also delete.
func checkProtectionChange(ctx context.Context, on *bool) error {
	if on == nil || *on || !keepsNamespaces(ctx) {
		return nil
	}
	return &refusal.Error{
		Reason: flotillav1.Reason_REASON_PERMISSION_DENIED, Code: codes.PermissionDenied,
		Message: "the credential may not turn deletion protection off, because it may not delete namespaces",
		Advice:  "ask an operator with the owner role, or use a key that an owner created",
	}
}
