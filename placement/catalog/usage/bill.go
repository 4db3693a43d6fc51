package usage

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

const (
	// billedNamespacesOfTenant limits a page to this many namespaces per requested tenant. The last tenant can
	// exceed the limit.
	billedNamespacesOfTenant = 4
	// billedAtOnce is how many parts of a page are read concurrently. Each spends about half its time waiting for
	// shards.
	billedAtOnce = 8
)

// Billed is one tenant's total usage in a period, including storage.
type Billed struct {
	Tenant tenancy.TenantRef
	Plan   string
	Total  *flotillav1.Usage
	// Entries is the number of ledger entries in the total.
	Entries uint64

	source tenants.UsageSource
	// namespaces is the tenant's namespace count at the page's revision.
	namespaces uint64
}

// BillPresent returns the usage from hour first to last, for up to limit existing tenants numbered above after.
// next is the after of the next page, or 0 at the end. Tenants are listed in creation order, which mostly matches
// their order on disk. Listing by name would cost a disk read per tenant in a large cluster.
func (c *Ledger) BillPresent(ctx context.Context, after tenancy.TenantNumber, limit, first, last uint64) (page []Billed, next tenancy.TenantNumber, err error) {
	cluster, err := c.store.Cluster(ctx)
	if err != nil {
		return nil, 0, err
	}
	if !cluster.GetTenantsIndexed() {
		return nil, 0, errNotIndexed
	}
	t, err := c.beginTotals(ctx, first, last)
	if err != nil {
		return nil, 0, err
	}
	var beside errgroup.Group // listing purges can be slow because of tombstones
	likely := after + tenancy.TenantNumber(2*limit)
	beside.Go(func() error { return t.listPurges(ctx, after, likely) })
	listed, more, err := c.numberedTenants(ctx, after, limit, t.revision)
	if err := cmp.Or(beside.Wait(), err); err != nil {
		return nil, 0, err
	}
	if err := t.listPurges(ctx, likely, lastNumber(listed)); err != nil {
		return nil, 0, err
	}
	fit := 0
	for namespaces := uint64(0); fit < len(listed) && namespaces < billedNamespacesOfTenant*limit; fit++ {
		namespaces += listed[fit].namespaces
	}
	page, err = t.sumUp(ctx, listed[:fit])
	return page, nextAfter(page, more || len(page) < len(listed)), err
}

// BillRemoved is BillPresent for removed tenants.
func (c *Ledger) BillRemoved(ctx context.Context, after tenancy.TenantNumber, limit, first, last uint64) (page []Billed, next tenancy.TenantNumber, err error) {
	removed, more, err := c.ListRemovedTenants(ctx, after, limit)
	if err != nil {
		return nil, 0, err
	}
	listed := make([]Billed, len(removed))
	for i, r := range removed {
		listed[i] = Billed{Tenant: r.Tenant, Plan: r.Plan}
		if r.RemoveTime.Add(24 * time.Hour).After(time.Unix(int64(first)*3600, 0)) { // the data is purged shortly after the tenant
			listed[i].source = r.Usage
		}
	}
	t, err := c.beginTotals(ctx, first, last)
	if err == nil {
		err = t.listPurges(ctx, after, lastNumber(listed))
	}
	if err != nil {
		return nil, 0, err
	}
	page, err = t.sumUp(ctx, listed)
	return page, nextAfter(page, more || len(page) < len(listed)), err
}

func nextAfter(page []Billed, more bool) tenancy.TenantNumber {
	if !more {
		return 0
	}
	return lastNumber(page)
}

func lastNumber(page []Billed) tenancy.TenantNumber {
	if len(page) == 0 {
		return 0
	}
	return page[len(page)-1].Tenant.Number
}

// BillLimit returns a page size for tenants as busy as those in page. It aims for half the entry limit in each
// part, because the page ends in the first part that exceeds the limit, which wastes the reads of later parts.
func BillLimit(page []Billed) uint64 {
	entries := uint64(1)
	for _, b := range page {
		entries += b.Entries
	}
	return max(billedAtOnce, billedAtOnce*totalledEntriesMax/2*uint64(len(page))/entries)
}

// numberedTenants lists the tenants of a revision by their numbers, without their totals.
func (c *Ledger) numberedTenants(ctx context.Context, after tenancy.TenantNumber, limit, revision uint64) (list []Billed, more bool, err error) {
	indexed := store.Span{Prefix: store.TenantNumbersPrefix, After: strings.TrimPrefix(store.TenantNumberKey(after), store.TenantNumbersPrefix), Limit: limit, Revision: revision}
	more, err = store.ListAs(ctx, c.store, indexed, func(key string, r store.Record[*internalv1.IndexRecord]) error {
		number, err := strconv.ParseUint(key, 16, 64)
		list = append(list, Billed{Tenant: tenancy.TenantRef{ID: tenancy.TenantID(r.Message.GetName()), Number: tenancy.TenantNumber(number)}})
		return err
	})
	if err != nil {
		return nil, false, err
	}
	return list, more, inParts(list, func(part []Billed) error {
		records, err := store.ReadEachAt[internalv1.TenantRecord](ctx, c.store, revision, part, func(b Billed) string { return store.TenantKey(b.Tenant.ID) })
		for i, found := range records {
			if b, r := &part[i], found.Message; r.GetNumber() == uint64(b.Tenant.Number) { // otherwise it is billed as a removed tenant
				b.Plan, b.namespaces = cmp.Or(r.GetPlan(), tenancy.PlanUnlimited), r.GetNamespaces()
				b.source = tenants.UsageSource{Tenant: b.Tenant, NamedHour: tenants.NamedUsageHour(r)}
			}
		}
		return err
	})
}

// inParts processes the parts of a page concurrently.
func inParts(page []Billed, work func(part []Billed) error) error {
	var working errgroup.Group
	for part := range slices.Chunk(page, len(page)/billedAtOnce+1) {
		working.Go(func() error { return work(part) })
	}
	return working.Wait() //nolint:wrapcheck // that of work
}

// errNotIndexed rejects requests that need the tenant index before it is complete.
var errNotIndexed = &refusal.Error{
	Reason: flotillav1.Reason_REASON_SHARD_BUSY, Code: codes.Unavailable,
	Message: "the cluster is still indexing tenants after an upgrade, which takes a few minutes per million tenants", Advice: "try again",
}
