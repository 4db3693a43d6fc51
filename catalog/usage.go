package catalog

import (
	"context"
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// usageCatalog records usage in the ledger and computes bills.
type usageCatalog struct {
	*store
	client *shardClient
}

const (
	// UsageRowsMax bounds the rows of one WriteUsage.
	UsageRowsMax = 100
	// usageHours is the retention period of usage: 400 days.
	usageHours = 400 * 24
)

// UsageRow is one process's running total for a tenant and an hour.
type UsageRow struct {
	Tenant tenancy.TenantRef
	// Hour is counted since 1970.
	Hour uint64
	// Boot uniquely identifies the process.
	Boot  string
	Usage *flotillav1.Usage
	// First is true for the row's first write, which also deletes the tenant's expired rows.
	First bool
	// stored is a deleted namespace's storage usage in the month that ends with Hour.
	stored []*internalv1.StoredRun
}

const usagesPrefix = "usage/"

// usagePrefix returns the prefix of a tenant's usage rows. Names can be reused, so it uses the tenant's number if
// there is one.
func usagePrefix(tenant tenancy.TenantRef) string {
	if tenant.Number == 0 {
		return usagesPrefix + string(tenant.ID) + "/"
	}
	return fmt.Sprintf("%s#%d/", usagesPrefix, tenant.Number)
}

// usageHourKey returns the prefix of one hour's rows.
func usageHourKey(tenant tenancy.TenantRef, hour uint64) string {
	return fmt.Sprintf("%s%08x/", usagePrefix(tenant), hour)
}

// UsageSource locates a tenant's usage: all rows under its number, and the rows under its name for the hours in
// which it had that name.
type UsageSource struct {
	Tenant tenancy.TenantRef
	// NamedHour is the first of these hours since 1970, or 0 if there are none. EndHour is their exclusive end, or
	// 0 if unbounded.
	NamedHour, EndHour uint64
}

// usageSpan is a range of hours under one prefix.
type usageSpan struct {
	of          tenancy.TenantRef
	first, last uint64
}

// spans returns the spans that cover the hours from first to last.
func (s UsageSource) spans(first, last uint64) []usageSpan {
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

// WriteUsage atomically overwrites up to UsageRowsMax rows. It is idempotent, so retry it after an unknown
// outcome.
func (c *usageCatalog) WriteUsage(ctx context.Context, rows []UsageRow) error {
	// The request ID lets the host retry.
	txn := &flotillav1.TxnRequest{RequestId: rand.Text()}
	for _, row := range rows {
		value, err := proto.Marshal(&internalv1.UsageRecord{Usage: row.Usage, Stored: row.stored})
		if err != nil {
			return fmt.Errorf("encode a tenant's usage: %w", err)
		}
		txn.Success = append(txn.Success, putOp(&flotillav1.PutRequest{Key: []byte(usageHourKey(row.Tenant, row.Hour) + row.Boot), Value: value}))
		// The row's hour comes from the system clock. A later hour's row removes whatever this one leaves.
		if row.First && row.Hour > usageHours && (c.clock == nil || row.Hour <= c.nowMS()/hourMS && c.clock.DefersBefore().IsZero()) {
			txn.Success = append(txn.Success, c.removeOldUsage(row.Tenant, row.Hour-usageHours)...)
		}
	}
	_, err := c.proposeIn(ctx, tenancy.LedgerNamespace, &internalv1.Command{Operation: &internalv1.Command_Txn{Txn: txn}})
	return err
}

// removeOldUsage returns operations that delete a tenant's rows before an hour. It omits ranges that are known to
// be empty, which every replica would otherwise scan hourly for each active tenant.
func (c *usageCatalog) removeOldUsage(tenant tenancy.TenantRef, before uint64) (removals []*flotillav1.TxnOperation) {
	known, _ := c.cache.get(tenantKey(tenant.ID)).value.(*Tenant)
	if known == nil || known.Number != tenant.Number {
		known = &Tenant{CreateTime: time.Unix(0, 0), Usage: UsageSource{NamedHour: 1}}
	}
	if known.continues || uint64(known.CreateTime.UnixMilli())/hourMS < before {
		removals = append(removals, removeUsage(tenant, before))
	}
	if hour := known.Usage.NamedHour; tenant.Number != 0 && hour != 0 && hour < before {
		removals = append(removals, removeUsage(tenancy.TenantRef{ID: tenant.ID}, before))
	}
	return removals
}

// removeUsage returns an operation that deletes a tenant's rows before an hour. Usually only one hour's rows are
// left.
func removeUsage(tenant tenancy.TenantRef, before uint64) *flotillav1.TxnOperation {
	return &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Delete{Delete: &flotillav1.DeleteRequest{
		Target: &flotillav1.DeleteRequest_Range{Range: &flotillav1.KeyRange{
			Start: []byte(usagePrefix(tenant)), End: []byte(usageHourKey(tenant, before)),
		}},
	}}}
}

// Usage returns a tenant's usage from first to last, summed over all processes and keyed by hour since 1970. Hours
// without usage are omitted.
func (c *usageCatalog) Usage(ctx context.Context, of UsageSource, first, last uint64) (map[uint64]*flotillav1.Usage, error) {
	byHour := make(map[uint64]*flotillav1.Usage)
	for _, part := range of.spans(first, last) {
		_, err := listAs(ctx, c.store, part.withMonths().span(), func(name string, r record[*internalv1.UsageRecord]) error {
			return part.each(name, r.message, func(start, end uint64, used *flotillav1.Usage) {
				for hour := start; hour < end; hour++ {
					if byHour[hour] == nil {
						byHour[hour] = &flotillav1.Usage{}
					}
					AddUsage(byHour[hour], used)
				}
			})
		})
		if err != nil {
			return nil, err
		}
	}
	return byHour, nil
}

// withMonths extends the span to the end of its last month, where that month's rows are stored.
func (s usageSpan) withMonths() usageSpan {
	if s.of.Number != 0 {
		s.last = min(lastHourOfMonth(s.last), usageHourMax)
	}
	return s
}

// each visits the part of a row that is within the span. used applies to each hour in [start, end).
func (s usageSpan) each(name string, row *internalv1.UsageRecord, visit func(start, end uint64, used *flotillav1.Usage)) error {
	for _, run := range row.GetStored() {
		if start, end := max(run.GetStartHour(), s.first), min(run.GetEndHour(), s.last+1); start < end {
			visit(start, end, &flotillav1.Usage{StoredByteSeconds: run.GetByteSeconds()})
		}
	}
	hour, err := usageHourOf(name)
	if err == nil && row.GetUsage() != nil && hour <= s.last {
		visit(hour, hour+1, row.GetUsage())
	}
	return err
}

// span returns the key range of the rows.
func (s usageSpan) span() span {
	return span{
		in: tenancy.LedgerNamespace, prefix: usagePrefix(s.of),
		// No row is named by the hour alone, so the exclusive bound skips nothing.
		after: fmt.Sprintf("%08x", s.first), before: fmt.Sprintf("%08x", s.last+1),
	}
}

// usageHourOf parses the hour in a row's name, relative to the tenant's prefix.
func usageHourOf(name string) (uint64, error) {
	text, _, _ := strings.Cut(name, "/")
	hour, err := strconv.ParseUint(text, 16, 64)
	if err != nil {
		return 0, fmt.Errorf("invalid hour in a usage key: %w", err)
	}
	return hour, nil
}

// AddUsage adds usage to a sum.
func AddUsage(sum, more *flotillav1.Usage) {
	sum.Requests += more.GetRequests()
	sum.ReadUnits += more.GetReadUnits()
	sum.WriteUnits += more.GetWriteUnits()
	sum.BytesIn += more.GetBytesIn()
	sum.BytesOut += more.GetBytesOut()
	sum.WatchSeconds += more.GetWatchSeconds()
	sum.Messages += more.GetMessages()
	sum.StoredByteSeconds += more.GetStoredByteSeconds()
}
