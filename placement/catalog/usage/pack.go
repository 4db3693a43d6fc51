package usage

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// Once per hour, a sweep packs the batches of all other hours into daily rows. Packing is correct at any time (U1), so the clock
// only decides when it is worthwhile. A batch that is written after the sweep is packed by the next one.
//
// Every transaction requires that the rows it packs are unchanged. A delayed packer therefore cannot delete a newer total, or
// bring back usage that has been erased.

// sweepDelay gives the nodes time to write the final totals of an hour before it is packed.
const sweepDelay = time.Minute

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
func (c *Ledger) packUsage(ctx context.Context) (more bool, err error) {
	c.packer.mu.Lock()
	defer c.packer.mu.Unlock()
	hour := uint64(max(c.clock.Now().Add(-sweepDelay).UnixMilli(), 0)) / rules.HourMS
	if hour != c.packer.swept {
		err = store.RetryConflicts(ctx, func() error { return c.sweepSome(ctx, hour) })
	} else if !c.packer.converted {
		err = store.RetryConflicts(ctx, func() error { return c.convertSome(ctx) })
	}
	return hour != c.packer.swept || !c.packer.converted, err
}

// sweepSome packs the next page of batches. It skips those of the given hour and the next, which nodes may still be writing.
// Any later hour comes from a wrong clock.
func (c *Ledger) sweepSome(ctx context.Context, hour uint64) error {
	p, last := newPacking(), ""
	page := store.Span{In: tenancy.LedgerNamespace, Prefix: store.UsageBatchesPrefix, After: c.packer.after, Limit: BatchesMax}
	more, err := c.store.List(ctx, page, func(name string, kv *flotillav1.KeyValue) error {
		last = name
		batch, err := DecodeBatch(kv)
		if batch.Hour != hour && batch.Hour != hour+1 {
			p.addBatch(kv, batch)
		}
		return err
	})
	if err != nil {
		return err
	}
	if err := c.MergeDays(ctx, p.days, &p.final); err != nil {
		return err
	}
	if c.packer.after = last; !more {
		c.packer.swept, c.packer.after = hour, ""
	}
	return nil
}

// packBatchesOf packs some of the batches that contain a tenant, and reports whether there were any.
func (c *Ledger) packBatchesOf(ctx context.Context, tenant tenancy.TenantNumber) (some bool, err error) {
	p := newPacking()
	ofTenant := func(total *internalv1.TenantUsage) bool { return total.GetNumber() == uint64(tenant) }
	_, err = c.store.List(ctx, groupBatches(GroupOf(tenant)), func(_ string, kv *flotillav1.KeyValue) error {
		batch, err := DecodeBatch(kv)
		if len(p.final.Keys) < BatchesMax && slices.ContainsFunc(batch.Totals, ofTenant) {
			p.addBatch(kv, batch)
		}
		return err
	})
	if err != nil {
		return false, err
	}
	return len(p.days) > 0, c.MergeDays(ctx, p.days, &p.final)
}

// packing collects the totals of rows, and the change that deletes those rows.
type packing struct {
	days  Days
	final store.Txn
}

func newPacking() *packing { return &packing{days: make(Days)} }

func (p *packing) addBatch(kv *flotillav1.KeyValue, batch Batch) {
	for _, total := range batch.Totals {
		batch.mergeInto(p.days, total)
	}
	p.final.RemoveAt(string(kv.GetKey()), kv.GetModRevision())
}
