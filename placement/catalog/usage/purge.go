package usage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// DeletedBoot and a namespace number replace the boot ID in the rows for a deleted namespace's storage.
const DeletedBoot = "namespace-"

// BootOfDeleted returns the boot ID of the rows for a deleted namespace's storage.
func BootOfDeleted(id tenancy.NamespaceID) string { return fmt.Sprint(DeletedBoot, uint64(id)) }

// ForeignBoot marks the rows of another cluster's namespace, because this cluster may have a namespace with the same ID.
func ForeignBoot(clusterID, boot string) string { return clusterID + "-" + boot }

// deletedOf returns the deleted namespace in a ledger row's name, or 0 for a row written by a process.
func deletedOf(name string) tenancy.NamespaceID {
	_, number, ok := strings.Cut(name, "/"+DeletedBoot)
	if !ok {
		return 0
	}
	id, _ := strconv.ParseUint(number, 10, 64) // 0 if invalid
	return tenancy.NamespaceID(id)
}

// KeepStoredUsage copies the storage usage of deleted namespaces to the ledger, before their purges delete it. It
// is idempotent, and skips a namespace whose purge has started.
func (c *Ledger) KeepStoredUsage(ctx context.Context, list ...namespaces.Purge) error {
	rows := make([][]Row, len(list))
	var reading errgroup.Group
	for i, p := range list {
		reading.Go(func() (err error) {
			rows[i], err = c.StoredUsageRows(ctx, p)
			return err
		})
	}
	if err := reading.Wait(); err != nil {
		return err
	}
	for part := range slices.Chunk(slices.Concat(rows...), RowsMax) {
		if err := c.WriteUsage(ctx, part); err != nil {
			return err
		}
	}
	return nil
}

// StoredUsageRows reads a namespace's storage usage from its shard, as rows for the ledger.
func (c *Ledger) StoredUsageRows(ctx context.Context, p namespaces.Purge) ([]Row, error) {
	now := uint64(max(c.clock.Now().UnixMilli(), 0))
	last := now / rules.HourMS
	stored, err := store.ResponseAs[*internalv1.StoredUsageResponse](c.client.QueryShard(ctx, p.Shard, p.Namespace, &internalv1.StoredUsageRequest{
		StartHour: last - min(last, HoursKept), EndHour: last + 1, NowMs: now, Runs: true,
	}))
	if _, dropped := errors.AsType[*machine.WrongEpochError](err); dropped {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the storage usage of namespace %d: %w", p.Namespace, err)
	}
	rowsOf, runs := rowsByHour, machine.StoredRuns(stored)
	if p.ByMonth {
		rowsOf = RowsByMonth
	}
	return rowsOf(Row{Tenant: p.Tenant, Boot: BootOfDeleted(p.Namespace)}, runs), nil
}

func rowsByHour(like Row, runs []*internalv1.StoredRun) (rows []Row) {
	for _, run := range runs {
		like.Usage = &flotillav1.Usage{StoredByteSeconds: run.GetByteSeconds()}
		for like.Hour = run.GetStartHour(); like.Hour < run.GetEndHour(); like.Hour++ {
			rows = append(rows, like)
		}
	}
	return rows
}

// RowsByMonth stores an idle year in 13 rows instead of 8,760.
func RowsByMonth(like Row, runs []*internalv1.StoredRun) (rows []Row) {
	for _, run := range runs {
		for start := run.GetStartHour(); start < run.GetEndHour(); start = like.Hour + 1 {
			if last := lastHourOfMonth(start); len(rows) == 0 || like.Hour != last {
				like.Hour = last
				rows = append(rows, like)
			}
			row := &rows[len(rows)-1]
			row.StoredUsage = append(row.StoredUsage, &internalv1.StoredRun{StartHour: start, EndHour: min(run.GetEndHour(), like.Hour+1), ByteSeconds: run.GetByteSeconds()})
		}
	}
	return rows
}

// lastHourOfMonth is the last hour of the calendar month (UTC) of an hour. Both are counted since 1970.
func lastHourOfMonth(hour uint64) uint64 {
	year, month, _ := time.Unix(int64(hour)*3600, 0).UTC().Date()
	return uint64(time.Date(year, month+1, 1, 0, 0, 0, 0, time.UTC).Unix())/3600 - 1
}
