package usage

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/internal/clock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// The ledger stores each process's running total for a tenant and an hour. A total can be in three kinds of row:
//
//	usage-new/<group>/<hour>/<boot>/<name>   a batch: the totals of several tenants in one hour (batch.go)
//	usage/#<tenant>/<hour>/<boot>            an hourly row: one total, as written below feature level 11
//	usage/#<tenant>/<last hour>/~<boot>      a daily row: the totals of one day (pack.go)
//
// Packing moves totals from batches and hourly rows into daily rows. Tenants without a number keep their hourly rows, and the
// storage usage of deleted namespaces is not packed either (purge.go).
//
// U1: a total only grows, so its largest copy is the current one. Readers, the packer and restores all merge copies in this
// way. Nothing is counted twice, even if a total is written late or packed repeatedly.
//
// U2: a row is deleted by packing only once the daily rows contain its totals. Readers and backups visit the rows in the order
// above, in which the totals move, so they miss none without needing a snapshot.

// Ledger records usage in the ledger and computes bills.
type Ledger struct {
	store  *store.Store
	clock  *clock.Clock
	client *namespaces.ShardClient

	packer usagePacker
}

// NewLedger creates the Ledger from the parts of the catalog that it uses.
func NewLedger(st *store.Store, clk *clock.Clock, client *namespaces.ShardClient) *Ledger {
	return &Ledger{store: st, clock: clk, client: client}
}

const (
	// RowsMax bounds the rows of one batch.
	RowsMax = 100
	// BatchedRowsMax bounds the rows of one WriteUsage. Each row uses up to three operations.
	BatchedRowsMax = 300
	// HoursKept is the retention period of usage: 400 days.
	HoursKept = 400 * 24
	// usageHourMax is an upper bound for the hours of usage rows.
	usageHourMax = 1<<32 - 2
)

// Row is one process's running total for a tenant and an hour.
type Row struct {
	Tenant tenancy.TenantRef
	// Hour is counted since 1970.
	Hour uint64
	// Boot uniquely identifies the process.
	Boot  string
	Usage *flotillav1.Usage
	// First is true for the row's first write, which also deletes the tenant's expired rows.
	First bool
	// Batch is an optional name, without a slash. Rows with the same Batch, Boot, Hour and GroupOf are stored in one record,
	// which each write replaces. A write may therefore omit one of the record's tenants only if another record has its total.
	// Set Batch only if the tenant has a number.
	Batch string
	// StoredUsage is a deleted namespace's storage usage in the month that ends with Hour.
	StoredUsage []*internalv1.StoredRun
}

// Prefix starts the keys of all hourly and daily rows.
const Prefix = "usage/"

// TenantPrefix returns the prefix of a tenant's usage rows. Names can be reused, so it uses the tenant's number if
// there is one.
func TenantPrefix(tenant tenancy.TenantRef) string {
	if tenant.Number == 0 {
		return Prefix + string(tenant.ID) + "/"
	}
	return fmt.Sprintf("%s#%d/", Prefix, tenant.Number)
}

// HourKey returns the prefix of one hour's rows.
func HourKey(tenant tenancy.TenantRef, hour uint64) string {
	return fmt.Sprintf("%s%08x/", TenantPrefix(tenant), hour)
}

// usageSpan is a range of hours under one prefix.
type usageSpan struct {
	of          tenancy.TenantRef
	first, last uint64
}

// WriteUsage atomically overwrites up to BatchedRowsMax rows. A row's
// usage must never decrease. It is idempotent, so retry it after an unknown outcome.
func (c *Ledger) WriteUsage(ctx context.Context, rows []Row) error {
	var t store.Txn
	batches := make(map[string]*internalv1.UsageBatchRecord)
	for _, row := range rows {
		if row.Batch == "" {
			t.Put(HourKey(row.Tenant, row.Hour)+row.Boot, &internalv1.UsageRecord{Usage: row.Usage, Stored: row.StoredUsage})
		} else if err := addToBatch(batches, row); err != nil {
			return err
		}
		// The row's hour comes from the system clock. A later hour's row removes whatever this one leaves.
		if row.First && row.Hour > HoursKept && c.clock.Confirms(row.Hour*rules.HourMS) {
			t.Request.Success = append(t.Request.Success, c.removeOldUsage(row.Tenant, row.Hour-HoursKept)...)
		}
	}
	for key, batch := range batches {
		t.Put(key, batch)
	}
	return c.store.CommitLedger(ctx, &t)
}

// removeOldUsage returns operations that delete a tenant's rows before an hour. It omits ranges that are known to
// be empty, which every replica would otherwise scan hourly for each active tenant.
func (c *Ledger) removeOldUsage(tenant tenancy.TenantRef, before uint64) (removals []*flotillav1.TxnOperation) {
	known, _ := c.store.Cache.Get(store.TenantKey(tenant.ID)).Value.(*tenants.Tenant)
	if known == nil || known.Number != tenant.Number {
		known = &tenants.Tenant{CreateTime: time.Unix(0, 0), Usage: tenants.UsageSource{NamedHour: 1}}
	}
	if known.Continues || uint64(known.CreateTime.UnixMilli())/rules.HourMS < before {
		removals = append(removals, removeUsage(tenant, before))
	}
	if hour := known.Usage.NamedHour; tenant.Number != 0 && hour != 0 && hour < before {
		removals = append(removals, removeUsage(tenancy.TenantRef{ID: tenant.ID}, before))
	}
	return removals
}

// removeUsage returns an operation that deletes a tenant's rows before an hour. A daily row is deleted once all of its
// hours have expired.
func removeUsage(tenant tenancy.TenantRef, before uint64) *flotillav1.TxnOperation {
	return &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Delete{Delete: &flotillav1.DeleteRequest{
		Target: &flotillav1.DeleteRequest_Range{Range: &flotillav1.KeyRange{
			Start: []byte(TenantPrefix(tenant)), End: []byte(HourKey(tenant, before)),
		}},
	}}}
}

// Usage returns a tenant's usage from first to last, summed over all processes and keyed by hour since 1970. Hours
// without usage are omitted.
func (c *Ledger) Usage(ctx context.Context, of tenants.UsageSource, first, last uint64) (map[uint64]*flotillav1.Usage, error) {
	byHour := make(map[uint64]*flotillav1.Usage)
	_, err := c.eachUsage(ctx, []tenants.UsageSource{of}, first, last, func(_ int, _ tenancy.NamespaceID, start, end uint64, used *flotillav1.Usage) {
		for hour := start; hour < end; hour++ {
			if byHour[hour] == nil {
				byHour[hour] = &flotillav1.Usage{}
			}
			Add(byHour[hour], used)
		}
	})
	if err != nil {
		return nil, err
	}
	return byHour, nil
}

// A usageVisitor receives usage of the source with the given index. used applies to each hour in [start, end). deleted is the
// namespace whose storage it records, or 0.
type usageVisitor func(source int, deleted tenancy.NamespaceID, start, end uint64, used *flotillav1.Usage)

// eachUsage visits the usage of distinct tenants from first to last, each total once. It begins no further source after
// totalledEntriesMax entries, and returns the number of sources that it has read.
func (c *Ledger) eachUsage(ctx context.Context, sources []tenants.UsageSource, first, last uint64, visit usageVisitor) (read int, err error) {
	batched, err := c.readBatches(ctx, sources, first, last) // before the other rows (U2)
	if err != nil {
		return 0, err
	}
	var parts []usageSpan
	var spans []store.Span
	var owners []int
	for owner, source := range sources {
		for _, part := range spansOf(source, first, last) {
			parts, spans, owners = append(parts, part), append(spans, part.withMonths().span()), append(owners, owner)
		}
	}
	// current has the totals of the day that is being read. All copies of a total have been merged when the next day begins.
	current, day, entries := make(Days), uint64(0), 0
	emit := func(days Days) {
		for key, hours := range days {
			for _, total := range hours {
				if hour := key.firstHour + uint64(total.GetHour()); first <= hour && hour <= last {
					visit(read, 0, hour, hour+1, total.GetUsage())
				}
			}
		}
		clear(days)
	}
	finishUntil := func(owner int) {
		for ; read < owner; read++ {
			emit(current)
			emit(batched[sources[read].Tenant.Number])
		}
	}
	err = c.store.ListEach(ctx, tenancy.LedgerNamespace, spans, func(i int, name string, kv *flotillav1.KeyValue) error {
		if owners[i] != read {
			if finishUntil(owners[i]); entries >= totalledEntriesMax {
				return errEnoughRows
			}
		}
		row, err := store.Decode("usage", kv.GetValue(), &internalv1.UsageRecord{})
		if err != nil {
			return err
		}
		entries += max(len(row.GetHours()), 1)
		key, hours, ok := DayTotalsOf(parts[i].of.Number, name, row)
		if !ok {
			return parts[i].each(name, row, func(start, end uint64, used *flotillav1.Usage) { visit(read, deletedOf(name), start, end, used) })
		}
		if key.firstHour != day {
			emit(current)
			day = key.firstHour
		}
		current.Merge(key, hours)
		current.Merge(key, batched[key.tenant][key])
		delete(batched[key.tenant], key)
		return nil
	})
	if errors.Is(err, errEnoughRows) {
		return read, nil
	}
	if err != nil {
		return 0, err
	}
	finishUntil(len(sources))
	return read, nil
}

// withMonths extends the span to the end of its last month, where the monthly rows and the last daily rows are stored.
func (s usageSpan) withMonths() usageSpan {
	if s.of.Number != 0 {
		s.last = min(lastHourOfMonth(s.last), usageHourMax)
	}
	return s
}

// each visits the part of an hourly or monthly row that is within the span. used applies to each hour in [start, end).
func (s usageSpan) each(name string, row *internalv1.UsageRecord, visit func(start, end uint64, used *flotillav1.Usage)) error {
	for _, run := range row.GetStored() {
		if start, end := max(run.GetStartHour(), s.first), min(run.GetEndHour(), s.last+1); start < end {
			visit(start, end, &flotillav1.Usage{StoredByteSeconds: run.GetByteSeconds()})
		}
	}
	hour, err := HourOf(name)
	if err == nil && row.GetUsage() != nil && hour <= s.last {
		visit(hour, hour+1, row.GetUsage())
	}
	return err
}

// span returns the key range of the rows.
func (s usageSpan) span() store.Span {
	return store.Span{
		In: tenancy.LedgerNamespace, Prefix: TenantPrefix(s.of),
		// No row is named by the hour alone, so the exclusive bound skips nothing.
		After: fmt.Sprintf("%08x", s.first), Before: fmt.Sprintf("%08x", s.last+1),
	}
}

// HourOf parses the hour in a row's name, relative to the tenant's prefix.
func HourOf(name string) (uint64, error) {
	text, _, _ := strings.Cut(name, "/")
	hour, err := strconv.ParseUint(text, 16, 64)
	if err != nil {
		return 0, fmt.Errorf("invalid hour in a usage key: %w", err)
	}
	return hour, nil
}

// Add adds usage to a sum.
func Add(sum, more *flotillav1.Usage) {
	sum.Requests += more.GetRequests()
	sum.ReadUnits += more.GetReadUnits()
	sum.WriteUnits += more.GetWriteUnits()
	sum.BytesIn += more.GetBytesIn()
	sum.BytesOut += more.GetBytesOut()
	sum.WatchSeconds += more.GetWatchSeconds()
	sum.Messages += more.GetMessages()
	sum.StoredByteSeconds += more.GetStoredByteSeconds()
}

// spansOf returns the spans of a source that cover the hours from first to last.
func spansOf(s tenants.UsageSource, first, last uint64) []usageSpan {
	var spans []usageSpan
	if s.Tenant.Number != 0 {
		spans = append(spans, usageSpan{s.Tenant, first, last})
	}
	if s.NamedHour != 0 {
		named := usageSpan{tenancy.TenantRef{ID: s.Tenant.ID}, max(first, s.NamedHour), last}
		if s.EndHour != 0 {
			named.last = min(last, s.EndHour-1)
		}
		if named.first <= named.last {
			spans = append(spans, named)
		}
	}
	return spans
}
