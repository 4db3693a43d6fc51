package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	usageTimeDefault = 24 * time.Hour
	usageTimeMax     = 31 * 24 * time.Hour
	// usageNamespacesOfPage is the number of namespaces queried at once.
	usageNamespacesOfPage = 1000
)

// GetUsage implements TenantService.
func (h *tenantHandler) GetUsage(ctx context.Context, req *flotillav1.GetUsageRequest) (*flotillav1.GetUsageResponse, error) {
	tenant, err := h.catalog.Tenant(ctx, caller(ctx).Tenant)
	if err != nil {
		return nil, err
	}
	return h.usageOf(ctx, tenant, req)
}

// GetUsage implements AdminService.
func (h *operatorHandler) GetUsage(ctx context.Context, req *adminv1.GetUsageRequest) (*adminv1.GetUsageResponse, error) {
	if req.GetNumber() != 0 {
		return h.usageOfRemoved(ctx, req)
	}
	id, err := tenantID(req.GetTenant())
	if err != nil {
		return nil, err
	}
	tenant, err := h.catalog.Tenant(ctx, id)
	if err != nil {
		return nil, err
	}
	usage, err := h.usageOf(ctx, tenant, req.GetUsage())
	return &adminv1.GetUsageResponse{Usage: usage}, err
}

// usageOfRemoved returns the usage of a removed tenant.
func (h *operatorHandler) usageOfRemoved(ctx context.Context, req *adminv1.GetUsageRequest) (*adminv1.GetUsageResponse, error) {
	removed, err := h.catalog.RemovedTenant(ctx, tenancy.TenantNumber(req.GetNumber()))
	if err != nil {
		return nil, err
	}
	if name := req.GetTenant(); name != "" && name != string(removed.Tenant.ID) {
		return nil, &mvcc.InvalidError{Field: "tenant", Message: fmt.Sprintf("does not match the name of tenant %d", req.GetNumber())}
	}
	first, last, err := usageHours(req.GetUsage(), removed.RemoveTime)
	if err != nil {
		return nil, err
	}
	byHour, err := h.catalog.Usage(ctx, removed.Usage, first, last)
	if err != nil {
		return nil, err
	}
	return &adminv1.GetUsageResponse{Usage: usageProto(byHour), Removed: removedTenantOf(removed)}, nil
}

// usageOf returns a tenant's usage: the gateways' counts and its namespaces' storage.
func (a *administration) usageOf(ctx context.Context, tenant *tenants.Tenant, req *flotillav1.GetUsageRequest) (*flotillav1.GetUsageResponse, error) {
	now := a.now()
	first, last, err := usageHours(req, now)
	if err != nil {
		return nil, err
	}
	if tenant.Namespaces > usageNamespacesOfPage { // 100,000 take a second; count it as one action
		if err := a.summing.Take(ctx, tenant.ID, shards.SystemShard); err != nil {
			return nil, err
		}
		defer a.summing.End(tenant.ID)
	}
	// Flush this node's counts first. A failed write is retried later.
	_ = a.kv.Meter().Flush(ctx, tenant.Usage.Tenant)
	byHour, err := a.catalog.Usage(ctx, tenant.Usage, first, last)
	if err != nil {
		return nil, err
	}
	if err := a.addStored(ctx, byHour, tenant.ID, first, last, now); err != nil {
		return nil, err
	}
	return usageProto(byHour), nil
}

func usageProto(byHour map[uint64]*flotillav1.Usage) *flotillav1.GetUsageResponse {
	response := &flotillav1.GetUsageResponse{Total: &flotillav1.Usage{}}
	for _, hour := range slices.Sorted(maps.Keys(byHour)) {
		usage.Add(response.Total, byHour[hour])
		response.Hours = append(response.Hours, &flotillav1.UsageHour{
			StartTime: timestamppb.New(time.Unix(int64(hour)*3600, 0)), Usage: byHour[hour],
		})
	}
	return response
}

// usageHours returns the first and last requested hour since 1970. The end defaults to until.
func usageHours(req *flotillav1.GetUsageRequest, until time.Time) (first, last uint64, err error) {
	end := until
	if req.GetEndTime() != nil {
		end = req.GetEndTime().AsTime()
	}
	start := end.Add(-usageTimeDefault)
	if req.GetStartTime() != nil {
		start = req.GetStartTime().AsTime()
	}
	switch {
	case start.Unix() < 0:
		return 0, 0, &mvcc.InvalidError{Field: "start_time", Message: "must not be before 1970"}
	case end.Before(start):
		return 0, 0, &mvcc.InvalidError{Field: "end_time", Message: "must not be before start_time"}
	case end.Sub(start) > usageTimeMax:
		return 0, 0, &mvcc.InvalidError{Field: "end_time", Message: "must be at most 31 days after start_time"}
	}
	return uint64(start.Unix()) / 3600, uint64(end.Unix()) / 3600, nil
}

// addStored adds the hourly storage of the tenant's namespaces.
func (a *administration) addStored(
	ctx context.Context, byHour map[uint64]*flotillav1.Usage, tenant tenancy.TenantID, first, last uint64, now time.Time,
) error {
	for after, again := "", 0; ; {
		stored, next, err := a.storedOfPage(ctx, tenant, after, first, last, now)
		if errors.As(err, new(*machine.WrongEpochError)) && again < usageAgainMax { // a listed namespace has moved
			again++
			continue
		}
		if err != nil {
			return err
		}
		for hour, byteSeconds := range stored {
			if byHour[hour] == nil {
				byHour[hour] = &flotillav1.Usage{}
			}
			byHour[hour].StoredByteSeconds += byteSeconds
		}
		if after = next; after == "" {
			return nil
		}
	}
}

// usageAgainMax limits how often pages are reread because namespaces have moved.
const usageAgainMax = 10

// storedOfPage returns the hourly storage of a page of namespaces, and the name to continue after.
func (a *administration) storedOfPage(
	ctx context.Context, tenant tenancy.TenantID, after string, first, last uint64, now time.Time,
) (byHour map[uint64]uint64, next string, err error) {
	byShard, next, err := a.catalog.NamespacesByShard(ctx, tenant, after, usageNamespacesOfPage)
	byHour = make(map[uint64]uint64)
	for shard, namespaces := range byShard {
		stored, err := a.kv.StoredUsage(ctx, tenant, shard, namespaces, first, last, now)
		if err != nil {
			return nil, "", err
		}
		for hour, byteSeconds := range stored {
			byHour[hour] += byteSeconds
		}
	}
	return byHour, next, err
}
