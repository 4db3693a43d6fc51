package backfill

import (
	"context"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// indexSomeAudit indexes the next audit log entries, and marks the index as complete after the last one. The cursor is
// stored, because the log can be too long to start over whenever the leader changes.
func (c *Migrator) indexSomeAudit(ctx context.Context, cluster store.Record[*internalv1.ClusterRecord]) error {
	cursor, err := store.Read(ctx, c.store, store.AuditCursorKey, &internalv1.IndexRecord{})
	if err != nil {
		return err
	}
	var t store.Txn
	var unnumbered []store.Record[*adminv1.AuditEntry]
	part := store.Span{Prefix: store.AuditPrefix, After: cursor.Message.GetName(), Limit: indexedMax}
	more, err := store.ListAs(ctx, c.store, part, func(id string, r store.Record[*internalv1.AuditRecord]) error {
		entry := r.Message.GetEntry()
		cursor.Message.Name = id
		t.IndexAudit(tenancy.TenantNumber(entry.GetTenantNumber()), id)
		if entry.GetTenantNumber() == 0 && entry.GetTenant() != "" {
			entry.Id = id
			unnumbered = append(unnumbered, store.Record[*adminv1.AuditEntry]{Message: entry, Revision: r.Revision})
		}
		return nil
	})
	if err != nil {
		return err
	}
	err = audit.EachOwner(ctx, c.store, unnumbered, func(entry *adminv1.AuditEntry, owner tenancy.TenantNumber) error {
		t.IndexAudit(owner, entry.GetId())
		return nil
	})
	if err != nil {
		return err
	}
	if more {
		t.Replace(store.AuditCursorKey, cursor.Revision, cursor.Message)
	} else {
		cluster.Message.AuditIndexed = true
		t.Replace(store.ClusterKey, cluster.Revision, cluster.Message)
		t.Remove(store.AuditCursorKey)
	}
	return c.store.Commit(ctx, &t)
}
