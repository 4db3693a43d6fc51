package usage

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// Before feature level 11, nodes wrote one usage row per tenant and hour. These rows are converted to daily rows once. An hourly row
// that is written afterwards stays readable until it expires.

const (
	// numberedUsagePrefix is the prefix of the rows of all tenants that have a number.
	numberedUsagePrefix = Prefix + "#"
	// conversionDone is the value of the cursor after the last hourly row.
	conversionDone = "done"
)

// convertSome packs the next page of hourly rows. Its position is stored, because a large ledger takes hours to convert.
func (c *Ledger) convertSome(ctx context.Context) error {
	found, err := store.QueryIn[*flotillav1.GetResponse](ctx, c.store, tenancy.LedgerNamespace, &flotillav1.GetRequest{Key: []byte(store.UsageCursorKey)})
	if err != nil {
		return fmt.Errorf("read the position of the usage conversion: %w", err)
	}
	p, cursor := newPacking(), string(found.GetKv().GetValue())
	if cursor == conversionDone {
		c.packer.converted = true
		return nil
	}
	page := store.Span{In: tenancy.LedgerNamespace, Prefix: numberedUsagePrefix, After: cursor, Limit: usageDaysMax}
	more, err := c.store.List(ctx, page, func(name string, kv *flotillav1.KeyValue) error {
		cursor = name
		return p.addHourly(name, kv)
	})
	if err != nil {
		return err
	}
	if !more {
		cursor = conversionDone
	}
	p.final.Expect(store.UsageCursorKey, found.GetKv().GetModRevision())
	p.final.Write(&flotillav1.PutRequest{Key: []byte(store.UsageCursorKey), Value: []byte(cursor)})
	if err := c.MergeDays(ctx, p.days, &p.final); err != nil {
		return err
	}
	c.packer.converted = !more
	return nil
}

// addHourly adds the row NUMBER/HOUR/BOOT, if it is an hourly row that can be packed.
func (p *packing) addHourly(name string, kv *flotillav1.KeyValue) error {
	if strings.Contains(name, "/"+dayMark) {
		return nil
	}
	owner, rest, _ := strings.Cut(name, "/")
	number, err := strconv.ParseUint(owner, 10, 64)
	if err != nil {
		return fmt.Errorf("invalid tenant number in a usage key: %w", err)
	}
	row, err := store.Decode("usage", kv.GetValue(), &internalv1.UsageRecord{})
	if day, hours, ok := DayTotalsOf(tenancy.TenantNumber(number), rest, row); ok {
		p.days.Merge(day, hours)
		p.final.RemoveAt(string(kv.GetKey()), kv.GetModRevision())
	}
	return err
}
