package admin

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/catalog"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// billedMax is how many tenants a page has at most, and billedNamespacesMax after how many namespaces it ends.
	billedMax           = 5000
	billedNamespacesMax = 20_000
	// billedAtOnce is how many parts of a page are summed up side by side. Each waits for its shards about half of the time.
	billedAtOnce = 4
	// removedToken begins the page tokens of tenants that were removed, before a number.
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
	if !removed {
		return h.billPresent(ctx, tenancy.TenantNumber(after), first, last)
	}
	if err := h.catalog.RequireLevel(ctx, machine.LevelPacks); err != nil {
		return nil, err
	}
	return h.billRemoved(ctx, tenancy.TenantNumber(after), first, last)
}

// billPresent answers with a page of the tenants that exist.
func (h *operatorHandler) billPresent(ctx context.Context, after tenancy.TenantNumber, first, last uint64) (*adminv1.ListUsageResponse, error) {
	tenants, next, err := h.catalog.ListTenantsByNumber(ctx, after, billedMax)
	if err != nil {
		return nil, err
	}
	var fit []catalog.UsageSource
	for namespaces := uint64(0); len(fit) < len(tenants) && namespaces < billedNamespacesMax; {
		t := tenants[len(fit)]
		fit, namespaces = append(fit, t.Usage), namespaces+t.Namespaces
	}
	parts := slices.Collect(slices.Chunk(fit, len(fit)/billedAtOnce+1))
	sums := make([][]*flotillav1.Usage, len(parts))
	var reading errgroup.Group
	for i := range parts {
		reading.Go(func() (err error) {
			sums[i], err = h.catalog.UsageTotals(ctx, parts[i], true, first, last)
			return err
		})
	}
	if err := reading.Wait(); err != nil {
		return nil, err //nolint:wrapcheck // that of UsageTotals
	}
	var totals []*flotillav1.Usage
	for i, sum := range sums {
		if totals = append(totals, sum...); len(sum) < len(parts[i]) {
			break
		}
	}
	response := &adminv1.ListUsageResponse{NextPageToken: removedToken + "0"}
	if len(totals) < len(tenants) {
		next = tenants[len(totals)-1].Number
	}
	if next != 0 {
		response.NextPageToken = strconv.FormatUint(uint64(next), 10)
	}
	for i, total := range totals {
		addUsed(response, &adminv1.TenantUsage{Tenant: string(tenants[i].ID), Number: uint64(tenants[i].Number), Plan: tenants[i].Plan, Total: total})
	}
	return response, nil
}

// billRemoved answers with a page of the tenants that are gone.
func (h *operatorHandler) billRemoved(ctx context.Context, after tenancy.TenantNumber, first, last uint64) (*adminv1.ListUsageResponse, error) {
	tenants, more, err := h.catalog.ListRemovedTenants(ctx, after, billedMax)
	if err != nil {
		return nil, err
	}
	sources := make([]catalog.UsageSource, len(tenants))
	for i, t := range tenants {
		if t.RemoveTime.Add(24 * time.Hour).After(time.Unix(int64(first)*3600, 0)) { // its data goes a little after it
			sources[i] = t.Usage
		}
	}
	totals, err := h.catalog.UsageTotals(ctx, sources, false, first, last)
	if err != nil {
		return nil, err
	}
	response := &adminv1.ListUsageResponse{}
	if more || len(totals) < len(tenants) {
		response.NextPageToken = removedToken + strconv.FormatUint(uint64(tenants[len(totals)-1].Tenant.Number), 10)
	}
	for i, total := range totals {
		t := tenants[i]
		addUsed(response, &adminv1.TenantUsage{Tenant: string(t.Tenant.ID), Number: uint64(t.Tenant.Number), Plan: t.Plan, Removed: true, Total: total})
	}
	return response, nil
}

// addUsed adds a tenant to a page if it has used anything.
func addUsed(response *adminv1.ListUsageResponse, t *adminv1.TenantUsage) {
	if proto.Size(t.GetTotal()) > 0 {
		response.Tenants = append(response.Tenants, t)
	}
}
