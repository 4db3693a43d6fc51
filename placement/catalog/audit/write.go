package audit

import (
	"context"
	"crypto/rand"

	"github.com/flotillakv/flotilla/placement/catalog/internal/clock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// Writer adds audit log entries to the transactions of the other parts of the catalog.
type Writer struct {
	store *store.Store
	clock *clock.Clock
}

// NewWriter creates the Writer from the parts of the catalog that it uses.
func NewWriter(st *store.Store, clk *clock.Clock) *Writer {
	return &Writer{store: st, clock: clk}
}

// auditDetailBytesMax limits the detail of an audit log entry, because entries are never deleted.
const auditDetailBytesMax = 1 << 10

// Add adds an audit log entry to t, so that the entry and the change commit together. detail must not contain
// secrets, and the tenant can read it. An entry for a tenant uses two operations.
func (c *Writer) Add(ctx context.Context, t *store.Txn, tenant tenancy.TenantRef, subject, detail string) {
	act, _ := ctx.Value(actKey{}).(Act)
	id := store.AuditID(c.clock.Now(), rand.Text())
	t.IndexAudit(tenant.Number, id)
	t.Put(store.AuditPrefix+id, &internalv1.AuditRecord{Entry: &adminv1.AuditEntry{
		Actor: ActorOf(ctx), Address: act.Address, Act: act.Procedure, RequestId: act.RequestID,
		Tenant: string(tenant.ID), TenantNumber: uint64(tenant.Number), Subject: subject, Detail: Truncate(detail, auditDetailBytesMax),
	}})
}

// Commit commits a change together with an audit log entry for each detail.
func (c *Writer) Commit(ctx context.Context, t *store.Txn, tenant tenancy.TenantRef, subject string, details ...string) error {
	for _, detail := range details {
		c.Add(ctx, t, tenant, subject, detail)
	}
	return c.store.Commit(ctx, t)
}

// CommitForTenant is like Commit, but looks up the tenant's number first.
func (c *Writer) CommitForTenant(ctx context.Context, t *store.Txn, tenant tenancy.TenantID, subject, detail string) error {
	owner, err := c.store.ReadTenant(ctx, tenant)
	if err != nil {
		return err
	}
	return c.Commit(ctx, t, rules.RefOf(tenant, owner.Message), subject, detail)
}
