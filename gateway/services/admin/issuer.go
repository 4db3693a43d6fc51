package admin

import (
	"context"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// SetIssuer implements TenantService.
func (h *tenantHandler) SetIssuer(ctx context.Context, req *flotillav1.SetIssuerRequest) (*flotillav1.SetIssuerResponse, error) {
	principal, issuer := caller(ctx), req.GetIssuer()
	if issuer == nil {
		return nil, &mvcc.InvalidError{Field: "issuer", Message: "must be set"}
	}
	if err := h.auth.RequireUnrestricted(ctx); err != nil {
		return nil, err
	}
	if err := auth.CheckIssuer(principal.Tenant, issuer); err != nil {
		return nil, err
	}
	for _, rule := range issuer.GetRules() {
		permissions, err := tenancy.ParsePermissions(rule.GetPermissions())
		if err != nil {
			return nil, err
		}
		if err := h.kv.CheckActions(permissions); err != nil {
			return nil, err
		}
	}
	if err := intercept.ConfirmSession(ctx); err != nil {
		return nil, err
	}
	err := h.catalog.SetIssuer(ctx, principal.Tenant, issuer, principal.KeepsNamespaces, req.IfVersion)
	return &flotillav1.SetIssuerResponse{Issuer: issuer, Version: tenants.IssuerVersion(issuer)}, err
}

// ListIssuers implements TenantService.
func (h *tenantHandler) ListIssuers(ctx context.Context, _ *flotillav1.ListIssuersRequest) (*flotillav1.ListIssuersResponse, error) {
	issuers, err := h.catalog.ListIssuers(ctx, caller(ctx).Tenant)
	if err != nil {
		return nil, err
	}
	response := &flotillav1.ListIssuersResponse{Issuers: issuers, Versions: make(map[string]uint64, len(issuers))}
	for _, issuer := range issuers {
		response.Versions[issuer.GetName()] = tenants.IssuerVersion(issuer)
		if h.auth.IssuerFailed(issuer) {
			response.Unreachable = append(response.Unreachable, issuer.GetName())
		}
	}
	return response, nil
}

// DeleteIssuer implements TenantService.
func (h *tenantHandler) DeleteIssuer(ctx context.Context, req *flotillav1.DeleteIssuerRequest) (*flotillav1.DeleteIssuerResponse, error) {
	return &flotillav1.DeleteIssuerResponse{}, h.catalog.DeleteIssuer(ctx, caller(ctx).Tenant, req.GetName(), req.IfVersion)
}
