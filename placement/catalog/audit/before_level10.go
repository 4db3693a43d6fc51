package audit

import (
	"context"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// EachOwner visits entries that predate tenant numbers, with the number of their tenant or 0. An entry belongs to the tenant
// that has its name now, unless it was written before that tenant was created. Revisions decide that, because clocks can differ.
func EachOwner(
	ctx context.Context, st *store.Store, entries []store.Record[*adminv1.AuditEntry], visit func(*adminv1.AuditEntry, tenancy.TenantNumber) error,
) error {
	reads := make([]*flotillav1.TxnOperation, len(entries))
	for i, entry := range entries {
		key := store.TenantKey(tenancy.TenantID(entry.Message.GetTenant()))
		reads[i] = &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Get{Get: &flotillav1.GetRequest{Key: []byte(key)}}}
	}
	return st.ReadAll(ctx, tenancy.SystemNamespace, reads, func(i int, response *flotillav1.TxnOperationResponse) error {
		kv := response.GetGet().GetKv()
		owner, err := store.Decode("tenants", kv.GetValue(), &internalv1.TenantRecord{})
		if err != nil {
			return err
		}
		if entries[i].Revision < kv.GetCreateRevision() {
			owner = nil
		}
		return visit(entries[i].Message, tenancy.TenantNumber(owner.GetNumber()))
	})
}
