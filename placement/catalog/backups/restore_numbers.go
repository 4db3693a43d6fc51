package backups

import (
	"context"

	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// Usage and audit log entries belong to a tenant number, because names are reused. A cluster restore therefore reserves a number
// for every tenant that the other cluster ever had. It is the same number, unless this cluster has already used that.

const (
	// numberRangesMax limits the ranges for one cluster. Each restore of a backup with new tenants adds one or two.
	numberRangesMax = 1000
	// restoredNumberMax keeps a tampered backup from using up the numbers.
	restoredNumberMax = 1 << 48
)

// reserveNumbers reserves numbers for the source's tenants up to last, unless they have one already.
func reserveNumbers(source *internalv1.SourceRecord, cluster *internalv1.ClusterRecord, last uint64) error {
	first, used := uint64(1), cluster.GetLastTenantNumber()
	for _, known := range source.GetNumbers() {
		first = max(first, known.GetLast()+1)
	}
	if free := max(first, used+1); free <= last {
		source.Numbers = append(source.Numbers, &internalv1.TenantNumberRange{First: free, Last: last, To: free})
		cluster.LastTenantNumber = last
	}
	if taken := min(last, used); first <= taken {
		source.Numbers = append(source.Numbers, &internalv1.TenantNumberRange{First: first, Last: taken, To: cluster.GetLastTenantNumber() + 1})
		cluster.LastTenantNumber += taken - first + 1
	}
	if len(source.GetNumbers()) > numberRangesMax {
		return &tenancy.QuotaError{Limit: "restores from one cluster", Value: numberRangesMax / 2}
	}
	return nil
}

// reservedNumber returns the number that is reserved for a tenant of the source, or 0 if there is none.
func reservedNumber(source *internalv1.SourceRecord, number uint64) tenancy.TenantNumber {
	if early := source.GetEarlyNumbers()[number]; early != 0 {
		return tenancy.TenantNumber(early)
	}
	for _, known := range source.GetNumbers() {
		if known.GetFirst() <= number && number <= known.GetLast() {
			return tenancy.TenantNumber(known.GetTo() + number - known.GetFirst())
		}
	}
	return 0
}

// claimableNumbers returns the reserved number of each tenant, or 0 if it must get a new number. That is the case for a copy
// under another name, and for a tenant that was restored and then removed.
func (c *Restorer) claimableNumbers(ctx context.Context, list []TenantRestore) ([]tenancy.TenantNumber, error) {
	sources, err := store.ReadEach[internalv1.SourceRecord](ctx, c.store, list, func(t TenantRestore) string { return store.SourceKey(t.Backup.GetClusterId()) })
	if err != nil {
		return nil, err
	}
	numbers := make([]tenancy.TenantNumber, len(list))
	for i, t := range list {
		if string(t.ID) == t.Backup.GetTenant() {
			numbers[i] = reservedNumber(sources[i].Message, t.Backup.GetNumber())
		}
	}
	removed, err := store.ReadEach[emptypb.Empty](ctx, c.store, numbers, store.RemovedTenantKey)
	if err != nil {
		return nil, err
	}
	for i := range removed {
		if removed[i].Exists() {
			numbers[i] = 0
		}
	}
	return numbers, nil
}

// claim gives a tenant its reserved number. Call it after begin.
func (t *TenantRestore) claim(change *store.Txn, r *internalv1.TenantRecord, number tenancy.TenantNumber) {
	change.Expect(store.RemovedTenantKey(number), 0)
	r.Number, r.NamedUsageHour, r.Restore.Continues = uint64(number), t.Backup.GetNamedUsageHour(), true
}
