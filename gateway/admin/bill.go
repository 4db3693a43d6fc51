package admin

import (
	"cmp"
	"context"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// billedMax is how many tenants a page has at most.
	billedMax = 10_000
	// removedToken begins the page tokens of tenants that were removed, before a number. They come after those that exist.
	removedToken = "#"
)

// ListUsage implements AdminService.
func (h *operatorHandler) ListUsage(ctx context.Context, req *adminv1.ListUsageRequest) (*adminv1.ListUsageResponse, error) {
	first, last, err := usageHours(req.GetUsage(), h.now())
	if err != nil {
		return nil, err
	}
	text, removed := strings.CutPrefix(req.GetPageToken(), removedToken)
	after, err := strconv.ParseUint(cmp.Or(text, "0"), 10, 64)
	if err != nil {
		return nil, &mvcc.InvalidError{Field: "page_token", Message: "must be from the answer before"}
	}
	bill, prefix := h.catalog.BillPresent, ""
	if removed {
		bill, prefix = h.catalog.BillRemoved, removedToken
	}
	page, next, err := bill(ctx, tenancy.TenantNumber(after), billedMax, first, last)
	if err != nil {
		return nil, err
	}
	response := &adminv1.ListUsageResponse{}
	if next != 0 {
		response.NextPageToken = prefix + strconv.FormatUint(uint64(next), 10)
	} else if !removed {
		response.NextPageToken = removedToken + "0"
	}
	for _, b := range page {
		if proto.Size(b.Total) > 0 {
			response.Tenants = append(response.Tenants, &adminv1.TenantUsage{
				Tenant: string(b.Tenant.ID), Number: uint64(b.Tenant.Number), Plan: b.Plan, Removed: removed, Total: b.Total,
			})
		}
	}
	return response, nil
}
