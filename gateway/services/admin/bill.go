package admin

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/usage"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// billedMax limits the tenants per page.
	billedMax = 10_000
	// removedToken precedes the number in page tokens for removed tenants, which are listed last.
	removedToken = "#"
	// limitToken follows the number, before how many tenants the page should have.
	limitToken = ":"
)

// ListUsage implements AdminService.
func (h *operatorHandler) ListUsage(ctx context.Context, req *adminv1.ListUsageRequest) (*adminv1.ListUsageResponse, error) {
	first, last, err := usageHours(req.GetUsage(), h.now())
	if err != nil {
		return nil, err
	}
	text, removed := strings.CutPrefix(req.GetPageToken(), removedToken)
	number, size, _ := strings.Cut(text, limitToken)
	after, err := strconv.ParseUint(cmp.Or(number, "0"), 10, 63)
	limit, wrong := strconv.ParseUint(cmp.Or(size, "0"), 10, 64)
	if err != nil || wrong != nil {
		return nil, &mvcc.InvalidError{Field: "page_token", Message: "must come from the previous response"}
	}
	bill, prefix := h.catalog.BillPresent, ""
	if removed {
		bill, prefix = h.catalog.BillRemoved, removedToken
	}
	page, next, err := bill(ctx, tenancy.TenantNumber(after), min(cmp.Or(limit, billedMax), billedMax), first, last)
	if err != nil {
		return nil, err
	}
	response := &adminv1.ListUsageResponse{}
	if next != 0 {
		response.NextPageToken = fmt.Sprint(prefix, uint64(next), limitToken, usage.BillLimit(page))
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
