package backfill

import (
	"context"
	"fmt"
	"strings"

	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// numberedMax limits the tenants that one call of NumberTenants processes.
const numberedMax = 100

// Older versions did not number tenants, and stored usage under the tenant's name. These rows stay until they
// expire, and UsageSource records which hours belong to which tenant. Tenants that were already removed left only
// their usage. NumberTenants detects them by rows that precede the hours of every known tenant with that name. If
// a name was reused within one hour, that hour's rows are attributed to the later tenant.

// numbering tracks the progress of NumberTenants. A node that takes over starts again, and skips numbered tenants.
type numbering struct {
	done bool
	// tenant is the last tenant processed, and tenants is true after all of them. searched is the position in the
	// ledger.
	tenant   string
	tenants  bool
	searched string
}

// NumberTenants numbers a batch of tenants that older versions created. It
// reports whether more work may be ready.
func (c *Migrator) NumberTenants(ctx context.Context) (more bool, err error) {
	c.allocator.Mu.Lock()
	defer c.allocator.Mu.Unlock()
	if c.numbering.done {
		return false, nil
	}
	err = store.RetryConflicts(ctx, func() error {
		cluster, err := c.store.ReadCluster(ctx)
		if err != nil {
			return err
		}
		if cluster.Message.GetTenantsNumbered() {
			c.numbering.done = true
			return nil
		}
		if !c.numbering.tenants {
			more = true
			return c.numberSome(ctx, cluster)
		}
		more, err = c.searchUsage(ctx, cluster)
		return err
	})
	return more && err == nil, err
}

// numberSome numbers the next tenants.
func (c *Migrator) numberSome(ctx context.Context, cluster store.Record[*internalv1.ClusterRecord]) error {
	var t store.Txn
	next := c.numbering
	more, err := store.ListAs(ctx, c.store, store.Span{Prefix: store.TenantsPrefix, After: next.tenant, Limit: numberedMax}, func(name string, r store.Record[*internalv1.TenantRecord]) error {
		next.tenant = name
		if r.Message.GetNumber() == 0 {
			r.Message.NamedUsageHour = tenants.NamedUsageHour(r.Message)
			cluster.Message.LastTenantNumber++
			r.Message.Number = cluster.Message.GetLastTenantNumber()
			t.Replace(store.TenantsPrefix+name, r.Revision, r.Message)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if len(t.Keys) > 0 {
		t.Replace(store.ClusterKey, cluster.Revision, cluster.Message)
		if err := c.store.Commit(ctx, &t); err != nil {
			return err
		}
	}
	next.tenants = !more
	c.numbering = next
	return nil
}

// searchUsage scans the next names in the ledger for removed tenants, and numbers them. It does nothing while a
// purge can still write usage under a name.
func (c *Migrator) searchUsage(ctx context.Context, cluster store.Record[*internalv1.ClusterRecord]) (more bool, err error) {
	purges, err := c.moves.Purges(ctx, store.PageMax)
	if err != nil {
		return false, err
	}
	for _, p := range purges {
		if p.Tenant.Number == 0 {
			return false, nil
		}
	}
	known, err := c.removedNames(ctx)
	if err != nil {
		return false, err
	}
	var t store.Txn
	next := c.numbering
	for range numberedMax {
		found, err := c.nextNamedUsage(ctx, next.searched)
		if err != nil {
			return false, err
		}
		if found == nil {
			cluster.Message.TenantsNumbered, next.done = true, true
			break
		}
		next.searched = found.GetName() + "/~" // after all of its rows
		end, err := c.namedUsageEnd(ctx, found.GetName(), known)
		if err != nil {
			return false, err
		}
		if end != 0 && found.GetNamedUsageHour() >= end {
			continue // all rows belong to known tenants
		}
		last, err := c.lastNamedUsage(ctx, found.GetName(), end)
		if err != nil {
			return false, err
		}
		found.NamedUsageEndHour, found.RemoveTimeMs = end, min((last+1)*rules.HourMS-1, c.clock.NowMS())
		cluster.Message.LastTenantNumber++
		usage.PutRemoved(&t, tenancy.TenantNumber(cluster.Message.GetLastTenantNumber()), found)
	}
	if len(t.Keys) > 0 || next.done {
		t.Replace(store.ClusterKey, cluster.Revision, cluster.Message)
		if err := c.store.Commit(ctx, &t); err != nil {
			return false, err
		}
	}
	c.numbering = next
	return !next.done, nil
}

// removedNames returns, for each name of a removed tenant, the first hour of usage stored under that name.
func (c *Migrator) removedNames(ctx context.Context) (map[string]uint64, error) {
	known := make(map[string]uint64)
	_, err := store.ListAs(ctx, c.store, store.Span{Prefix: store.RemovedPrefix}, func(_ string, r store.Record[*internalv1.RemovedTenantRecord]) error {
		name, hour := r.Message.GetName(), r.Message.GetNamedUsageHour()
		if hour != 0 && (known[name] == 0 || hour < known[name]) {
			known[name] = hour
		}
		return nil
	})
	return known, err
}

// namedUsageEnd returns the first hour in which usage under a name belongs to a known tenant, or 0 if there is
// none.
func (c *Migrator) namedUsageEnd(ctx context.Context, name string, known map[string]uint64) (uint64, error) {
	end := known[name]
	r, err := c.store.ReadTenant(ctx, tenancy.TenantID(name))
	if hour := r.Message.GetNamedUsageHour(); hour != 0 && (end == 0 || hour < end) {
		end = hour
	}
	return end, err
}

// nextNamedUsage returns the next name that has usage, with its first hour. It returns nil at the end.
func (c *Migrator) nextNamedUsage(ctx context.Context, after string) (found *internalv1.RemovedTenantRecord, err error) {
	if after == "" {
		after = "$" // after all numbers
	}
	part := store.Span{In: tenancy.LedgerNamespace, Prefix: usage.Prefix, After: after, Limit: 1}
	_, err = c.store.List(ctx, part, func(key string, _ *flotillav1.KeyValue) error {
		name, rest, _ := strings.Cut(key, "/")
		hour, err := usage.HourOf(rest)
		found = &internalv1.RemovedTenantRecord{Name: name, CreateTimeMs: hour * rules.HourMS, NamedUsageHour: hour}
		return err
	})
	return found, err
}

// lastNamedUsage returns the last hour before end that has usage under a name.
func (c *Migrator) lastNamedUsage(ctx context.Context, name string, end uint64) (last uint64, err error) {
	part := store.Span{In: tenancy.LedgerNamespace, Prefix: usage.TenantPrefix(tenancy.TenantRef{ID: tenancy.TenantID(name)}), NewestFirst: true, Limit: 1}
	if end != 0 {
		part.Before = fmt.Sprintf("%08x", end)
	}
	_, err = c.store.List(ctx, part, func(key string, _ *flotillav1.KeyValue) (err error) {
		last, err = usage.HourOf(key)
		return err
	})
	return last, err
}
