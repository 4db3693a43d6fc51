package store

import (
	"context"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// This file reads the records that several components use. All reads are linearizable.

// ReadCluster reads the cluster's record, which may not exist.
func (st *Store) ReadCluster(ctx context.Context) (Record[*internalv1.ClusterRecord], error) {
	return Read(ctx, st, ClusterKey, &internalv1.ClusterRecord{})
}

// Cluster is like ReadCluster, for a caller that will not write the record.
func (st *Store) Cluster(ctx context.Context) (*internalv1.ClusterRecord, error) {
	cluster, err := st.ReadCluster(ctx)
	return cluster.Message, err
}

// RequireLevel returns a *shards.LevelError unless the cluster has reached a feature level.
func (st *Store) RequireLevel(ctx context.Context, level uint32) error {
	cluster, err := st.Cluster(ctx)
	if err == nil && cluster.GetLevel() < level {
		return &shards.LevelError{Needs: level, Has: cluster.GetLevel()}
	}
	return err
}

// ReadTenant reads a tenant's record, which may not exist.
func (st *Store) ReadTenant(ctx context.Context, id tenancy.TenantID) (Record[*internalv1.TenantRecord], error) {
	return Read(ctx, st, TenantKey(id), &internalv1.TenantRecord{})
}

// RequireTenant reads a tenant's record, or returns tenancy.ErrTenantNotFound.
func (st *Store) RequireTenant(ctx context.Context, id tenancy.TenantID) (Record[*internalv1.TenantRecord], error) {
	return ReadExisting(ctx, st, TenantKey(id), &internalv1.TenantRecord{}, tenancy.ErrTenantNotFound)
}

// ReadNamespace reads a namespace's record, which may not exist.
func (st *Store) ReadNamespace(ctx context.Context, tenant tenancy.TenantID, name string) (Record[*internalv1.NamespaceRecord], error) {
	return Read(ctx, st, NamespaceKey(tenant, name), &internalv1.NamespaceRecord{})
}

// RequireNamespace reads a namespace's record, or returns tenancy.ErrNamespaceNotFound.
func (st *Store) RequireNamespace(ctx context.Context, tenant tenancy.TenantID, name string) (Record[*internalv1.NamespaceRecord], error) {
	return ReadExisting(ctx, st, NamespaceKey(tenant, name), &internalv1.NamespaceRecord{}, tenancy.ErrNamespaceNotFound)
}

// ReadMove reads the record of a namespace's move, which may not exist.
func (st *Store) ReadMove(ctx context.Context, id tenancy.NamespaceID) (Record[*internalv1.NamespaceMoveRecord], error) {
	return Read(ctx, st, MoveKey(id), &internalv1.NamespaceMoveRecord{})
}

// ReadAPIKey reads an API key's record, which may not exist.
func (st *Store) ReadAPIKey(ctx context.Context, id string) (Record[*internalv1.APIKeyRecord], error) {
	return Read(ctx, st, APIKeyKey(id), &internalv1.APIKeyRecord{})
}
