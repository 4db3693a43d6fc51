package catalog

import (
	"context"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// indexSomeAudit indexes the next audit log entries, and marks the index as complete after the last one. The cursor is
// stored, because the log can be too long to start over whenever the leader changes.
func (c *backfillCatalog) indexSomeAudit(ctx context.Context, cluster record[*internalv1.ClusterRecord]) error {
	cursor, err := read(ctx, c.store, auditCursorKey, &internalv1.IndexRecord{})
	if err != nil {
		return err
	}
	var t change
	var unnumbered []record[*adminv1.AuditEntry]
	part := span{prefix: auditPrefix, after: cursor.message.GetName(), limit: indexedMax}
	more, err := listAs(ctx, c.store, part, func(id string, r record[*internalv1.AuditRecord]) error {
		entry := r.message.GetEntry()
		cursor.message.Name = id
		t.indexAudit(tenancy.TenantNumber(entry.GetTenantNumber()), id)
		if entry.GetTenantNumber() == 0 && entry.GetTenant() != "" {
			entry.Id = id
			unnumbered = append(unnumbered, record[*adminv1.AuditEntry]{entry, r.revision})
		}
		return nil
	})
	if err != nil {
		return err
	}
	err = c.eachAuditOwner(ctx, unnumbered, func(entry *adminv1.AuditEntry, owner tenancy.TenantNumber) error {
		t.indexAudit(owner, entry.GetId())
		return nil
	})
	if err != nil {
		return err
	}
	if more {
		t.replace(auditCursorKey, cursor.revision, cursor.message)
	} else {
		cluster.message.AuditIndexed = true
		t.replace(clusterKey, cluster.revision, cluster.message)
		t.remove(auditCursorKey)
	}
	return c.commit(ctx, &t)
}

// eachAuditOwner visits entries that predate tenant numbers, with the number of their tenant or 0. An entry belongs to the tenant
// that has its name now, unless it was written before that tenant was created. Revisions decide that, because clocks can differ.
func (st *store) eachAuditOwner(ctx context.Context, entries []record[*adminv1.AuditEntry], visit func(*adminv1.AuditEntry, tenancy.TenantNumber) error) error {
	reads := make([]*flotillav1.TxnOperation, len(entries))
	for i, entry := range entries {
		key := tenantKey(tenancy.TenantID(entry.message.GetTenant()))
		reads[i] = &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Get{Get: &flotillav1.GetRequest{Key: []byte(key)}}}
	}
	return st.readAll(ctx, tenancy.SystemNamespace, reads, func(i int, response *flotillav1.TxnOperationResponse) error {
		kv := response.GetGet().GetKv()
		owner, err := decode("tenants", kv.GetValue(), &internalv1.TenantRecord{})
		if err != nil {
			return err
		}
		if entries[i].revision < kv.GetCreateRevision() {
			owner = nil
		}
		return visit(entries[i].message, tenancy.TenantNumber(owner.GetNumber()))
	})
}
