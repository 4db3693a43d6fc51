package meter

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/internal/scheduling/waitlock"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// Ledger stores usage. It is a *catalog.Catalog.
type Ledger interface {
	WriteUsage(ctx context.Context, rows []usage.Row) error
}

const (
	// flushEvery is the interval between usage writes.
	flushEvery = 10 * time.Second
	// A tenant whose only usage is open watches is written only once every watchFlushes flushes.
	watchFlushes = 6
	// flushTimeout limits one flush, and flushPause is the minimum time between on-demand flushes.
	flushTimeout = 10 * time.Second
	// lastFlushTimeout limits the final flush, which delays shutdown.
	lastFlushTimeout = time.Second
	flushPause       = time.Second
	// rowsMax limits the number of usage rows that are kept in memory.
	rowsMax = 400_000
	// A write that seemed to fail may still be applied late, and overwrite the next write with older totals. Its rows are
	// therefore written writesAfterFailure more times.
	writesAfterFailure = 2
)

// ledger writes usage to the Ledger. Each row holds this process's running total for one tenant and hour. Repeating a write
// therefore counts nothing twice, and the next write makes up for a lost write.
//
// L1: usage that is removed from a tenant's counters is added to a row, and that row stays in memory until its current value has
// been written.
type ledger struct {
	kept Ledger // nil if usage is not stored
	now  func() time.Time

	// noting guards the sets below: tenants with uncollected usage, and tenants with watches.
	noting   waitlock.Mutex
	used     []*Tenant
	watching map[*Tenant]struct{}

	// mu guards the fields below, and is held during a flush.
	mu   sync.Mutex
	boot string
	// generation is part of each row's name. It is incremented when rows are dropped from memory, so that new rows, which count
	// from zero again, do not overwrite the stored totals.
	generation int
	hour       uint64 // the hour that usage is currently added to
	// rows holds the rows of the current hour. unwritten holds the rows of any hour that still have to be written.
	rows, unwritten map[rowKey]*row
	flushes         int
	// filling holds the batch that new rows join, for each usage.GroupOf. batches counts all batches, to name them.
	filling map[uint64]*batch
	batches int
}

type rowKey struct {
	tenant tenancy.TenantRef
	hour   uint64
}

// row is a tenant's usage in one hour on this process.
type row struct {
	rowKey
	usage *flotillav1.Usage
	boot  string
	// begun is set once the row has been written successfully. writes is the number of times that the row still has to be
	// written.
	begun  bool
	writes int
	// written is when the row was last written to the ledger.
	written time.Time
	batch   *batch // nil if the tenant has no number
}

func newLedger(cfg Config) *ledger {
	return &ledger{
		kept: cfg.Ledger, now: cfg.Now, boot: cfg.BootID, filling: make(map[uint64]*batch),
		watching: make(map[*Tenant]struct{}), rows: make(map[rowKey]*row), unwritten: make(map[rowKey]*row), hour: hourOf(cfg.Now()),
	}
}

func hourOf(t time.Time) uint64 { return uint64(max(t.Unix(), 0)) / 3600 }

// note queues a tenant that has new usage for the next collection.
func (l *ledger) note(t *Tenant) {
	l.noting.Lock()
	defer l.noting.Unlock()
	l.used = append(l.used, t)
}

// watch records whether a tenant has open watches.
func (l *ledger) watch(t *Tenant) {
	l.noting.Lock()
	defer l.noting.Unlock()
	if t.used.watches.count() > 0 {
		l.watching[t] = struct{}{}
	} else {
		delete(l.watching, t)
	}
}

// next returns the time until the next flush. There is always a flush at the end of an hour, so that usage is attributed to the
// correct hour.
func (l *ledger) next() time.Duration {
	now := l.now()
	return min(flushEvery, now.Truncate(time.Hour).Add(time.Hour).Sub(now))
}

// flush writes the usage that has accumulated so far. Tenants whose only usage is open watches are included only once every
// watchFlushes flushes, and at the end of an hour.
func (l *ledger) flush(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.flushes++
	over := hourOf(l.now()) != l.hour
	l.collect(over || l.flushes%watchFlushes == 0)
	l.rollOver()
	return l.write(ctx, func(*row) bool { return true })
}

// flushAll writes all usage so far, including that of tenants that only have watches.
func (l *ledger) flushAll(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, lastFlushTimeout)
	defer cancel()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.collect(true)
	l.rollOver()
	return l.write(ctx, func(*row) bool { return true })
}

// flushTenant writes a tenant's usage. It skips rows that were written within the last flushPause.
func (l *ledger) flushTenant(ctx context.Context, t *Tenant) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.take(t)
	now := l.now()
	return l.write(ctx, func(r *row) bool {
		return r.tenant == t.ref && now.Sub(r.written) >= flushPause
	})
}

// collect moves the usage in the tenants' counters into rows. If watching is set, it also includes the tenants whose only usage
// is open watches. The caller must hold mu.
func (l *ledger) collect(watching bool) {
	if len(l.rows) >= rowsMax {
		l.forget()
	}
	l.noting.Lock()
	list := l.used
	if len(l.unwritten) >= rowsMax {
		list = nil // too many rows are pending, so leave the usage in the tenants' counters
	} else {
		l.used = nil
	}
	if watching {
		for t := range l.watching {
			list = append(list, t)
		}
	}
	l.noting.Unlock()
	for _, t := range list {
		l.take(t)
	}
}

// take moves the usage in a tenant's counters into the tenant's row for the current hour. The caller must hold mu.
func (l *ledger) take(t *Tenant) {
	used := t.used.take(l.now())
	if isEmpty(used) || l.kept == nil {
		return
	}
	key := rowKey{t.ref, l.hour}
	r := cmp.Or(l.rows[key], l.unwritten[key])
	if r == nil {
		boot := l.boot
		if l.generation > 0 {
			boot = fmt.Sprintf("%s-%d", l.boot, l.generation)
		}
		r = &row{rowKey: key, usage: &flotillav1.Usage{}, boot: boot}
		l.addToBatch(r)
	}
	l.rows[key], l.unwritten[key] = r, r
	usage.Add(r.usage, used)
	r.writes = max(r.writes, 1)
}

// addToBatch assigns a new row to a batch. The caller must hold mu.
func (l *ledger) addToBatch(r *row) {
	if r.tenant.Number == 0 {
		return
	}
	group := usage.GroupOf(r.tenant.Number)
	if b := l.filling[group]; b == nil || len(b.rows) == usage.RowsMax {
		l.batches++
		l.filling[group] = &batch{number: l.batches}
	}
	r.batch = l.filling[group]
	r.batch.rows = append(r.batch.rows, r)
}

// rollOver switches to a new hour if the hour has changed. The caller must hold mu.
func (l *ledger) rollOver() {
	hour := hourOf(l.now())
	switch {
	case hour < l.hour: // the clock was set back to an hour whose totals are no longer in memory
		l.forget()
	case hour > l.hour:
		l.rows = make(map[rowKey]*row)
		clear(l.filling)
	}
	l.hour = hour
}

// forget drops the rows that have been written from memory. It also increments generation, so that new rows get new names and do
// not overwrite the stored totals. The caller must hold mu.
func (l *ledger) forget() {
	l.rows = make(map[rowKey]*row)
	clear(l.filling)
	l.generation++
}

// write stores the unwritten rows for which the given function returns true. It uses several transactions, and stops at the
// first error. The caller must hold mu.
func (l *ledger) write(ctx context.Context, chosen func(*row) bool) error {
	if l.kept == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()

	if len(l.unwritten) == 0 {
		l.unwritten = make(map[rowKey]*row) // an emptied map keeps its memory, and stays slow to iterate
	}
	for left := l.records(chosen); len(left) > 0; {
		fit := 0
		for rows := 0; fit < len(left) && rows+len(left[fit].rows) <= usage.BatchedRowsMax; fit++ {
			rows += len(left[fit].rows)
		}
		if err := l.writeRecords(ctx, left[:fit]); err != nil {
			return err
		}
		left = left[fit:]
	}
	return nil
}

// records returns the records that store the chosen unwritten rows. The caller must hold mu.
func (l *ledger) records(chosen func(*row) bool) (list []record) {
	changed := make(map[*batch][]*row)
	for _, r := range l.unwritten {
		switch {
		case !chosen(r):
		case r.batch != nil:
			changed[r.batch] = append(changed[r.batch], r)
		default:
			list = append(list, record{rows: []*row{r}})
		}
	}
	for b, rows := range changed {
		list = append(list, b.next(rows))
	}
	return list
}

// writeRecords stores records in one transaction. The caller must hold mu.
func (l *ledger) writeRecords(ctx context.Context, records []record) error {
	var part []usage.Row
	for _, rec := range records {
		for _, r := range rec.rows {
			part = append(part, usage.Row{Tenant: r.tenant, Hour: r.hour, Boot: r.boot, Usage: r.usage, First: !r.begun, Batch: rec.name})
		}
	}
	err := l.kept.WriteUsage(ctx, part)
	now := l.now()
	for _, rec := range records {
		if rec.batch != nil {
			rec.batch.wrote(rec, err)
		}
		for _, r := range rec.rows {
			switch {
			case r.writes == 0: // unchanged, and only written as part of its batch
			case err != nil:
				r.writes = writesAfterFailure
			default:
				r.begun, r.written = true, now
				if r.writes--; r.writes == 0 {
					delete(l.unwritten, r.rowKey)
				}
			}
		}
	}
	return err
}
