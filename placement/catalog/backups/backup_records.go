package backups

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/etcdusers"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/purge"
	"github.com/flotillakv/flotilla/placement/catalog/signin"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// A cluster backup contains the records that no tenant backup has. They are read section by section, in pages.
//
// Records that are only added or that expire form the history. An incremental backup has those that were written since its
// base. Records whose deletion matters, such as sessions, are in every backup.
//
// The storage usage of a live namespace is in that namespace's backup. A deleted namespace has no backup, so its usage is read
// from its shard, in the form in which the purge will write it to the ledger. The records are read before the tenants, so a
// namespace that is deleted in between is never billed twice.

const (
	// recordsPartBytes is the approximate size of a part, and recordsPartTime is the time after which a part ends anyway.
	recordsPartBytes = 1 << 20
	recordsPartTime  = 2 * time.Second
	// largeRecordsMax is the page size for sessions and deleted namespaces, which can take 100 KB each.
	largeRecordsMax = 50
	// dueUsagePrefix replaces Prefix in a backup, for the storage usage of a tenant in its grace period.
	dueUsagePrefix = "due-usage/"
)

// RecordsPart is a part of a backup of the cluster's records.
type RecordsPart struct {
	// History adds to the history of the backup's base. Current replaces the other records of the base.
	History, Current []*internalv1.BackupRecord
	// Next is the position of the next part, or nil at the end.
	Next *internalv1.RecordsCursor
	// Unreached lists the shards that have not reported the storage usage of their deleted namespaces so far.
	Unreached []uint64
}

// A recordSection reads the records under one prefix. readPage advances the cursor, and reports whether there are more.
type recordSection struct {
	prefix   string
	readPage func(*recordsReader, context.Context) (more bool, err error)
}

// recordSections returns the sections in the order in which a deleted tenant's data passes through them, so that none is missed.
func recordSections() []recordSection {
	return []recordSection{
		{store.DuePrefix, (*recordsReader).dueTenants},
		{store.RemovedPrefix, (*recordsReader).systemHistory},
		{store.PurgesPrefix, (*recordsReader).purges},
		{store.UsageBatchesPrefix, (*recordsReader).usageBatches}, // before the rows into which they are packed (U2)
		{usage.Prefix, (*recordsReader).ledgerHistory},
		{tenants.KeyUsesPrefix, (*recordsReader).ledgerHistory},
		{store.AuditPrefix, (*recordsReader).auditLog},
		{etcdusers.RolesPrefix, (*recordsReader).unassignedRoles},
		{etcdusers.RevokedPrefix, (*recordsReader).systemHistory},
		{store.SessionsPrefix, (*recordsReader).sessions},
	}
}

// BeginRecords starts a backup of the cluster's records, and returns its mark and first position. The backup is incremental if
// that position has a Since.
func (c *Exporter) BeginRecords(ctx context.Context, since *internalv1.RecordsMark) (*internalv1.RecordsMark, *internalv1.RecordsCursor, error) {
	first := &internalv1.RecordsCursor{Prefix: recordSections()[0].prefix}
	if strings.HasPrefix(since.GetAuditKey(), store.AuditPrefix) {
		witness, err := c.store.Get(ctx, since.GetAuditKey())
		if err != nil {
			return nil, nil, fmt.Errorf("check the base of a backup: %w", err)
		}
		if witness.GetKv() != nil && witness.GetKv().GetModRevision() == since.GetRevision() {
			first.Since = since
		}
	}
	ledger, err := store.QueryIn[*flotillav1.GetResponse](ctx, c.store, tenancy.LedgerNamespace, &flotillav1.GetRequest{Key: []byte(usage.Prefix)})
	if err != nil {
		return nil, nil, fmt.Errorf("read the ledger's revision: %w", err)
	}
	var t store.Txn
	if err := c.audit.Commit(ctx, &t, tenancy.TenantRef{}, "cluster", "audit log and usage backed up"); err != nil {
		return nil, nil, err
	}
	return &internalv1.RecordsMark{AuditKey: t.Keys[0], Revision: t.Revision, LedgerRevision: ledger.GetRevision()}, first, nil
}

// ReadRecords reads the part of a backup that starts at a position from BeginRecords or from the previous part.
func (c *Exporter) ReadRecords(ctx context.Context, at *internalv1.RecordsCursor, withSessions bool) (RecordsPart, error) {
	sections := recordSections()
	i := slices.IndexFunc(sections, func(s recordSection) bool { return s.prefix == at.GetPrefix() })
	if i < 0 {
		return RecordsPart{}, mvcc.Invalid("page_token", "must come from the previous response")
	}
	r := &recordsReader{Exporter: c, at: proto.CloneOf(at), withSessions: withSessions}
	for began := time.Now(); r.bytes < recordsPartBytes && time.Since(began) < recordsPartTime; {
		more, err := sections[i].readPage(r, ctx)
		if err != nil {
			return RecordsPart{}, err
		}
		if r.part.Unreached = r.at.GetUnreached(); more {
			continue
		}
		if i++; i == len(sections) {
			return r.part, nil
		}
		r.at.Prefix, r.at.After = sections[i].prefix, ""
	}
	r.part.Next = r.at
	return r.part, nil
}

// recordsReader reads one part.
type recordsReader struct {
	*Exporter
	at           *internalv1.RecordsCursor
	withSessions bool
	part         RecordsPart
	bytes        int
}

// page visits the next records of the current section.
func (r *recordsReader) page(ctx context.Context, in tenancy.NamespaceID, limit uint64, visit func(name string, kv *flotillav1.KeyValue) error) (more bool, err error) {
	return r.store.List(ctx, store.Span{In: in, Prefix: r.at.GetPrefix(), After: r.at.GetAfter(), Limit: limit}, func(name string, kv *flotillav1.KeyValue) error {
		r.at.After = name
		return visit(name, kv)
	})
}

func (r *recordsReader) add(to *[]*internalv1.BackupRecord, key string, value []byte) {
	*to, r.bytes = append(*to, &internalv1.BackupRecord{Key: key, Value: value}), r.bytes+len(key)+len(value)
}

func (r *recordsReader) addMessage(to *[]*internalv1.BackupRecord, key string, message proto.Message) error {
	value, err := proto.Marshal(message)
	if err != nil {
		return fmt.Errorf("encode a record (%s): %w", store.KindOf(key), err)
	}
	r.add(to, key, value)
	return nil
}

func (r *recordsReader) systemHistory(ctx context.Context) (bool, error) {
	return r.history(ctx, tenancy.SystemNamespace, r.at.GetSince().GetRevision())
}

func (r *recordsReader) ledgerHistory(ctx context.Context) (bool, error) {
	return r.history(ctx, tenancy.LedgerNamespace, r.at.GetSince().GetLedgerRevision())
}

// history selects by revision, because restores and purges write records whose keys have earlier times.
func (r *recordsReader) history(ctx context.Context, in tenancy.NamespaceID, since uint64) (bool, error) {
	return r.page(ctx, in, store.PageMax, func(_ string, kv *flotillav1.KeyValue) error {
		if kv.GetModRevision() > since {
			r.add(&r.part.History, string(kv.GetKey()), kv.GetValue())
		}
		return nil
	})
}

// usageBatches adds each total of a batch as an hourly row, because a restore can give its tenants other numbers and groups.
func (r *recordsReader) usageBatches(ctx context.Context) (bool, error) {
	return r.page(ctx, tenancy.LedgerNamespace, usage.BatchesMax, func(_ string, kv *flotillav1.KeyValue) error {
		if kv.GetModRevision() <= r.at.GetSince().GetLedgerRevision() {
			return nil
		}
		batch, err := usage.DecodeBatch(kv)
		if err != nil {
			return err
		}
		for _, total := range batch.Totals {
			key := usage.HourKey(tenancy.TenantRef{Number: tenancy.TenantNumber(total.GetNumber())}, batch.Hour) + batch.Boot
			if err := r.addMessage(&r.part.History, key, &internalv1.UsageRecord{Usage: total.GetUsage()}); err != nil {
				return err
			}
		}
		return nil
	})
}

// auditLog adds the tenant's number to entries that predate numbers, so that a restore can rebuild the index from the entries.
func (r *recordsReader) auditLog(ctx context.Context) (bool, error) {
	var unnumbered []store.Record[*adminv1.AuditEntry]
	more, err := r.page(ctx, tenancy.SystemNamespace, store.PageMax, func(id string, kv *flotillav1.KeyValue) error {
		if kv.GetModRevision() <= r.at.GetSince().GetRevision() {
			return nil
		}
		stored, err := store.Decode("audit", kv.GetValue(), &internalv1.AuditRecord{})
		if entry := stored.GetEntry(); entry.GetTenantNumber() == 0 && entry.GetTenant() != "" {
			unnumbered = append(unnumbered, store.Record[*adminv1.AuditEntry]{Message: audit.EntryOf(id, stored), Revision: kv.GetModRevision()})
		} else {
			r.add(&r.part.History, store.AuditPrefix+id, kv.GetValue())
		}
		return err
	})
	if err != nil {
		return false, err
	}
	return more, audit.EachOwner(ctx, r.store, unnumbered, func(entry *adminv1.AuditEntry, owner tenancy.TenantNumber) error {
		key := store.AuditPrefix + entry.GetId()
		entry.Id, entry.TenantNumber = "", uint64(owner)
		return r.addMessage(&r.part.History, key, &internalv1.AuditRecord{Entry: entry})
	})
}

// unassignedRoles reads the etcd roles that no user has. The others are in the backups of their tenants.
func (r *recordsReader) unassignedRoles(ctx context.Context) (bool, error) {
	return r.page(ctx, tenancy.SystemNamespace, largeRecordsMax, func(_ string, kv *flotillav1.KeyValue) error {
		role, err := store.Decode("etcd role", kv.GetValue(), &internalv1.EtcdNameRecord{})
		if role.GetTenant() == "" {
			r.add(&r.part.Current, string(kv.GetKey()), kv.GetValue())
		}
		return err
	})
}

// sessions omits the records that are not usable sessions: locks, expired sessions and unfinished sign-ins.
func (r *recordsReader) sessions(ctx context.Context) (bool, error) {
	if !r.withSessions {
		return false, nil
	}
	return r.page(ctx, tenancy.SystemNamespace, largeRecordsMax, func(_ string, kv *flotillav1.KeyValue) error {
		session, err := store.Decode("session", signin.WithoutProviderData(kv.GetValue()), &internalv1.SSOSessionRecord{})
		if len(session.GetSecretHash()) > 0 && session.GetExpireTimeMs() > r.clock.NowMS() {
			r.add(&r.part.Current, string(kv.GetKey()), kv.GetValue())
		}
		return err
	})
}

// dueTenants backs up tenants in their grace period as removed tenants, so that they stay on the bill.
func (r *recordsReader) dueTenants(ctx context.Context) (bool, error) {
	names, err := r.store.Names(ctx, store.Span{Prefix: store.DuePrefix, After: r.at.GetAfter(), Limit: largeRecordsMax})
	if err != nil {
		return false, err
	}
	var deleted []namespaces.Purge
	for _, name := range names {
		_, tenant, _ := strings.Cut(name, "-")
		more, err := r.dueTenant(ctx, tenancy.TenantID(tenant), &deleted)
		if err != nil {
			return false, err
		}
		if !more {
			r.at.After, r.at.AfterNamespace = name, ""
		}
		if more || len(deleted) >= largeRecordsMax {
			break
		}
	}
	return len(names) > 0, r.addStoredUsage(ctx, dueUsagePrefix, deleted)
}

// dueTenant appends a page of a tenant's namespaces to deleted, and adds the tenant's record after the last page.
func (r *recordsReader) dueTenant(ctx context.Context, id tenancy.TenantID, deleted *[]namespaces.Purge) (more bool, err error) {
	owner, err := r.store.ReadTenant(ctx, id)
	if err != nil || owner.Message.GetState() != tenants.Deleting || owner.Message.GetNumber() == 0 {
		return false, err
	}
	of, page := rules.RefOf(id, owner.Message), store.Span{Prefix: store.NamespacePrefix(id), After: r.at.GetAfterNamespace(), Limit: largeRecordsMax}
	more, err = store.ListAs(ctx, r.store, page, func(name string, ns store.Record[*internalv1.NamespaceRecord]) error {
		r.at.AfterNamespace = name
		*deleted = append(*deleted, namespaces.PendingPurge(tenancy.NamespaceID(ns.Message.GetId()), namespaces.PurgeOf(of, ns.Message)))
		return nil
	})
	if err != nil || more {
		return more, err
	}
	return false, r.addMessage(&r.part.Current, store.RemovedTenantKey(of.Number), purge.RemovedRecordOf(id, owner.Message, r.clock.NowMS()))
}

// purges reads the storage usage of the deleted namespaces that still have their data.
func (r *recordsReader) purges(ctx context.Context) (bool, error) {
	var deleted []namespaces.Purge
	more, err := r.page(ctx, tenancy.SystemNamespace, largeRecordsMax, func(name string, kv *flotillav1.KeyValue) error {
		id, err := strconv.ParseUint(name, 10, 64)
		if err != nil {
			return fmt.Errorf("invalid purge key in the catalog: %w", err)
		}
		stored, err := store.Decode("purges", kv.GetValue(), &internalv1.PurgeRecord{})
		stored.CopyShardId = 0 // the usage is on the other shard
		if p := namespaces.PendingPurge(tenancy.NamespaceID(id), stored); !p.Restored && p.NeedsUsage() {
			deleted = append(deleted, p)
		}
		return err
	})
	if err != nil {
		return false, err
	}
	return more, r.addStoredUsage(ctx, usage.Prefix, deleted)
}

// addStoredUsage adds the storage usage of namespaces as ledger rows under prefix. It skips a shard that does not respond,
// because an outage must not prevent the backup of the other shards.
func (r *recordsReader) addStoredUsage(ctx context.Context, prefix string, deleted []namespaces.Purge) error {
	limited, cancel := context.WithTimeout(ctx, markTime)
	defer cancel()
	rows, errs := make([][]usage.Row, len(deleted)), make([]error, len(deleted))
	var reading sync.WaitGroup
	for i, p := range deleted {
		if !slices.Contains(r.at.GetUnreached(), uint64(p.Shard)) {
			reading.Go(func() { rows[i], errs[i] = r.usage.StoredUsageRows(limited, p) })
		}
	}
	reading.Wait()
	for i, p := range deleted {
		if errs[i] != nil && !slices.Contains(r.at.GetUnreached(), uint64(p.Shard)) {
			r.log.Warn("backup skipped the storage usage of deleted namespaces", "shard_id", p.Shard, "err", errs[i])
			r.at.Unreached = append(r.at.Unreached, uint64(p.Shard))
		}
		for _, row := range rows[i] {
			key := prefix + strings.TrimPrefix(usage.HourKey(row.Tenant, row.Hour), usage.Prefix) + row.Boot
			if err := r.addMessage(&r.part.Current, key, &internalv1.UsageRecord{Usage: row.Usage, Stored: row.StoredUsage}); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}
