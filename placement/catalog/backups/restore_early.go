package backups

import (
	"bytes"
	"context"
	"encoding/binary"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// A tenant that is restored by itself gets a new number and no usage, because its original cluster may still bill that usage. If
// the whole cluster is restored later, such an early tenant receives the records of its original number. The storage usage of
// its namespaces was dropped from their rows, so it is written to the ledger, like that of deleted namespaces.

// earlyTenantsMax limits the early tenants of a source, because one record has all their numbers.
const earlyTenantsMax = 10_000

// EarlyTenants lists the restored tenants that have no records from their original cluster.
func (c *Restorer) EarlyTenants(ctx context.Context) (names []string, err error) {
	if !c.cluster.HasLevel(ctx, levelBackupRecords) {
		return nil, nil
	}
	_, err = store.ListAs(ctx, c.store, store.Span{Prefix: store.TenantsPrefix}, func(name string, r store.Record[*internalv1.TenantRecord]) error {
		if restore := r.Message.GetRestore(); restore.GetDone() && !restore.GetContinues() && len(names) < earlyTenantsMax {
			names = append(names, name)
		}
		return nil
	})
	return names, err
}

// earlyTenant holds the records that connect an early tenant with its original.
type earlyTenant struct {
	owner  store.Record[*internalv1.TenantRecord]
	source store.Record[*internalv1.SourceRecord]
}

// readEarlyTenant returns nil if the tenant must not receive the records of its original, or already receives them.
func (c *Restorer) readEarlyTenant(ctx context.Context, t TenantRestore) (*earlyTenant, error) {
	if err := checkClusterID(t.Backup.GetClusterId()); err != nil {
		return nil, err
	}
	if err := c.store.RequireLevel(ctx, levelBackupRecords); err != nil {
		return nil, err
	}
	owner, err := c.store.RequireTenant(ctx, t.ID)
	if err != nil {
		return nil, err
	}
	restore := owner.Message.GetRestore()
	if !restore.GetDone() || !bytes.Equal(restore.GetBackup(), t.Digest) || string(t.ID) != t.Backup.GetTenant() {
		return nil, errTenantRestoreOver
	}
	source, err := store.ReadExisting(ctx, c.store, store.SourceKey(t.Backup.GetClusterId()), &internalv1.SourceRecord{}, errRecordsRestoreOver)
	if err != nil {
		return nil, err
	}
	reserved := reservedNumber(source.Message, t.Backup.GetNumber())
	// If an earlier copy of the tenant was removed, the usage is on that copy's bill.
	removed, err := store.Read(ctx, c.store, store.RemovedTenantKey(reserved), &emptypb.Empty{})
	if err != nil || reserved == 0 || removed.Exists() || restore.GetContinues() {
		return nil, err
	}
	return &earlyTenant{owner, source}, nil
}

// RestoreEarlyStorage records the storage usage that a namespace of an early tenant had until it was restored. rows are from
// the namespace's backup. It is idempotent.
func (c *Restorer) RestoreEarlyStorage(ctx context.Context, t TenantRestore, name string, backup *internalv1.BackupState, rows []*internalv1.MovedRow) error {
	early, err := c.readEarlyTenant(ctx, t)
	if early == nil {
		return err
	}
	restored, err := c.store.ReadNamespace(ctx, t.ID, name)
	if err != nil {
		return err
	}
	untilMS := max(backup.GetTimeMs(), early.owner.Message.GetCreateTimeMs())
	if restored.Message.GetOriginal() == Location(backup.GetClusterId(), tenancy.NamespaceID(backup.GetNamespaceId())) {
		untilMS = restored.Message.GetCreateTimeMs()
	}
	now := c.clock.NowMS() / rules.HourMS
	runs, err := storedRunsOf(rows, backup.GetState(), now-min(now, usage.HoursKept), min(untilMS, c.clock.NowMS()))
	if err != nil {
		return err
	}
	like := usage.Row{Tenant: rules.RefOf(t.ID, early.owner.Message), Boot: usage.ForeignBoot(t.Backup.GetClusterId(), usage.BootOfDeleted(tenancy.NamespaceID(backup.GetNamespaceId())))}
	var change store.Txn
	for _, row := range usage.RowsByMonth(like, runs) {
		change.Put(usage.HourKey(row.Tenant, row.Hour)+row.Boot, &internalv1.UsageRecord{Stored: row.StoredUsage})
	}
	return c.store.CommitLedger(ctx, &change)
}

// storedRunsOf computes the storage usage in a backup from the hour first on, as if the namespace had kept its last size until untilMS.
func storedRunsOf(rows []*internalv1.MovedRow, state *internalv1.NamespaceState, first, untilMS uint64) (runs []*internalv1.StoredRun, err error) {
	last := &internalv1.NamespaceState{AccountedMs: untilMS}
	closing, err := machine.ContinueUsage(last, state)
	if err != nil {
		return nil, err
	}
	hours := make(map[uint64]*internalv1.StoredHour)
	for _, row := range slices.Concat(rows, closing) {
		stored := &internalv1.StoredHour{}
		if machine.Table(row.GetTable()) != machine.TableStoredHours || len(row.GetKey()) != 8 || proto.Unmarshal(row.GetValue(), stored) != nil {
			return nil, mvcc.Invalid("rows", "must be the storage usage rows of a backup")
		}
		if hour := binary.BigEndian.Uint64(row.GetKey()); row.GetRemoved() {
			delete(hours, hour)
		} else if hour < untilMS/rules.HourMS {
			hours[hour] = stored
		}
	}
	hours[untilMS/rules.HourMS] = &internalv1.StoredHour{ByteSeconds: last.GetByteMs() / 1000}
	add := func(start, end, byteSeconds uint64) {
		if start = max(start, first); start < end && byteSeconds > 0 {
			runs = append(runs, &internalv1.StoredRun{StartHour: start, EndHour: end, ByteSeconds: byteSeconds})
		}
	}
	var next, held uint64
	for _, hour := range slices.Sorted(maps.Keys(hours)) {
		add(next, hour, held*(rules.HourMS/1000))
		add(hour, hour+1, hours[hour].GetByteSeconds())
		next, held = hour+1, hours[hour].GetLiveBytes()
	}
	return runs, nil
}

// ContinueEarlyTenant makes WriteRecords restore the usage and audit log of a tenant's original under the number that the tenant
// has now. Call it after RestoreEarlyStorage. It is idempotent.
func (c *Restorer) ContinueEarlyTenant(ctx context.Context, t TenantRestore) error {
	return store.RetryConflicts(ctx, func() error {
		early, err := c.readEarlyTenant(ctx, t)
		if early == nil {
			return err
		}
		is, source := early.owner.Message, early.source.Message
		if len(source.GetEarlyNumbers()) >= earlyTenantsMax {
			return &tenancy.QuotaError{Limit: "tenants restored before their cluster", Value: earlyTenantsMax}
		}
		rules.AddTo(&source.EarlyNumbers, t.Backup.GetNumber(), is.GetNumber())
		is.NamedUsageHour, is.Restore.Continues = t.Backup.GetNamedUsageHour(), true
		var change store.Txn
		change.Replace(store.TenantKey(t.ID), early.owner.Revision, is)
		change.Replace(store.SourceKey(t.Backup.GetClusterId()), early.source.Revision, source)
		return c.audit.Commit(ctx, &change, rules.RefOf(t.ID, is), string(t.ID), "continues its usage and audit log from the cluster "+t.Backup.GetClusterId())
	})
}
