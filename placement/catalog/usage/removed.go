package usage

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// RemovedTenant is a tenant that no longer exists. Its name may have been reused.
type RemovedTenant struct {
	Tenant      tenancy.TenantRef
	Description string
	Plan        string
	CreateTime  time.Time
	RemoveTime  time.Time
	// Usage locates the tenant's rows in the ledger.
	Usage tenants.UsageSource
}

// ErrRemovedTenantNotFound means that no tenant with this number was removed, or that its usage has expired.
var ErrRemovedTenantNotFound = &refusal.Error{
	Reason: flotillav1.Reason_REASON_TENANT_NOT_FOUND, Code: codes.NotFound,
	Message: "no tenant with this number was removed within 400 days",
	Advice:  "`flotilla tenant list --removed` lists removed tenants; specify an existing tenant by name",
}

func removedTenantOf(number tenancy.TenantNumber, r *internalv1.RemovedTenantRecord) *RemovedTenant {
	ref := tenancy.TenantRef{ID: tenancy.TenantID(r.GetName()), Number: number}
	return &RemovedTenant{
		Tenant: ref, Description: r.GetDescription(), Plan: r.GetPlan(),
		CreateTime: rules.TimeOf(r.GetCreateTimeMs()), RemoveTime: rules.TimeOf(r.GetRemoveTimeMs()),
		Usage: tenants.UsageSource{Tenant: ref, NamedHour: r.GetNamedUsageHour(), EndHour: r.GetNamedUsageEndHour()},
	}
}

// PutRemoved adds the record of a removed tenant to t.
func PutRemoved(t *store.Txn, number tenancy.TenantNumber, r *internalv1.RemovedTenantRecord) {
	t.Put(store.RemovedTenantKey(number), r)
	t.Put(store.UsageEndKey(r.GetRemoveTimeMs(), number), nil)
}

// RemovedTenant returns a removed tenant or ErrRemovedTenantNotFound.
func (c *Ledger) RemovedTenant(ctx context.Context, number tenancy.TenantNumber) (*RemovedTenant, error) {
	r, err := store.ReadExisting(ctx, c.store, store.RemovedTenantKey(number), &internalv1.RemovedTenantRecord{}, ErrRemovedTenantNotFound)
	if err != nil {
		return nil, err
	}
	return removedTenantOf(number, r.Message), nil
}

// ListRemovedTenants returns up to limit removed tenants numbered above after, and whether there are more.
func (c *Ledger) ListRemovedTenants(ctx context.Context, after tenancy.TenantNumber, limit uint64) (list []*RemovedTenant, more bool, err error) {
	part := store.Span{Prefix: store.RemovedPrefix, After: fmt.Sprintf("%016x", uint64(after)), Limit: limit}
	more, err = store.ListAs(ctx, c.store, part, func(name string, r store.Record[*internalv1.RemovedTenantRecord]) error {
		number, err := strconv.ParseUint(name, 16, 64)
		if err != nil {
			return fmt.Errorf("invalid removed-tenant key in the catalog: %w", err)
		}
		list = append(list, removedTenantOf(tenancy.TenantNumber(number), r.Message))
		return nil
	})
	return list, more, err
}

// usageForgottenMax bounds the rows of usage that one ForgetUsage removes.
const usageForgottenMax = 1000

// ForgetUsage does one bounded step of the ledger's maintenance, and reports whether there may be more. It packs the rows of
// closed hours, and deletes the usage of removed tenants after the retention period. It is idempotent, and several nodes can
// run it at once.
func (c *Ledger) ForgetUsage(ctx context.Context) (more bool, err error) {
	forgetting, forgetErr := c.forgetRemoved(ctx)
	packing, packErr := c.packUsage(ctx)
	return forgetting && forgetErr == nil || packing && packErr == nil, errors.Join(forgetErr, packErr)
}

// forgetRemoved deletes some of a removed tenant's expired usage, and finally its record. It reports whether there may be more.
func (c *Ledger) forgetRemoved(ctx context.Context) (more bool, err error) {
	before := c.clock.Now().Add(-HoursKept * time.Hour).UnixMilli()
	if !c.clock.DefersBefore().IsZero() {
		return false, nil
	}
	first, err := c.store.Names(ctx, store.Span{Prefix: store.UsageEndsPrefix, Before: fmt.Sprintf("%016x", max(before, 0)), Limit: 1})
	if err != nil || len(first) == 0 {
		return false, err
	}
	_, text, _ := strings.Cut(first[0], "-")
	number, err := strconv.ParseUint(text, 16, 64)
	if err != nil {
		return false, fmt.Errorf("invalid usage expiry key in the catalog: %w", err)
	}
	removed, err := c.RemovedTenant(ctx, tenancy.TenantNumber(number))
	if err == nil {
		// Batches are shared with other tenants, so any that remain are packed first.
		if some, err := c.packBatchesOf(ctx, removed.Tenant.Number); some || err != nil {
			return true, err
		}
		for _, part := range spansOf(removed.Usage, 0, usageHourMax) {
			if some, err := c.forgetRows(ctx, part); some || err != nil {
				return true, err
			}
		}
	} else if !errors.Is(err, ErrRemovedTenantNotFound) {
		return false, err
	}
	var t store.Txn
	t.Remove(store.RemovedTenantKey(tenancy.TenantNumber(number)))
	t.Remove(store.UsageEndsPrefix + first[0])
	return true, c.store.Commit(ctx, &t)
}

// forgetRows deletes the first rows of a span, and reports whether there were any.
func (c *Ledger) forgetRows(ctx context.Context, part usageSpan) (some bool, err error) {
	rows := part.span()
	rows.Limit = usageForgottenMax
	names, err := c.store.Names(ctx, rows)
	if err != nil || len(names) == 0 {
		return false, err
	}
	first, last := rows.Prefix+names[0], rows.Prefix+names[len(names)-1]
	_, err = c.store.ProposeIn(ctx, tenancy.LedgerNamespace, &internalv1.Command{Operation: &internalv1.Command_Delete{Delete: &flotillav1.DeleteRequest{
		Target: &flotillav1.DeleteRequest_Range{Range: &flotillav1.KeyRange{Start: []byte(first), End: []byte(last + "\x00")}},
	}}})
	return true, err
}
