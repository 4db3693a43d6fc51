package catalog

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// billedNamespacesOfTenant ends a page of a bill early: it has so many namespaces for each tenant that was asked for, and those of one more tenant.
	billedNamespacesOfTenant = 4
	// billedAtOnce is how many parts of a page are read side by side. Each waits for its shards about half of the time.
	billedAtOnce = 8
)

// Billed is a line of a bill: what a tenant has used in some hours, its storage included.
type Billed struct {
	Tenant tenancy.TenantRef
	Plan   string
	Total  *flotillav1.Usage
	// Entries is how many of the ledger's are in the total.
	Entries uint64

	source UsageSource
	// namespaces is how many it has at the revision of the page.
	namespaces uint64
}

// BillPresent bills the hours from first to last of the tenants that exist, up to limit of them after a number. next is the number to go on after;
// 0 at the end. They come in the order in which they were created. In this order their data lies on disk too, mostly: by name, each tenant of a
// large cluster would cost a read of its own.
func (c *usageCatalog) BillPresent(ctx context.Context, after tenancy.TenantNumber, limit, first, last uint64) (page []Billed, next tenancy.TenantNumber, err error) {
	cluster, err := c.clusterAtLevel(ctx, machine.LevelPacks)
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
	var beside errgroup.Group // after many deletions it steps over many tombstones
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

// BillRemoved is BillPresent for the tenants that are gone.
func (c *usageCatalog) BillRemoved(ctx context.Context, after tenancy.TenantNumber, limit, first, last uint64) (page []Billed, next tenancy.TenantNumber, err error) {
	if err := c.RequireLevel(ctx, machine.LevelPacks); err != nil {
		return nil, 0, err
	}
	removed, more, err := c.ListRemovedTenants(ctx, after, limit)
	if err != nil {
		return nil, 0, err
	}
	listed := make([]Billed, len(removed))
	for i, r := range removed {
		listed[i] = Billed{Tenant: r.Tenant, Plan: r.Plan}
		if r.RemoveTime.Add(24 * time.Hour).After(time.Unix(int64(first)*3600, 0)) { // its data goes a little after it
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

// BillLimit is the limit for a page of tenants that are as busy as those of this one. With it, each part has half as many entries
// as it may: a page ends in the first part that has too many, and what the later parts have read is lost.
func BillLimit(page []Billed) uint64 {
	entries := uint64(1)
	for _, b := range page {
		entries += b.Entries
	}
	return max(billedAtOnce, billedAtOnce*totalledRowsMax/2*uint64(len(page))/entries)
}

// numberedTenants lists the tenants of a revision by their numbers, without their totals.
func (c *usageCatalog) numberedTenants(ctx context.Context, after tenancy.TenantNumber, limit, revision uint64) (list []Billed, more bool, err error) {
	indexed := span{prefix: tenantNumbersPrefix, after: strings.TrimPrefix(tenantNumberKey(after), tenantNumbersPrefix), limit: limit, revision: revision}
	more, err = listAs(ctx, c.store, indexed, func(key string, r record[*internalv1.IndexRecord]) error {
		number, err := strconv.ParseUint(key, 16, 64)
		list = append(list, Billed{Tenant: tenancy.TenantRef{ID: tenancy.TenantID(r.message.GetName()), Number: tenancy.TenantNumber(number)}})
		return err
	})
	if err != nil {
		return nil, false, err
	}
	return list, more, inParts(list, func(part []Billed) error {
		records, err := readEachAt[internalv1.TenantRecord](ctx, c.store, revision, part, func(b Billed) string { return tenantKey(b.Tenant.ID) })
		for i, found := range records {
			if b, r := &part[i], found.message; r.GetNumber() == uint64(b.Tenant.Number) { // else it is billed as one that is gone
				b.Plan, b.namespaces = cmp.Or(r.GetPlan(), tenancy.PlanUnlimited), r.GetNamespaces()
				b.source = UsageSource{Tenant: b.Tenant, NamedHour: namedUsageHour(r)}
			}
		}
		return err
	})
}

// inParts works on the parts of a page side by side.
func inParts(page []Billed, work func(part []Billed) error) error {
	var working errgroup.Group
	for part := range slices.Chunk(page, len(page)/billedAtOnce+1) {
		working.Go(func() error { return work(part) })
	}
	return working.Wait() //nolint:wrapcheck // that of work
}
