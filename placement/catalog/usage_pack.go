package catalog

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// Once per hour, a sweep packs the batches of all other hours into daily rows. Packing is correct at any time (U1), so the clock
// only decides when it is worthwhile. A batch that is written after the sweep is packed by the next one.
//
// Hourly rows are converted once, after the feature level has been raised. A row that a node writes afterwards, because it has
// not seen the new level yet, stays readable until it expires.
//
// Every transaction requires that the rows it packs are unchanged. A delayed packer therefore cannot delete a newer total, or
// bring back usage that has been erased.

const (
	// sweepDelay gives the nodes time to write the final totals of an hour before it is packed.
	sweepDelay = time.Minute
	// numberedUsagePrefix is the prefix of the rows of all tenants that have a number.
	numberedUsagePrefix = usagesPrefix + "#"
	// conversionDone is the value of the cursor after the last hourly row.
	conversionDone = "done"
)

// usagePacker tracks the progress of packing. A node that takes over starts a new sweep.
type usagePacker struct {
	mu sync.Mutex
	// swept is the hour in which the last sweep ended. after is the position of the current sweep.
	swept uint64
	after string
	// converted is set once this node has seen that the hourly rows are converted.
	converted bool
}

// packUsage packs one page of rows, and reports whether there may be more.
func (c *usageCatalog) packUsage(ctx context.Context) (more bool, err error) {
	if !c.BatchesUsage() {
		return false, nil
	}
	c.packer.mu.Lock()
	defer c.packer.mu.Unlock()
	hour := uint64(max(c.now().Add(-sweepDelay).UnixMilli(), 0)) / hourMS
	if hour != c.packer.swept {
		err = store.RetryConflicts(ctx, func() error { return c.sweepSome(ctx, hour) })
	} else if !c.packer.converted {
		err = store.RetryConflicts(ctx, func() error { return c.convertSome(ctx) })
	}
	return hour != c.packer.swept || !c.packer.converted, err
}

// sweepSome packs the next page of batches. It skips those of the given hour and the next, which nodes may still be writing.
// Any later hour comes from a wrong clock.
func (c *usageCatalog) sweepSome(ctx context.Context, hour uint64) error {
	p, last := newPacking(), ""
	page := store.Span{In: tenancy.LedgerNamespace, Prefix: store.UsageBatchesPrefix, After: c.packer.after, Limit: usageBatchesMax}
	more, err := c.store.List(ctx, page, func(name string, kv *flotillav1.KeyValue) error {
		last = name
		batch, err := decodeBatch(kv)
		if batch.hour != hour && batch.hour != hour+1 {
			p.addBatch(kv, batch)
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := c.mergeDays(ctx, p.days, &p.final); err != nil {
		return err
	}
	if c.packer.after = last; !more {
		c.packer.swept, c.packer.after = hour, ""
	}
	return nil
}

// convertSome packs the next page of hourly rows. Its position is stored, because a large ledger takes hours to convert.
func (c *usageCatalog) convertSome(ctx context.Context) error {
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
	if err := c.mergeDays(ctx, p.days, &p.final); err != nil {
		return err
	}
	c.packer.converted = !more
	return nil
}

// packBatchesOf packs some of the batches that contain a tenant, and reports whether there were any.
func (c *usageCatalog) packBatchesOf(ctx context.Context, tenant tenancy.TenantNumber) (some bool, err error) {
	p := newPacking()
	ofTenant := func(total *internalv1.TenantUsage) bool { return total.GetNumber() == uint64(tenant) }
	_, err = c.store.List(ctx, groupBatches(UsageGroup(tenant)), func(_ string, kv *flotillav1.KeyValue) error {
		batch, err := decodeBatch(kv)
		if len(p.final.Keys) < usageBatchesMax && slices.ContainsFunc(batch.totals, ofTenant) {
			p.addBatch(kv, batch)
		}
		return err
	})
	if err != nil {
		return false, err
	}
	return len(p.days) > 0, c.mergeDays(ctx, p.days, &p.final)
}

// packing collects the totals of rows, and the change that deletes those rows.
type packing struct {
	days  usageDays
	final store.Txn
}

func newPacking() *packing { return &packing{days: make(usageDays)} }

func (p *packing) addBatch(kv *flotillav1.KeyValue, batch usageBatch) {
	for _, total := range batch.totals {
		batch.mergeInto(p.days, total)
	}
	p.final.RemoveAt(string(kv.GetKey()), kv.GetModRevision())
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
	if day, hours, ok := dayTotalsOf(tenancy.TenantNumber(number), rest, row); ok {
		p.days.merge(day, hours)
		p.final.RemoveAt(string(kv.GetKey()), kv.GetModRevision())
	}
	return err
}
