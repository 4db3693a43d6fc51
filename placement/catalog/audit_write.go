package catalog

import (
	"context"
	"crypto/rand"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// auditDetailBytesMax limits the detail of an audit log entry, because entries are never deleted.
const auditDetailBytesMax = 1 << 10

// audit adds an audit log entry to t, so that the entry and the change commit together. detail must not contain
// secrets, and the tenant can read it. An entry for a tenant uses two operations.
func (c *common) audit(ctx context.Context, t *store.Txn, tenant tenancy.TenantRef, subject, detail string) {
	act, _ := ctx.Value(actKey{}).(Act)
	id := store.AuditID(c.now(), rand.Text())
	t.IndexAudit(tenant.Number, id)
	t.Put(store.AuditPrefix+id, &internalv1.AuditRecord{Entry: &adminv1.AuditEntry{
		Actor: ActorOf(ctx), Address: act.Address, Act: act.Procedure, RequestId: act.RequestID,
		Tenant: string(tenant.ID), TenantNumber: uint64(tenant.Number), Subject: subject, Detail: truncate(detail, auditDetailBytesMax),
	}})
}

// Note writes an audit log entry for an action outside the catalog. After an error, the caller may have to retry.
func (c *common) Note(ctx context.Context, tenant tenancy.TenantRef, subject, detail string) error {
	return c.commitAudited(ctx, &store.Txn{}, tenant, subject, detail)
}

// commitAudited commits a change together with an audit log entry for each detail.
func (c *common) commitAudited(ctx context.Context, t *store.Txn, tenant tenancy.TenantRef, subject string, details ...string) error {
	for _, detail := range details {
		c.audit(ctx, t, tenant, subject, detail)
	}
	return c.store.Commit(ctx, t)
}

// commitForTenant is like commitAudited, but looks up the tenant's number first.
func (c *common) commitForTenant(ctx context.Context, t *store.Txn, tenant tenancy.TenantID, subject, detail string) error {
	owner, err := c.store.ReadTenant(ctx, tenant)
	if err != nil {
		return err
	}
	return c.commitAudited(ctx, t, refOf(tenant, owner.Message), subject, detail)
}
