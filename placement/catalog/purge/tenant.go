package purge

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/flotillakv/flotilla/placement/catalog/etcdusers"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// removedOfTenantMax limits each of the namespaces, API keys and sessions that one transaction removes from a tenant.
const removedOfTenantMax = 100

var errNotDue = errors.New("the tenant is not due for removal")

// DueTenants lists up to limit deleted tenants whose grace period is over.
func (c *Purger) DueTenants(ctx context.Context, limit uint64) ([]tenancy.TenantID, error) {
	due := store.Span{Prefix: store.DuePrefix, Before: fmt.Sprintf("%016x", c.clock.NowMS()+1), Limit: limit}
	if from := c.clock.DefersBefore().UnixMilli(); from > 0 {
		due.After = fmt.Sprintf("%016x", from)
	}
	names, err := c.due.Names(ctx, c.store, due)
	var list []tenancy.TenantID
	for _, name := range names {
		if _, tenant, ok := strings.Cut(name, "-"); ok {
			list = append(list, tenancy.TenantID(tenant))
		}
	}
	return list, err
}

// manyTenants is the smallest deletion that is worth a listing before the next periodic one.
const manyTenants = 50

// ManyTenantsDue receives a value when any node has deleted many tenants without a grace period. It is a hint for a single
// receiver, which must also poll DueTenants.
func (c *Purger) ManyTenantsDue() <-chan struct{} { return c.manyDue }

// SignalDue notifies ManyTenantsDue if a watch response changes the records of many due tenants.
func (c *Purger) SignalDue(a *watch.Answer) {
	if len(a.Events) < manyTenants {
		return
	}
	due, end := 0, store.DueKey(c.clock.NowMS()+1, "")
	for _, e := range a.Events {
		if string(e.Key) > store.DuePrefix && string(e.Key) < end {
			due++
		}
	}
	if due >= manyTenants {
		select {
		case c.manyDue <- struct{}{}:
		default:
		}
	}
}

// EraseTenant removes a batch of a due tenant's namespaces and keys. The last batch also removes its issuers and
// the tenant, and returns true. The tenant's usage and audit log entries are kept.
func (c *Purger) EraseTenant(ctx context.Context, tenant tenancy.TenantID) (done bool, err error) {
	gone, err := c.EraseTenants(ctx, []tenancy.TenantID{tenant})
	return len(gone) > 0, err
}

// EraseTenants is EraseTenant for as many due tenants as fit in one transaction. It returns the fully removed
// tenants.
func (c *Purger) EraseTenants(ctx context.Context, tenants []tenancy.TenantID) (gone []tenancy.TenantID, err error) {
	gone, _, err = c.EraseBatch(ctx, tenants)
	return gone, err
}

// EraseBatch is EraseTenants, but also returns the purges that it has scheduled.
func (c *Purger) EraseBatch(ctx context.Context, tenants []tenancy.TenantID) (gone []tenancy.TenantID, purges []namespaces.Purge, err error) {
	err = store.RetryConflicts(ctx, func() error {
		list, err := c.readErasures(ctx, tenants)
		if err != nil {
			return err
		}
		var t store.Txn
		var namespaces []ownedNamespace
		gone = nil
		for _, e := range list {
			namespaces = append(namespaces, e.namespaces...)
			if c.erase(ctx, &t, e) {
				gone = append(gone, e.of.ID)
			}
		}
		// Only the cluster and shard records are shared, so other batches can be prepared during this commit.
		c.allocator.Mu.Lock()
		defer c.allocator.Mu.Unlock()
		if purges, err = c.unlist(ctx, &t, namespaces); err != nil {
			return err
		}
		return c.store.Commit(ctx, &t)
	})
	if err != nil {
		return nil, nil, err
	}
	return gone, purges, nil
}

// An erasure is a batch of a due tenant's records.
type erasure struct {
	of         tenancy.TenantRef
	owner      store.Record[*internalv1.TenantRecord]
	namespaces []ownedNamespace
	keys       []string
	sessions   []string
}

// fitting returns the longest prefix of list that fits in one transaction, but at least one erasure.
func fitting(list []*erasure, sizeOf func(*erasure) (namespaces, keys int)) []*erasure {
	const ofTenant, ofNamespace, ofKey = 9, 5, 3 // maximum operations for each
	left := mvcc.HardLimits.TxnOperationsMax - 1 // for the cluster's record
	for i, e := range list {
		namespaces, keys := sizeOf(e)
		left -= ofTenant + len(etcdusers.KeysOf(e.owner.Message.GetEtcdUser())) + ofNamespace*namespaces + ofKey*keys + len(e.sessions)
		if e.owner.Message.GetEtcdUser() != nil {
			left-- // for its certificates
		}
		if left < 0 && i > 0 {
			return list[:i]
		}
	}
	return list
}

// readErasures reads the next batches of the first due tenants, or returns errNotDue.
func (c *Purger) readErasures(ctx context.Context, tenants []tenancy.TenantID) (list []*erasure, err error) {
	owners, err := store.ReadEach[internalv1.TenantRecord](ctx, c.store, tenants, store.TenantKey)
	if err != nil {
		return nil, err
	}
	for i, owner := range owners {
		if due := owner.Message.GetPurgeTimeMs(); due != 0 && c.clock.MayDelete(due) { // else it was resumed at the last moment
			list = append(list, &erasure{of: rules.RefOf(tenants[i], owner.Message), owner: owner})
		}
	}
	if len(list) == 0 {
		return nil, errNotDue
	}
	// Use the stored counts to avoid reading batches that cannot fit. Older versions may have stored lower counts.
	list = fitting(list, func(e *erasure) (namespaces, keys int) {
		return int(min(e.owner.Message.GetNamespaces(), removedOfTenantMax)), int(min(e.owner.Message.GetApiKeys(), removedOfTenantMax))
	})
	var spans []store.Span
	for _, e := range list {
		for _, prefix := range []string{store.NamespacePrefix(e.of.ID), store.TenantAPIKeysPrefix(e.of.ID), store.SessionPrefix(e.of.ID)} {
			spans = append(spans, store.Span{Prefix: prefix, Limit: removedOfTenantMax})
		}
	}
	err = c.store.ListEach(ctx, tenancy.SystemNamespace, spans, func(i int, name string, kv *flotillav1.KeyValue) error {
		e := list[i/3]
		switch i % 3 {
		case 1:
			e.keys = append(e.keys, name)
			return nil
		case 2:
			e.sessions = append(e.sessions, name)
			return nil
		}
		r, err := store.Decode("namespaces", kv.GetValue(), &internalv1.NamespaceRecord{})
		e.namespaces = append(e.namespaces, ownedNamespace{e.of, name, store.Record[*internalv1.NamespaceRecord]{Message: r, Revision: kv.GetModRevision()}})
		return err
	})
	return fitting(list, func(e *erasure) (namespaces, keys int) { return len(e.namespaces), len(e.keys) }), err
}

// erase adds a batch to t, except for its namespaces. It reports whether this is the tenant's last batch.
func (c *Purger) erase(ctx context.Context, t *store.Txn, e *erasure) (last bool) {
	tenant, r := e.of.ID, e.owner.Message
	for _, id := range e.keys {
		tenants.RemoveAPIKey(t, tenant, id, c.clock.Now())
	}
	for _, id := range e.sessions {
		t.Remove(store.SessionKey(tenant, id))
	}
	if len(e.namespaces)+len(e.keys)+len(e.sessions) >= removedOfTenantMax {
		r.Namespaces -= min(r.GetNamespaces(), uint64(len(e.namespaces)))
		r.ApiKeys -= min(r.GetApiKeys(), uint64(len(e.keys)))
		t.Replace(store.TenantKey(tenant), e.owner.Revision, r)
		return false
	}
	t.Remove(store.IssuersKey(tenant))
	etcdusers.UpdateIndex(t, tenant, r.GetEtcdUser(), nil)
	t.RemoveAt(store.TenantKey(tenant), e.owner.Revision)
	t.Remove(store.TenantNumberKey(e.of.Number))
	t.Remove(store.DueKey(r.GetPurgeTimeMs(), tenant))
	KeepRemoved(t, e.of, r, c.clock.NowMS())
	c.audit.Add(ctx, t, e.of, string(tenant), "removed with its data")
	return true
}

// KeepRemoved adds the record of a removed tenant to t. NumberTenants later finds an unnumbered tenant by its
// usage.
func KeepRemoved(t *store.Txn, of tenancy.TenantRef, r *internalv1.TenantRecord, nowMS uint64) {
	if of.Number != 0 {
		usage.PutRemoved(t, of.Number, RemovedRecordOf(of.ID, r, nowMS))
	}
}

// RemovedRecordOf returns the record that remains of a removed tenant, for its bills.
func RemovedRecordOf(id tenancy.TenantID, r *internalv1.TenantRecord, nowMS uint64) *internalv1.RemovedTenantRecord {
	return &internalv1.RemovedTenantRecord{
		Name: string(id), Description: r.GetDescription(), Plan: r.GetPlan(),
		CreateTimeMs: r.GetCreateTimeMs(), RemoveTimeMs: nowMS, NamedUsageHour: tenants.NamedUsageHour(r),
	}
}
