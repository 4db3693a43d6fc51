package admin

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// tenantID is the tenant that a request names.
func tenantID(name string) (tenancy.TenantID, error) {
	return tenancy.TenantID(name), tenancy.ValidateName("tenant", name)
}

// CreateTenants implements AdminService.
func (h *operatorHandler) CreateTenants(ctx context.Context, req *adminv1.CreateTenantsRequest) (*adminv1.CreateTenantsResponse, error) {
	if n := len(req.GetTenants()); n == 0 || n > tenants.CreatedMax {
		return nil, &mvcc.InvalidError{Field: "tenants", Message: fmt.Sprintf("must contain 1 to %d tenants", tenants.CreatedMax)}
	}
	if err := intercept.ConfirmSession(ctx); err != nil {
		return nil, err
	}
	response := &adminv1.CreateTenantsResponse{Results: make([]*adminv1.CreatedTenant, len(req.GetTenants()))}
	var list []tenants.NewTenant
	var places []int
	for i, asked := range req.GetTenants() {
		response.Results[i] = &adminv1.CreatedTenant{}
		one, secret, err := newTenant(ctx, asked)
		if err != nil {
			response.Results[i].Error = apierr.ToProto(err, intercept.RequestID(ctx))
			continue
		}
		response.Results[i].Secret = secret
		list, places = append(list, one), append(places, i)
	}
	for n, made := range h.catalog.CreateTenants(ctx, list) {
		result := response.GetResults()[places[n]]
		if made.Err != nil {
			result.Error, result.Secret = apierr.ToProto(made.Err, intercept.RequestID(ctx)), ""
			continue
		}
		result.Tenant = tenantOf(made.Tenant)
	}
	return response, nil
}

func newTenant(ctx context.Context, asked *adminv1.NewTenant) (one tenants.NewTenant, secret string, err error) {
	if err := checkDescription(asked.GetDescription()); err != nil {
		return one, "", err
	}
	if asked.GetWeight() > tenants.WeightMax {
		return one, "", badWeight()
	}
	if err := checkLimits(asked.GetLimits()); err != nil {
		return one, "", err
	}
	one = tenants.NewTenant{
		ID: tenancy.TenantID(asked.GetName()), Description: asked.GetDescription(), Plan: asked.GetPlan(),
		Own: asked.GetLimits(), Weight: asked.GetWeight(), DeletionProtection: asked.GetDeletionProtection(),
	}
	if one.AllowList, err = parseAllowList("allow_list", asked.GetAllowList()); err != nil {
		return one, "", err
	}
	if !asked.GetWithoutNamespace() {
		one.Namespace = tenancy.DefaultNamespace
	}
	if asked.GetWithoutKey() {
		return one, "", nil
	}
	one.Key, secret, err = newAPIKey(ctx, one.ID)
	return one, secret, err
}

// checkLimits rejects limits above the hard limits, which would be reported but have no effect.
func checkLimits(own *flotillav1.Limits) error {
	for _, l := range []struct {
		name        string
		value, most uint64
	}{
		{"key_bytes_max", own.GetKeyBytesMax(), uint64(mvcc.HardLimits.KeyBytesMax)},
		{"value_bytes_max", own.GetValueBytesMax(), uint64(mvcc.HardLimits.ValueBytesMax)},
		{"request_bytes_max", own.GetRequestBytesMax(), tenancy.RequestBytesRead},
		{"txn_operations_max", own.GetTxnOperationsMax(), uint64(mvcc.HardLimits.TxnOperationsMax)},
		{"history_seconds", own.GetHistorySeconds(), tenancy.HistorySecondsMax},
		{"triggers_max", own.GetTriggersMax(), tenancy.TriggersMax},
	} {
		if l.value > l.most {
			return &mvcc.InvalidError{Field: "limits." + l.name, Message: fmt.Sprintf("must be at most %d", l.most)}
		}
	}
	for _, l := range []struct {
		name         string
		value, least uint64
	}{
		{"request_bytes_max", own.GetRequestBytesMax(), tenancy.RequestBytesMin},
		{"history_seconds", own.GetHistorySeconds(), tenancy.HistorySecondsMin},
	} {
		if l.value != 0 && l.value < l.least {
			return &mvcc.InvalidError{Field: "limits." + l.name, Message: fmt.Sprintf("must be at least %d", l.least)}
		}
	}
	return nil
}

func badWeight() error {
	return &mvcc.InvalidError{Field: "weight", Message: fmt.Sprintf("must be 1 to %d", tenants.WeightMax)}
}

func tenantOf(t *tenants.Tenant) *adminv1.Tenant {
	return &adminv1.Tenant{
		Name: string(t.ID), Description: t.Description, CreateTime: timestamppb.New(t.CreateTime),
		State: adminv1.TenantState(t.State), PurgeTime: timestampOf(t.PurgeTime), Plan: t.Plan,
		OwnLimits: t.Own, Limits: t.Limits.Proto(), Weight: uint32(t.Weight), Namespaces: t.Namespaces, ApiKeys: t.APIKeys,
		Number: uint64(t.Number), Restoring: t.Restoring, AllowList: t.AllowList.Ranges(), LimitsVersion: t.LimitsVersion(),
		DeletionProtection: t.DeletionProtection, ProtectedNamespaces: t.ProtectedNamespaces,
	}
}

// ListTenants implements AdminService.
func (h *operatorHandler) ListTenants(ctx context.Context, req *adminv1.ListTenantsRequest) (*adminv1.ListTenantsResponse, error) {
	limit, err := page(req.GetPageSize(), req.GetPageToken())
	if err != nil {
		return nil, err
	}
	list, more, err := h.catalog.ListTenants(ctx, tenancy.TenantID(req.GetPageToken()), limit)
	if err != nil {
		return nil, err
	}
	cluster, err := h.catalog.ClusterID(ctx)
	if err != nil {
		return nil, err
	}
	response := &adminv1.ListTenantsResponse{ClusterId: cluster}
	for _, t := range list {
		response.Tenants = append(response.Tenants, tenantOf(t))
	}
	if more {
		response.NextPageToken = string(list[len(list)-1].ID)
	}
	return response, nil
}

// ListRemovedTenants implements AdminService.
func (h *operatorHandler) ListRemovedTenants(ctx context.Context, req *adminv1.ListRemovedTenantsRequest) (*adminv1.ListRemovedTenantsResponse, error) {
	limit, err := page(req.GetPageSize(), "")
	if err != nil {
		return nil, err
	}
	var after uint64
	if token := req.GetPageToken(); token != "" {
		if after, err = strconv.ParseUint(token, 10, 64); err != nil {
			return nil, &mvcc.InvalidError{Field: "page_token", Message: "must come from the previous response"}
		}
	}
	list, more, err := h.catalog.ListRemovedTenants(ctx, tenancy.TenantNumber(after), limit)
	if err != nil {
		return nil, err
	}
	response := &adminv1.ListRemovedTenantsResponse{}
	for _, t := range list {
		response.Tenants = append(response.Tenants, removedTenantOf(t))
	}
	if more {
		response.NextPageToken = strconv.FormatUint(response.GetTenants()[len(list)-1].GetNumber(), 10)
	}
	return response, nil
}

func removedTenantOf(t *usage.RemovedTenant) *adminv1.RemovedTenant {
	return &adminv1.RemovedTenant{
		Number: uint64(t.Tenant.Number), Name: string(t.Tenant.ID), Description: t.Description, Plan: t.Plan,
		CreateTime: timestampOf(t.CreateTime), RemoveTime: timestampOf(t.RemoveTime),
	}
}

// GetTenant implements AdminService.
func (h *operatorHandler) GetTenant(ctx context.Context, req *adminv1.GetTenantRequest) (*adminv1.GetTenantResponse, error) {
	tenant, err := changeTenant(req.GetTenant(), func(id tenancy.TenantID) (*tenants.Tenant, error) { return h.catalog.CurrentTenant(ctx, id) })
	return &adminv1.GetTenantResponse{Tenant: tenant}, err
}

// changeTenant changes a tenant and returns its new state.
func changeTenant(name string, do func(tenancy.TenantID) (*tenants.Tenant, error)) (*adminv1.Tenant, error) {
	id, err := tenantID(name)
	if err != nil {
		return nil, err
	}
	tenant, err := do(id)
	if err != nil {
		return nil, err
	}
	return tenantOf(tenant), nil
}

// SetTenantLimits implements AdminService.
func (h *operatorHandler) SetTenantLimits(ctx context.Context, req *adminv1.SetTenantLimitsRequest) (*adminv1.SetTenantLimitsResponse, error) {
	if req.Weight != nil && (req.GetWeight() < 1 || req.GetWeight() > tenants.WeightMax) {
		return nil, badWeight()
	}
	if err := checkLimits(req.GetLimits()); err != nil {
		return nil, err
	}
	tenant, err := changeTenant(req.GetTenant(), func(id tenancy.TenantID) (*tenants.Tenant, error) {
		set := tenants.LimitsUpdate{Plan: req.Plan, Own: req.GetLimits(), Weight: req.Weight, IfVersion: req.IfVersion}
		return h.catalog.SetTenantLimits(ctx, id, set, req.GetLimitNames()...)
	})
	return &adminv1.SetTenantLimitsResponse{Tenant: tenant}, err
}

// SuspendTenant implements AdminService.
func (h *operatorHandler) SuspendTenant(ctx context.Context, req *adminv1.SuspendTenantRequest) (*adminv1.SuspendTenantResponse, error) {
	tenant, err := changeTenant(req.GetTenant(), func(id tenancy.TenantID) (*tenants.Tenant, error) { return h.catalog.SuspendTenant(ctx, id) })
	return &adminv1.SuspendTenantResponse{Tenant: tenant}, err
}

// ResumeTenant implements AdminService.
func (h *operatorHandler) ResumeTenant(ctx context.Context, req *adminv1.ResumeTenantRequest) (*adminv1.ResumeTenantResponse, error) {
	tenant, err := changeTenant(req.GetTenant(), func(id tenancy.TenantID) (*tenants.Tenant, error) { return h.catalog.ResumeTenant(ctx, id) })
	return &adminv1.ResumeTenantResponse{Tenant: tenant}, err
}

// DeleteTenant implements AdminService.
func (h *operatorHandler) DeleteTenant(ctx context.Context, req *adminv1.DeleteTenantRequest) (*adminv1.DeleteTenantResponse, error) {
	grace, err := gracePeriod(req.GetGrace())
	if err != nil {
		return nil, err
	}
	tenant, err := changeTenant(req.GetTenant(), func(id tenancy.TenantID) (*tenants.Tenant, error) { return h.catalog.DeleteTenant(ctx, id, grace) })
	return &adminv1.DeleteTenantResponse{Tenant: tenant}, err
}

// gracePeriod validates the grace period of a deletion, and applies the default.
func gracePeriod(requested *durationpb.Duration) (time.Duration, error) {
	grace := tenants.GraceDefault
	if requested != nil {
		grace = requested.AsDuration()
	}
	if grace < 0 || grace > tenants.GraceMax {
		return 0, &mvcc.InvalidError{Field: "grace", Message: fmt.Sprintf("must be 0 to %d days", tenants.GraceMax/(24*time.Hour))}
	}
	return grace, nil
}

// CreateNamespaces implements AdminService.
func (h *operatorHandler) CreateNamespaces(ctx context.Context, req *adminv1.CreateNamespacesRequest) (*adminv1.CreateNamespacesResponse, error) {
	id, err := tenantID(req.GetTenant())
	if err != nil {
		return nil, err
	}
	created, err := h.createNamespaces(ctx, id, req.GetNames(), req.GetDeletionProtection())
	return &adminv1.CreateNamespacesResponse{Namespaces: created}, err
}

// ListNamespaces implements AdminService.
func (h *operatorHandler) ListNamespaces(ctx context.Context, req *adminv1.ListNamespacesRequest) (*adminv1.ListNamespacesResponse, error) {
	id, err := h.existing(ctx, req.GetTenant())
	if err != nil {
		return nil, err
	}
	list, next, err := h.listNamespaces(ctx, id, req.GetPageSize(), req.GetPageToken())
	return &adminv1.ListNamespacesResponse{Namespaces: list, NextPageToken: next}, err
}

// existing is a tenant that there is: lists would be empty for others.
func (h *operatorHandler) existing(ctx context.Context, name string) (tenancy.TenantID, error) {
	id, err := tenantID(name)
	if err != nil {
		return "", err
	}
	_, err = h.catalog.Tenant(ctx, id)
	return id, err
}

// DeleteNamespaces implements AdminService.
func (h *operatorHandler) DeleteNamespaces(ctx context.Context, req *adminv1.DeleteNamespacesRequest) (*adminv1.DeleteNamespacesResponse, error) {
	id, err := tenantID(req.GetTenant())
	if err != nil {
		return nil, err
	}
	return &adminv1.DeleteNamespacesResponse{}, h.deleteNamespaces(ctx, id, req.GetNames())
}

// CreateAPIKey implements AdminService.
func (h *operatorHandler) CreateAPIKey(ctx context.Context, req *adminv1.CreateAPIKeyRequest) (*adminv1.CreateAPIKeyResponse, error) {
	id, err := tenantID(req.GetTenant())
	if err != nil {
		return nil, err
	}
	made, err := h.createAPIKey(ctx, id, req.GetKey())
	return &adminv1.CreateAPIKeyResponse{ApiKey: made.GetApiKey(), Secret: made.GetSecret(), Aws: made.GetAws()}, err
}

// ListAPIKeys implements AdminService.
func (h *operatorHandler) ListAPIKeys(ctx context.Context, req *adminv1.ListAPIKeysRequest) (*adminv1.ListAPIKeysResponse, error) {
	id, err := h.existing(ctx, req.GetTenant())
	if err != nil {
		return nil, err
	}
	list, err := h.listAPIKeys(ctx, id)
	return &adminv1.ListAPIKeysResponse{ApiKeys: list}, err
}

// RotateAPIKey implements AdminService.
func (h *operatorHandler) RotateAPIKey(ctx context.Context, req *adminv1.RotateAPIKeyRequest) (*adminv1.RotateAPIKeyResponse, error) {
	id, err := tenantID(req.GetTenant())
	if err != nil {
		return nil, err
	}
	made, err := h.rotateAPIKey(ctx, id, req.GetKey())
	return &adminv1.RotateAPIKeyResponse{ApiKey: made.GetApiKey(), Secret: made.GetSecret(), Aws: made.GetAws(), Replaced: made.GetReplaced()}, err
}

// RevokeAPIKey implements AdminService.
func (h *operatorHandler) RevokeAPIKey(ctx context.Context, req *adminv1.RevokeAPIKeyRequest) (*adminv1.RevokeAPIKeyResponse, error) {
	id, err := tenantID(req.GetTenant())
	if err != nil {
		return nil, err
	}
	return &adminv1.RevokeAPIKeyResponse{}, h.revokeAPIKey(ctx, id, req.GetId())
}
