package audit

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// An index lists each tenant's entries, so that reading them does not depend on the size of the whole log. It uses the
// tenant's number, because names are reused. Like the entries, it outlasts the tenant, and operators can still use it.

var errAuditNotIndexed = &refusal.Error{
	Reason: flotillav1.Reason_REASON_SHARD_BUSY, Code: codes.Unavailable,
	Message: "the cluster is still indexing the audit log after an upgrade", Advice: "try again", RetryAfter: time.Second,
}

// backupSource matches the tenant's name in TenantRestore.source.
var backupSource = regexp.MustCompile(`^((?:being )?restored from a backup of )([a-z0-9-]+) of `)

// TenantAudit is ListAudit for the tenant itself. It omits what only operators may see.
func (c *Log) TenantAudit(ctx context.Context, tenant tenancy.TenantRef, f Filter) (list []*flotillav1.AuditEntry, next string, err error) {
	cluster, err := c.store.Cluster(ctx)
	if err != nil {
		return nil, "", err
	}
	if !cluster.GetAuditIndexed() || tenant.Number == 0 {
		return nil, "", errAuditNotIndexed
	}
	f.Number, f.forTenant = tenant.Number, true
	entries, next, err := c.listIndexed(ctx, f)
	for _, entry := range entries {
		list = append(list, forTenant(entry))
	}
	return list, next, err
}

// forTenant removes the addresses of operators and the names of other tenants from an entry.
func forTenant(e *adminv1.AuditEntry) *flotillav1.AuditEntry {
	shown := &flotillav1.AuditEntry{
		Id: e.GetId(), Time: e.GetTime(), Actor: e.GetActor(), Act: e.GetAct(), Subject: e.GetSubject(), Detail: e.GetDetail(), RequestId: e.GetRequestId(),
	}
	if isOfTenant(e.GetActor()) {
		shown.Address = e.GetAddress()
	}
	if m := backupSource.FindStringSubmatch(e.GetDetail()); m != nil && m[2] != e.GetTenant() {
		shown.Detail = m[1] + "another tenant of " + e.GetDetail()[len(m[0]):]
	}
	return shown
}

func isOfTenant(actor string) bool {
	kind, _, _ := strings.Cut(actor, ":")
	return slices.Contains([]string{"key", "issuer", "user", "tenant"}, kind)
}

// listIndexed lists the entries of the tenant f.Number.
func (c *Log) listIndexed(ctx context.Context, f Filter) ([]*adminv1.AuditEntry, string, error) {
	prefix := store.TenantAuditPrefix(f.Number)
	f.Number = 0 // the index also has entries that predate numbers
	return filterAudit(ctx, f, prefix, c.readIndexed)
}

func (c *Log) readIndexed(ctx context.Context, part store.Span) (entries []*adminv1.AuditEntry, more bool, err error) {
	var ids []string
	more, err = c.store.List(ctx, part, func(id string, _ *flotillav1.KeyValue) error {
		ids = append(ids, id)
		return nil
	})
	if err != nil {
		return nil, false, err
	}
	records, err := store.ReadEach[internalv1.AuditRecord](ctx, c.store, ids, func(id string) string { return store.AuditPrefix + id })
	for i, r := range records {
		entries = append(entries, EntryOf(ids[i], r.Message))
	}
	return entries, more, err
}
