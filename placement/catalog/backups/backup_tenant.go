package backups

import (
	"context"
	"fmt"

	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// A tenant backup consists of the tenant's catalog records and the backups of its namespaces. A restored tenant is
// suspended until all its namespaces are restored, so a restore can be resumed and clients never see partial data.
// The tenant's counters start again. It gets a new number, unless a cluster restore has reserved one (restore_numbers.go).

// ExportTenant reads a tenant's records and the names of its namespaces for a backup. It returns
// tenancy.ErrTenantNotFound, or a *tenancy.WrongStateError if the tenant is being deleted. It rejects a tenant
// that is being restored, because the backup would be silently incomplete.
func (c *Exporter) ExportTenant(ctx context.Context, id tenancy.TenantID) (state *internalv1.TenantBackupState, namespaces []string, err error) {
	cluster, err := c.store.Cluster(ctx)
	if err != nil {
		return nil, nil, err
	}
	owner, err := c.store.RequireTenant(ctx, id)
	if err != nil {
		return nil, nil, err
	}
	switch {
	case owner.Message.GetState() == tenants.Deleting:
		return nil, nil, rules.WrongState(id, owner.Message)
	case rules.Restoring(owner.Message):
		return nil, nil, errTenantIncomplete(id)
	}
	state = c.tenantState(cluster, string(id), owner.Message)
	if err := c.addCredentials(ctx, []*internalv1.TenantBackupState{state}); err != nil {
		return nil, nil, err
	}
	_, err = store.ListAs(ctx, c.store, store.Span{Prefix: store.NamespacePrefix(id)}, func(name string, r store.Record[*internalv1.NamespaceRecord]) error {
		if rules.HoldsData(r.Message) {
			namespaces = append(namespaces, name)
		}
		return nil
	})
	if err != nil {
		return nil, nil, err
	}
	return state, namespaces, c.audit.Commit(ctx, &store.Txn{}, rules.RefOf(id, owner.Message), string(id), fmt.Sprintf("backed up, with %d API keys", len(state.GetApiKeys())))
}

// NamespaceLocations returns the Location of each namespace of a tenant, by name.
func (c *Exporter) NamespaceLocations(ctx context.Context, clusterID string, id tenancy.TenantID) (map[string]string, error) {
	locations := make(map[string]string)
	_, err := store.ListAs(ctx, c.store, store.Span{Prefix: store.NamespacePrefix(id)}, func(name string, r store.Record[*internalv1.NamespaceRecord]) error {
		locations[name] = Location(clusterID, tenancy.NamespaceID(r.Message.GetId()))
		return nil
	})
	return locations, err
}

// settingsOf returns a record with only the tenant's configurable fields.
func settingsOf(r *internalv1.TenantRecord) *internalv1.TenantRecord {
	settings := &internalv1.TenantRecord{
		Plan: r.GetPlan(), Limits: r.GetLimits(), Weight: r.GetWeight(), Description: r.GetDescription(), Origins: r.GetOrigins(),
		State: tenants.Active, EtcdUser: r.GetEtcdUser(), AllowList: r.GetAllowList(), DeletionProtection: r.GetDeletionProtection(),
	}
	if r.GetState() == tenants.Suspended {
		settings.State = tenants.Suspended
	}
	return settings
}

// tenantState returns the backup of a tenant without its credentials.
func (c *Exporter) tenantState(cluster *internalv1.ClusterRecord, name string, r *internalv1.TenantRecord) *internalv1.TenantBackupState {
	return &internalv1.TenantBackupState{
		Tenant: name, TimeMs: c.clock.NowMS(), ClusterId: cluster.GetClusterId(), Level: cluster.GetLevel(), Record: settingsOf(r),
		Number: r.GetNumber(), NamedUsageHour: tenants.NamedUsageHour(r),
	}
}

// addCredentials adds the issuers and API keys to the backups of tenants.
func (c *Exporter) addCredentials(ctx context.Context, states []*internalv1.TenantBackupState) error {
	issuers, err := store.ReadEach[internalv1.IssuersRecord](ctx, c.store, states, func(s *internalv1.TenantBackupState) string {
		return store.IssuersKey(tenancy.TenantID(s.GetTenant()))
	})
	if err != nil {
		return err
	}
	spans := make([]store.Span, len(states))
	for i, state := range states {
		state.Issuers, spans[i] = issuers[i].Message, store.Span{Prefix: store.TenantAPIKeysPrefix(tenancy.TenantID(state.GetTenant()))}
	}
	var ids []string
	var owners []*internalv1.TenantBackupState
	if err := c.store.ListEach(ctx, tenancy.SystemNamespace, spans, func(i int, id string, _ *flotillav1.KeyValue) error {
		ids, owners = append(ids, id), append(owners, states[i])
		return nil
	}); err != nil {
		return err
	}
	keys, err := store.ReadEach[internalv1.APIKeyRecord](ctx, c.store, ids, store.APIKeyKey)
	if err != nil {
		return err
	}
	for i, r := range keys {
		if r.Exists() { // else it was revoked meanwhile
			r.Message.Tenant = ""
			owners[i].ApiKeys = append(owners[i].ApiKeys, &internalv1.APIKeyBackup{Id: ids[i], Record: r.Message})
		}
	}
	return nil
}
