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
	// usageHours is for how many hours usage is kept: 400 days.
	usageHours = 400 * 24
)

// UsageRow is what one process has counted for a tenant in an hour until now.
type UsageRow struct {
	Tenant tenancy.TenantRef
	// Hour is counted since 1970.
	Hour uint64
	// Boot is the process; no two have the same.
	Boot  string
	Usage *flotillav1.Usage
	// First tells that the process writes the row for the first time. What the tenant
	// has of hours that are too old is removed with it.
	First bool
	// stored is what a deleted namespace has stored in the month that ends with Hour.
	stored []*internalv1.StoredRun
}

const usagesPrefix = "usage/"

// usagePrefix is where the usage of a tenant is written: under its number, as another
// one may have its name later, and under its name while it has no number.
func usagePrefix(tenant tenancy.TenantRef) string {
	if tenant.Number == 0 {
		return usagesPrefix + string(tenant.ID) + "/"
	}
	return fmt.Sprintf("%s#%d/", usagesPrefix, tenant.Number)
}

// usageHourKey is where the rows of an hour begin.
func usageHourKey(tenant tenancy.TenantRef, hour uint64) string {
	return fmt.Sprintf("%s%08x/", usagePrefix(tenant), hour)
}

// UsageSource says where the usage of a tenant is: all that is written under its number,
// and what was written under its name in the hours in which that was its own.
type UsageSource struct {
	Tenant tenancy.TenantRef
	// NamedHour is the first of these hours, since 1970; 0 if there are none. EndHour is
	// the one after the last; 0 if there is no last.
	NamedHour, EndHour uint64
}

// usageSpan is a part of the usage: some hours of what is under one prefix.
type usageSpan struct {
	of          tenancy.TenantRef
	first, last uint64
}

// spans are the parts that have the hours from first to last.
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

// WriteUsage writes rows, up to UsageRowsMax, all or none, over what they were. To
// write them again does no harm, so after an unknown outcome that is what to do.
func (c *usageCatalog) WriteUsage(ctx context.Context, rows []UsageRow) error {
	// With an id the host may send it again by itself.
	txn := &flotillav1.TxnRequest{RequestId: rand.Text()}
	for _, row := range rows {
		value, err := proto.Marshal(&internalv1.UsageRecord{Usage: row.Usage, Stored: row.stored})
		if err != nil {
			return fmt.Errorf("encode a tenant's usage: %w", err)
		}
		txn.Success = append(txn.Success, putOp(&flotillav1.PutRequest{Key: []byte(usageHourKey(row.Tenant, row.Hour) + row.Boot), Value: value}))
		if row.First && row.Hour > usageHours {
			txn.Success = append(txn.Success, c.removeOldUsage(row.Tenant, row.Hour-usageHours)...)
		}
	}
	_, err := c.proposeIn(ctx, tenancy.LedgerNamespace, &internalv1.Command{Operation: &internalv1.Command_Txn{Txn: txn}})
	return err
}

// removeOldUsage removes a tenant's rows of before an hour, unless it is known to have none: every replica would search for them, each
// hour and for each tenant that is used.
func (c *usageCatalog) removeOldUsage(tenant tenancy.TenantRef, before uint64) (removals []*flotillav1.TxnOperation) {
	known, _ := c.cache.get(tenantKey(tenant.ID)).value.(*Tenant)
	if known == nil || known.Number != tenant.Number {
		known = &Tenant{CreateTime: time.Unix(0, 0), Usage: UsageSource{NamedHour: 1}}
	}
	if uint64(known.CreateTime.UnixMilli())/hourMS < before {
		removals = append(removals, removeUsage(tenant, before))
	}
	if hour := known.Usage.NamedHour; tenant.Number != 0 && hour != 0 && hour < before {
		removals = append(removals, removeUsage(tenancy.TenantRef{ID: tenant.ID}, before))
	}
	return removals
}

// removeUsage removes a tenant's rows of before an hour. They were removed up to the
// hour before, mostly, so they are few.
func removeUsage(tenant tenancy.TenantRef, before uint64) *flotillav1.TxnOperation {
	return &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Delete{Delete: &flotillav1.DeleteRequest{
		Target: &flotillav1.DeleteRequest_Range{Range: &flotillav1.KeyRange{
			Start: []byte(usagePrefix(tenant)), End: []byte(usageHourKey(tenant, before)),
		}},
	}}}
}

// Usage is what all processes have written of a tenant's usage in the hours from first
// to last, by the hour since 1970; those without usage are left out.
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

// withMonths is the part with the rest of its last month, where rows of that month lie.
func (s usageSpan) withMonths() usageSpan {
	if s.of.Number != 0 {
		s.last = min(lastHourOfMonth(s.last), usageHourMax)
	}
	return s
}

// each visits what a row has of the part's hours: so much was used in each of those from start on and before end.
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

// span is the rows of the part.
func (s usageSpan) span() span {
	return span{
		in: tenancy.LedgerNamespace, prefix: usagePrefix(s.of),
		// The name before the first hour's rows is one that none has.
		after: fmt.Sprintf("%08x", s.first), before: fmt.Sprintf("%08x", s.last+1),
	}
}

// usageHourOf is the hour of a row, by its name under its tenant's prefix.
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
