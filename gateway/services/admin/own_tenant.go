package admin

import (
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/placement/catalog"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tenancy"
)

// TenantHandler returns the path and handler of flotilla.v1.TenantService, the API for tenant administrators.
func TenantHandler(kv *route.Executor, cat *catalog.Catalog, auth *intercept.Authenticator, options connect.HandlerOption) (path string, handler http.Handler) {
	return flotillav1connect.NewTenantServiceHandler(
		&tenantHandler{auth: auth, administration: newAdministration(cat, kv, time.Now)},
		options, connect.WithInterceptors(administrators(kv.Meter())),
	)
}

// tenantHandler serves flotilla.v1.TenantService.
type tenantHandler struct {
	flotillav1connect.UnimplementedTenantServiceHandler
	administration
	auth *intercept.Authenticator
}

// administrators requires the admin permission and applies the administrative rate limit, except to GetLimits.
func administrators(m *meter.Meter) connect.UnaryInterceptorFunc {
	return func(next connect.UnaryFunc) connect.UnaryFunc {
		return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
			principal, ok := tenancy.FromContext(ctx)
			if !ok {
				return nil, tenancy.ErrUnauthenticated
			}
			if req.Spec().Procedure == flotillav1connect.TenantServiceGetLimitsProcedure {
				return next(ctx, req)
			}
			if err := principal.Check(tenancy.ActionAdmin, "", tenancy.AllKeys()); err != nil {
				return nil, err
			}
			if err := m.AdmitAdmin(principal); err != nil {
				return nil, err
			}
			return next(ctx, req)
		}
	}
}

// caller returns the principal that administrators has authorized.
func caller(ctx context.Context) *tenancy.Principal {
	principal, _ := tenancy.FromContext(ctx)
	return principal
}

// GetLimits implements TenantService.
func (h *tenantHandler) GetLimits(ctx context.Context, _ *flotillav1.GetLimitsRequest) (*flotillav1.GetLimitsResponse, error) {
	tenant, err := h.catalog.Tenant(ctx, caller(ctx).Tenant)
	if err != nil {
		return nil, err
	}
	return &flotillav1.GetLimitsResponse{Limits: tenant.Limits.Proto(), Plan: tenant.Plan, ApiKeyLimits: caller(ctx).KeyLimits.Proto()}, nil
}

// CreateNamespaces implements TenantService.
func (h *tenantHandler) CreateNamespaces(ctx context.Context, req *flotillav1.CreateNamespacesRequest) (*flotillav1.CreateNamespacesResponse, error) {
	created, err := h.createNamespaces(ctx, caller(ctx).Tenant, req.GetNames(), req.GetDeletionProtection())
	return &flotillav1.CreateNamespacesResponse{Namespaces: created}, err
}

// ListNamespaces implements TenantService.
func (h *tenantHandler) ListNamespaces(ctx context.Context, req *flotillav1.ListNamespacesRequest) (*flotillav1.ListNamespacesResponse, error) {
	list, next, err := h.listNamespaces(ctx, caller(ctx).Tenant, req.GetPageSize(), req.GetPageToken())
	return &flotillav1.ListNamespacesResponse{Namespaces: list, NextPageToken: next}, err
}

// DeleteNamespaces implements TenantService.
func (h *tenantHandler) DeleteNamespaces(ctx context.Context, req *flotillav1.DeleteNamespacesRequest) (*flotillav1.DeleteNamespacesResponse, error) {
	if caller(ctx).KeepsNamespaces {
		return nil, tenancy.ErrKeepsNamespaces
	}
	return &flotillav1.DeleteNamespacesResponse{}, h.deleteNamespaces(ctx, caller(ctx).Tenant, req.GetNames())
}

// CreateAPIKey implements TenantService.
func (h *tenantHandler) CreateAPIKey(ctx context.Context, req *flotillav1.CreateAPIKeyRequest) (*flotillav1.CreateAPIKeyResponse, error) {
	return h.createAPIKey(ctx, caller(ctx).Tenant, req)
}

// ListAPIKeys implements TenantService.
func (h *tenantHandler) ListAPIKeys(ctx context.Context, _ *flotillav1.ListAPIKeysRequest) (*flotillav1.ListAPIKeysResponse, error) {
	list, err := h.listAPIKeys(ctx, caller(ctx).Tenant)
	return &flotillav1.ListAPIKeysResponse{ApiKeys: list}, err
}

// RotateAPIKey implements TenantService.
func (h *tenantHandler) RotateAPIKey(ctx context.Context, req *flotillav1.RotateAPIKeyRequest) (*flotillav1.RotateAPIKeyResponse, error) {
	return h.rotateAPIKey(ctx, caller(ctx).Tenant, req)
}

// RevokeAPIKey implements TenantService.
func (h *tenantHandler) RevokeAPIKey(ctx context.Context, req *flotillav1.RevokeAPIKeyRequest) (*flotillav1.RevokeAPIKeyResponse, error) {
	return &flotillav1.RevokeAPIKeyResponse{}, h.revokeAPIKey(ctx, caller(ctx).Tenant, req.GetId())
}
