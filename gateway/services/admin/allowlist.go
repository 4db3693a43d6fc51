package admin

import (
	"cmp"
	"context"
	"fmt"

	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// GetAllowList implements SettingsService.
func (h *settingsHandler) GetAllowList(ctx context.Context, req *flotillav1.GetAllowListRequest) (*flotillav1.GetAllowListResponse, error) {
	list, err := h.getAllowList(ctx, caller(ctx).Tenant, req)
	return &flotillav1.GetAllowListResponse{AllowList: list, CallerAddress: intercept.ClientAddress(ctx).String()}, err
}

// GetAllowList implements SettingsAdminService.
func (h *operatorHandler) GetAllowList(ctx context.Context, req *adminv1.GetAllowListRequest) (*adminv1.GetAllowListResponse, error) {
	id, err := tenantID(req.GetTenant())
	if err != nil {
		return nil, err
	}
	list, err := h.getAllowList(ctx, id, req.GetList())
	return &adminv1.GetAllowListResponse{AllowList: list}, err
}

func (a *administration) getAllowList(ctx context.Context, tenant tenancy.TenantID, req *flotillav1.GetAllowListRequest) (*flotillav1.AllowList, error) {
	if id := req.GetKeyId(); id != "" {
		if err := checkKeyID(id); err != nil {
			return nil, err
		}
	}
	ranges, err := a.catalog.AllowList(ctx, tenant, req.GetKeyId())
	return allowListOf(ranges), err
}

// SetAllowList implements SettingsService.
func (h *settingsHandler) SetAllowList(ctx context.Context, req *flotillav1.SetAllowListRequest) (*flotillav1.SetAllowListResponse, error) {
	list, err := h.setAllowList(ctx, caller(ctx).Tenant, req)
	return &flotillav1.SetAllowListResponse{AllowList: list}, err
}

// SetAllowList implements SettingsAdminService.
func (h *operatorHandler) SetAllowList(ctx context.Context, req *adminv1.SetAllowListRequest) (*adminv1.SetAllowListResponse, error) {
	id, err := tenantID(req.GetTenant())
	if err != nil {
		return nil, err
	}
	list, err := h.setAllowList(ctx, id, req.GetList())
	return &adminv1.SetAllowListResponse{AllowList: list}, err
}

func (a *administration) setAllowList(ctx context.Context, tenant tenancy.TenantID, req *flotillav1.SetAllowListRequest) (*flotillav1.AllowList, error) {
	if req == nil { // an omitted field must not clear the list
		return nil, &mvcc.InvalidError{Field: "list", Message: "must be set"}
	}
	list, err := parseAllowList("ranges", req.GetRanges())
	if err != nil {
		return nil, err
	}
	if id := req.GetKeyId(); id != "" {
		own, err := intercept.OwnAllowList(ctx, a.catalog)
		if err := cmp.Or(checkKeyID(id), err); err != nil {
			return nil, err
		}
		if !list.Within(own) {
			return nil, tenants.ErrWiderAccess
		}
	}
	if err := checkLockout(ctx, req.GetKeyId(), list); err != nil && !req.GetForce() {
		return nil, err
	}
	set := a.catalog.SetAllowList
	if principal, ok := tenancy.FromContext(ctx); ok && principal.KeyID != "" && principal.KeyID == req.GetKeyId() {
		set = a.catalog.NarrowAllowList
	}
	return allowListOf(list.Ranges()), set(ctx, tenant, req.GetKeyId(), list, req.IfVersion)
}

// checkLockout returns an error if a new list applies to the caller and excludes its address.
func checkLockout(ctx context.Context, keyID string, list *allowlist.List) error {
	principal, isTenant := tenancy.FromContext(ctx)
	address := intercept.ClientAddress(ctx)
	if !isTenant || keyID != "" && keyID != principal.KeyID || list.Allows(address) {
		return nil
	}
	return &refusal.Error{
		Reason: flotillav1.Reason_REASON_LOCKOUT, Code: codes.FailedPrecondition, Metadata: refusal.Metadata{"address": address},
		Message: fmt.Sprintf("the allow-list would lock you out, because it does not contain your address %s", address),
		Advice:  "add that address, or force the change (`--force`)",
	}
}

// newKeyAllowList returns the allow-list for a new API key. It defaults to the caller's own list, and cannot be wider.
func (a *administration) newKeyAllowList(ctx context.Context, ranges []string) (*allowlist.List, error) {
	list, err := parseAllowList("allow_list", ranges)
	if err != nil {
		return nil, err
	}
	own, err := intercept.OwnAllowList(ctx, a.catalog)
	if list = cmp.Or(list, own); !list.Within(own) {
		return nil, tenants.ErrWiderAccess
	}
	return list, err
}

func parseAllowList(field string, ranges []string) (*allowlist.List, error) {
	list, err := allowlist.Parse(ranges)
	if err != nil {
		return nil, &mvcc.InvalidError{Field: field, Message: "must list IP addresses or CIDR ranges: " + err.Error()}
	}
	return list, nil
}

func allowListOf(ranges []string) *flotillav1.AllowList {
	return &flotillav1.AllowList{Ranges: ranges, Version: tenants.ListVersion(ranges)}
}
