package admin

import (
	"context"
	"fmt"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// tenantOriginsMax bounds the origins of a tenant, originBytesMax each of them: a host's name
// has at most 253 bytes.
const (
	tenantOriginsMax = 64
	originBytesMax   = 300
)

// SetOrigins implements TenantService.
func (h *tenantHandler) SetOrigins(ctx context.Context, req *flotillav1.SetOriginsRequest) (*flotillav1.SetOriginsResponse, error) {
	if len(req.GetOrigins()) > tenantOriginsMax {
		return nil, &mvcc.InvalidError{Field: "origins", Message: fmt.Sprintf("must contain at most %d origins", tenantOriginsMax)}
	}
	origins := make([]string, len(req.GetOrigins()))
	for i, text := range req.GetOrigins() {
		if len(text) > originBytesMax {
			return nil, &mvcc.InvalidError{Field: "origins", Message: fmt.Sprintf("must be at most %d bytes each", originBytesMax)}
		}
		var err error
		if origins[i], err = intercept.ParseOrigin(text); err != nil {
			return nil, &mvcc.InvalidError{Field: "origins", Message: err.Error()}
		}
	}
	err := h.catalog.SetOrigins(ctx, caller(ctx).Tenant, origins, req.IfVersion)
	return &flotillav1.SetOriginsResponse{Origins: origins, Version: tenants.ListVersion(origins)}, err
}

// ListOrigins implements TenantService.
func (h *tenantHandler) ListOrigins(ctx context.Context, _ *flotillav1.ListOriginsRequest) (*flotillav1.ListOriginsResponse, error) {
	tenant, err := h.catalog.CurrentTenant(ctx, caller(ctx).Tenant)
	if err != nil {
		return nil, err
	}
	return &flotillav1.ListOriginsResponse{Origins: tenant.Origins, Version: tenants.ListVersion(tenant.Origins)}, nil
}
