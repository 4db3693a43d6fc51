package catalog

import (
	"context"
	"fmt"
	"strings"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	hourMS = 3600 * 1000
	// usageHourMax is after all hours whose usage is kept.
	usageHourMax = 1<<32 - 2
	// numberedMax is how many tenants one NumberTenants looks at.
	numberedMax = 100
)

// Once tenants had no numbers, and their usage was written under their names. There it
// stays until it is as old as usage gets, and what is known of a tenant says which hours
// of it are its own (UsageSource). Tenants that had been removed by then left nothing but
// their usage, which NumberTenants finds: what is under a name from before the hours that
// are known to be somebody's. Of one that was removed and one that got its name within the
// same hour, the rows of that hour cannot be told apart, and are the later one's.

// numbering is how far NumberTenants has come. A node that begins to work goes over all
// again: what has a number is left as it is.
type numbering struct {
	done bool
	// tenant is the last one that was looked at, and searched that there are no more.
	tenant   string
	tenants  bool
	searched string
}

// namedUsageHour is the first hour whose usage may be under a tenant's name; 0 if there
// is none.
func namedUsageHour(r *internalv1.TenantRecord) uint64 {
	if r.GetNumber() == 0 {
		return max(r.GetCreateTimeMs()/hourMS, 1)
	}
	return r.GetNamedUsageHour()
}

// NumberTenants gives numbers to some tenants of before tenants had any, once every node
// knows numbers. It reports whether there may be more to do now.
func (c *backfillCatalog) NumberTenants(ctx context.Context) (more bool, err error) {
	c.allocator.mu.Lock()
	defer c.allocator.mu.Unlock()
	if c.numbering.done {
		return false, nil
	}
	err = retryConflicts(ctx, func() error {
		cluster, err := c.readCluster(ctx)
		if err != nil || cluster.message.GetLevel() < machine.LevelTenantNumbers {
			return err
		}
		if cluster.message.GetTenantsNumbered() {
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
func (c *backfillCatalog) numberSome(ctx context.Context, cluster record[*internalv1.ClusterRecord]) error {
	var t change
	next := c.numbering
	more, err := listAs(ctx, c.store, span{prefix: tenantsPrefix, after: next.tenant, limit: numberedMax}, func(name string, r record[*internalv1.TenantRecord]) error {
		next.tenant = name
		if r.message.GetNumber() == 0 {
			r.message.NamedUsageHour = namedUsageHour(r.message)
			cluster.message.LastTenantNumber++
			r.message.Number = cluster.message.GetLastTenantNumber()
			t.replace(tenantsPrefix+name, r.revision, r.message)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if len(t.keys) > 0 {
		t.replace(clusterKey, cluster.revision, cluster.message)
		if err := c.commit(ctx, &t); err != nil {
			return err
		}
	}
	next.tenants = !more
	c.numbering = next
	return nil
}

// searchUsage looks under the next names for usage of tenants that are gone, and numbers
// these. It rests while something may still be written under the name of one.
func (c *backfillCatalog) searchUsage(ctx context.Context, cluster record[*internalv1.ClusterRecord]) (more bool, err error) {
	purges, err := c.Purges(ctx, pageMax)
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
	var t change
	next := c.numbering
	for range numberedMax {
		found, err := c.nextNamedUsage(ctx, next.searched)
		if err != nil {
			return false, err
		}
		if found == nil {
			cluster.message.TenantsNumbered, next.done = true, true
			break
		}
		next.searched = found.GetName() + "/~" // after all of its rows
		end, err := c.namedUsageEnd(ctx, found.GetName(), known)
		if err != nil {
			return false, err
		}
		if end != 0 && found.GetNamedUsageHour() >= end {
			continue // all that is there is known to be somebody's
		}
		last, err := c.lastNamedUsage(ctx, found.GetName(), end)
		if err != nil {
			return false, err
		}
		found.NamedUsageEndHour, found.RemoveTimeMs = end, min((last+1)*hourMS-1, c.nowMS())
		cluster.message.LastTenantNumber++
		putRemoved(&t, tenancy.TenantNumber(cluster.message.GetLastTenantNumber()), found)
	}
	if len(t.keys) > 0 || next.done {
		t.replace(clusterKey, cluster.revision, cluster.message)
		if err := c.commit(ctx, &t); err != nil {
			return false, err
		}
	}
	c.numbering = next
	return !next.done, nil
}

// removedNames are the names of tenants that are gone and have usage under them, and
// from which hour on.
func (c *backfillCatalog) removedNames(ctx context.Context) (map[string]uint64, error) {
	known := make(map[string]uint64)
	_, err := listAs(ctx, c.store, span{prefix: removedPrefix}, func(_ string, r record[*internalv1.RemovedTenantRecord]) error {
		name, hour := r.message.GetName(), r.message.GetNamedUsageHour()
		if hour != 0 && (known[name] == 0 || hour < known[name]) {
			known[name] = hour
		}
		return nil
	})
	return known, err
}

// namedUsageEnd is the hour from which on usage under a name is known to be somebody's;
// 0 if there is none.
func (c *backfillCatalog) namedUsageEnd(ctx context.Context, name string, known map[string]uint64) (uint64, error) {
	end := known[name]
	r, err := c.readTenant(ctx, tenancy.TenantID(name))
	if hour := r.message.GetNamedUsageHour(); hour != 0 && (end == 0 || hour < end) {
		end = hour
	}
	return end, err
}

// nextNamedUsage is the next name under which there is usage, and the first hour of it;
// nil at the end.
func (c *backfillCatalog) nextNamedUsage(ctx context.Context, after string) (found *internalv1.RemovedTenantRecord, err error) {
	if after == "" {
		after = "$" // after all numbers
	}
	part := span{in: tenancy.LedgerNamespace, prefix: usagesPrefix, after: after, limit: 1}
	_, err = c.list(ctx, part, func(key string, _ *flotillav1.KeyValue) error {
		name, rest, _ := strings.Cut(key, "/")
		hour, err := usageHourOf(rest)
		found = &internalv1.RemovedTenantRecord{Name: name, CreateTimeMs: hour * hourMS, NamedUsageHour: hour}
		return err
	})
	return found, err
}

// lastNamedUsage is the last hour before end that has usage under a name.
func (c *backfillCatalog) lastNamedUsage(ctx context.Context, name string, end uint64) (last uint64, err error) {
	part := span{in: tenancy.LedgerNamespace, prefix: usagePrefix(tenancy.TenantRef{ID: tenancy.TenantID(name)}), newestFirst: true, limit: 1}
	if end != 0 {
		part.before = fmt.Sprintf("%08x", end)
	}
	_, err = c.list(ctx, part, func(key string, _ *flotillav1.KeyValue) (err error) {
		last, err = usageHourOf(key)
		return err
	})
	return last, err
}
