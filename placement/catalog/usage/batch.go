package usage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// The tenants of a batch belong to one group, so reading a tenant's usage requires only the batches of that group. The first two
// constants are part of the stored format.
const (
	// usageGroups is the number of groups. It is fixed, so that batches are large even if few of many tenants are active.
	usageGroups = 127
	// usageGroupRun is how many consecutive tenant numbers share a group, so that a page of a bill reads few groups.
	usageGroupRun = 32
	// BatchesMax is the page size for packing batches and for backing them up.
	BatchesMax = 50
)

var errInvalidBatch = errors.New("invalid usage batch")

// GroupOf returns a tenant's group. Only tenants of the same group can share a batch. See Row.Batch.
func GroupOf(tenant tenancy.TenantNumber) uint64 {
	return uint64(tenant) / usageGroupRun % usageGroups
}

// groupBatches returns the span of a group's batches.
func groupBatches(group uint64) store.Span {
	return store.Span{In: tenancy.LedgerNamespace, Prefix: fmt.Sprintf("%s%02x/", store.UsageBatchesPrefix, group)}
}

// addToBatch adds a row to its record in batches.
func addToBatch(batches map[string]*internalv1.UsageBatchRecord, row Row) error {
	if row.Tenant.Number == 0 || row.Usage == nil || strings.Contains(row.Boot+row.Batch, "/") {
		return errInvalidBatch
	}
	key := fmt.Sprintf("%s%08x/%s/%s", groupBatches(GroupOf(row.Tenant.Number)).Prefix, row.Hour, row.Boot, row.Batch)
	if batches[key] == nil {
		batches[key] = &internalv1.UsageBatchRecord{}
	}
	batches[key].Tenants = append(batches[key].Tenants, &internalv1.TenantUsage{Number: uint64(row.Tenant.Number), Usage: row.Usage})
	return nil
}

// Batch is a stored batch.
type Batch struct {
	Hour   uint64
	Boot   string
	Totals []*internalv1.TenantUsage
}

// DecodeBatch decodes a stored batch.
func DecodeBatch(kv *flotillav1.KeyValue) (Batch, error) {
	segments := strings.Split(string(kv.GetKey()), "/")
	if len(segments) != 5 {
		return Batch{}, errInvalidBatch
	}
	hour, err := HourOf(segments[2])
	if err != nil {
		return Batch{}, err
	}
	r, err := store.Decode("usage batch", kv.GetValue(), &internalv1.UsageBatchRecord{})
	return Batch{Hour: hour, Boot: segments[3], Totals: r.GetTenants()}, err
}

// mergeInto merges one of the batch's totals into days.
func (b Batch) mergeInto(days Days, total *internalv1.TenantUsage) {
	days.Merge(hourTotal(tenancy.TenantNumber(total.GetNumber()), b.Hour, b.Boot, total.GetUsage()))
}

// readBatches returns the totals of the given tenants that are still in batches, for the hours from first to last.
func (c *Ledger) readBatches(ctx context.Context, sources []tenants.UsageSource, first, last uint64) (map[tenancy.TenantNumber]Days, error) {
	byTenant, groups := make(map[tenancy.TenantNumber]Days), make(map[uint64]store.Span)
	for _, source := range sources {
		if number := source.Tenant.Number; number != 0 {
			hours := groupBatches(GroupOf(number))
			hours.After, hours.Before = fmt.Sprintf("%08x", first), fmt.Sprintf("%08x", min(last, usageHourMax)+1)
			byTenant[number], groups[GroupOf(number)] = make(Days), hours
		}
	}
	return byTenant, c.store.ListEach(ctx, tenancy.LedgerNamespace, slices.Collect(maps.Values(groups)), func(_ int, _ string, kv *flotillav1.KeyValue) error {
		batch, err := DecodeBatch(kv)
		for _, total := range batch.Totals {
			if days, wanted := byTenant[tenancy.TenantNumber(total.GetNumber())]; wanted {
				batch.mergeInto(days, total)
			}
		}
		return err
	})
}
