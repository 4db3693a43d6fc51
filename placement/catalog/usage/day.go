package usage

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// DayHours is the number of hours in a daily row.
	DayHours = 24
	// dayMark precedes the boot ID in the key of a daily row, which therefore sorts after the day's hourly rows (U2).
	dayMark = "~"
	// usageDaysMax limits the daily rows that one transaction writes, and the hourly rows that it deletes.
	usageDaysMax = 400
)

// Day identifies a daily row. A row has a single process, so it has at most 24 totals in a cluster of any size.
type Day struct {
	tenant    tenancy.TenantNumber
	firstHour uint64
	boot      string
}

func (d Day) key() string {
	return HourKey(tenancy.TenantRef{Number: d.tenant}, d.firstHour+DayHours-1) + dayMark + d.boot
}

// hourTotal returns one total as a part of its daily row.
func hourTotal(tenant tenancy.TenantNumber, hour uint64, boot string, used *flotillav1.Usage) (Day, []*internalv1.HourUsage) {
	return Day{tenant, hour - hour%DayHours, boot}, []*internalv1.HourUsage{{Hour: uint32(hour % DayHours), Usage: used}}
}

// DayTotalsOf returns the totals in an hourly or daily row, given its name under the tenant's prefix. ok is false for a row
// that is never packed.
func DayTotalsOf(tenant tenancy.TenantNumber, name string, row *internalv1.UsageRecord) (day Day, hours []*internalv1.HourUsage, ok bool) {
	hour, err := HourOf(name)
	_, boot, _ := strings.Cut(name, "/")
	if err != nil || tenant == 0 || strings.Contains(boot, DeletedBoot) {
		return day, nil, false
	}
	boot, daily := strings.CutPrefix(boot, dayMark)
	if day, hours = hourTotal(tenant, hour, boot, row.GetUsage()); daily {
		return day, row.GetHours(), true
	}
	return day, hours, row.GetUsage() != nil
}

// Days holds totals by their daily row, in the order of their hours.
type Days map[Day][]*internalv1.HourUsage

// Merge adds totals to a day, and keeps the larger of two copies (U1). It reports whether the day has changed.
func (days Days) Merge(day Day, totals []*internalv1.HourUsage) (changed bool) {
	hours := days[day]
	for _, total := range totals {
		i, found := slices.BinarySearchFunc(hours, total, func(a, b *internalv1.HourUsage) int { return cmp.Compare(a.GetHour(), b.GetHour()) })
		if !found {
			hours, changed = slices.Insert(hours, i, total), true
		} else if larger := maxUsage(hours[i].GetUsage(), total.GetUsage()); !proto.Equal(larger, hours[i].GetUsage()) {
			hours[i], changed = &internalv1.HourUsage{Hour: total.GetHour(), Usage: larger}, true
		}
	}
	if changed {
		days[day] = hours
	}
	return changed
}

func maxUsage(a, b *flotillav1.Usage) *flotillav1.Usage {
	return &flotillav1.Usage{
		Requests:          max(a.GetRequests(), b.GetRequests()),
		ReadUnits:         max(a.GetReadUnits(), b.GetReadUnits()),
		WriteUnits:        max(a.GetWriteUnits(), b.GetWriteUnits()),
		BytesIn:           max(a.GetBytesIn(), b.GetBytesIn()),
		BytesOut:          max(a.GetBytesOut(), b.GetBytesOut()),
		WatchSeconds:      max(a.GetWatchSeconds(), b.GetWatchSeconds()),
		Messages:          max(a.GetMessages(), b.GetMessages()),
		StoredByteSeconds: max(a.GetStoredByteSeconds(), b.GetStoredByteSeconds()),
	}
}

// MergeDays merges totals into the stored daily rows, in several transactions if necessary. The conditions of final apply to
// each of them, and its writes are part of the last one. After ErrConflict or any other error, it can be repeated.
func (c *Ledger) MergeDays(ctx context.Context, days Days, final *store.Txn) error {
	left := slices.SortedFunc(maps.Keys(days), func(a, b Day) int {
		return cmp.Or(cmp.Compare(a.tenant, b.tenant), cmp.Compare(a.firstHour, b.firstHour), cmp.Compare(a.boot, b.boot))
	})
	for {
		part := left[:min(len(left), usageDaysMax)]
		left = left[len(part):]
		t := store.Txn{Err: final.Err, Request: flotillav1.TxnRequest{Compare: slices.Clip(final.Request.GetCompare())}}
		stored, err := store.ReadEachIn[internalv1.UsageRecord](ctx, c.store, tenancy.LedgerNamespace, 0, part, Day.key)
		if err != nil {
			return err
		}
		for i, day := range part {
			if row := (Days{day: stored[i].Message.GetHours()}); row.Merge(day, days[day]) {
				t.Replace(day.key(), stored[i].Revision, &internalv1.UsageRecord{Hours: row[day]})
			}
		}
		if len(left) == 0 {
			t.Request.Success = append(t.Request.Success, final.Request.GetSuccess()...)
			return c.store.CommitLedger(ctx, &t)
		}
		if err := c.store.CommitLedger(ctx, &t); err != nil {
			return err
		}
	}
}
