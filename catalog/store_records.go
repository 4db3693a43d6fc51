package catalog

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// This file has the operations that several components share. All reads are linearizable.

func (st *store) readCluster(ctx context.Context) (record[*internalv1.ClusterRecord], error) {
	return read(ctx, st, clusterKey, &internalv1.ClusterRecord{})
}

func (st *store) readTenant(ctx context.Context, id tenancy.TenantID) (record[*internalv1.TenantRecord], error) {
	return read(ctx, st, tenantKey(id), &internalv1.TenantRecord{})
}

func (st *store) requireTenant(ctx context.Context, id tenancy.TenantID) (record[*internalv1.TenantRecord], error) {
	return readExisting(ctx, st, tenantKey(id), &internalv1.TenantRecord{}, tenancy.ErrTenantNotFound)
}

func (st *store) readNamespace(ctx context.Context, tenant tenancy.TenantID, name string) (record[*internalv1.NamespaceRecord], error) {
	return read(ctx, st, namespaceKey(tenant, name), &internalv1.NamespaceRecord{})
}

func (st *store) requireNamespace(ctx context.Context, tenant tenancy.TenantID, name string) (record[*internalv1.NamespaceRecord], error) {
	return readExisting(ctx, st, namespaceKey(tenant, name), &internalv1.NamespaceRecord{}, tenancy.ErrNamespaceNotFound)
}

func (st *store) readMove(ctx context.Context, id tenancy.NamespaceID) (record[*internalv1.NamespaceMoveRecord], error) {
	return read(ctx, st, moveKey(id), &internalv1.NamespaceMoveRecord{})
}

func (st *store) readAPIKey(ctx context.Context, id string) (record[*internalv1.APIKeyRecord], error) {
	return read(ctx, st, apiKeyKey(id), &internalv1.APIKeyRecord{})
}

// clusterAtLevel reads the cluster's record. It returns a *shards.LevelError if the feature level is below level.
func (st *store) clusterAtLevel(ctx context.Context, level uint32) (*internalv1.ClusterRecord, error) {
	cluster, err := st.readCluster(ctx)
	if err == nil && cluster.message.GetLevel() < level {
		err = &shards.LevelError{Needs: level, Has: cluster.message.GetLevel()}
	}
	return cluster.message, err
}

// RequireLevel returns a *shards.LevelError unless the cluster has reached a feature level.
func (st *store) RequireLevel(ctx context.Context, level uint32) error {
	_, err := st.clusterAtLevel(ctx, level)
	return err
}

// HasLevel reports whether the cluster is known to have reached a feature level. It uses the directory once that is loaded.
func (st *store) HasLevel(ctx context.Context, level uint32) bool {
	if known := st.directory.Level(); known != 0 {
		return known >= level
	}
	return st.RequireLevel(ctx, level) == nil
}

// requireServed reads the record of a namespace that this cluster serves.
func (st *store) requireServed(ctx context.Context, tenant tenancy.TenantID, name string) (record[*internalv1.NamespaceRecord], error) {
	r, err := st.requireNamespace(ctx, tenant, name)
	if err == nil {
		err = checkHere(r.message)
	}
	return r, err
}

// dataShards lists the shards that namespaces are placed on, by number.
func (st *store) dataShards(ctx context.Context) ([]shardRecord, error) {
	var list []shardRecord
	_, err := listAs(ctx, st, span{prefix: shardsPrefix}, func(name string, r record[*internalv1.ShardRecord]) error {
		id, err := parseShard(name)
		list = append(list, shardRecord{id: id, record: r})
		return err
	})
	slices.SortFunc(list, func(a, b shardRecord) int { return cmp.Compare(a.id, b.id) })
	return list, err
}

// Purges lists up to limit pending purges.
func (st *store) Purges(ctx context.Context, limit uint64) (list []Purge, err error) {
	err = st.eachPurge(ctx, span{prefix: purgesPrefix, limit: limit}, func(p Purge) { list = append(list, p) })
	return list, err
}

func (st *store) eachPurge(ctx context.Context, s span, visit func(Purge)) error {
	_, err := listAs(ctx, st, s, func(name string, found record[*internalv1.PurgeRecord]) error {
		id, err := strconv.ParseUint(name, 10, 64)
		if err != nil {
			return fmt.Errorf("invalid purge key in the catalog: %w", err)
		}
		visit(pendingPurge(tenancy.NamespaceID(id), found.message))
		return nil
	})
	return err
}

func pendingPurge(id tenancy.NamespaceID, r *internalv1.PurgeRecord) Purge {
	purge := Purge{
		Route:    Route{Namespace: id, Shard: shards.ShardID(r.GetShardId()), Epoch: r.GetEpoch()},
		Tenant:   tenancy.TenantRef{ID: tenancy.TenantID(r.GetTenant()), Number: tenancy.TenantNumber(r.GetTenantNumber())},
		restored: r.GetRestoreUntilMs() != 0, byMonth: r.GetStoredByMonth(),
	}
	if r.GetContinues() { // an abandoned restore is not billed for the usage of the original
		purge.Tenant = tenancy.TenantRef{}
	}
	if r.GetCopyShardId() != 0 { // purge the copy first
		purge.Then, purge.Shard, purge.Copy = purge.Shard, shards.ShardID(r.GetCopyShardId()), true
	}
	return purge
}

// alterTenant edits a tenant's record, and writes the detail that how returns to the audit log. If the record is
// unchanged, it writes nothing.
func (st *store) alterTenant(ctx context.Context, id tenancy.TenantID, how func(*internalv1.TenantRecord, *change) (detail string, err error)) (*Tenant, error) {
	var after *Tenant
	err := retryConflicts(ctx, func() error {
		r, err := st.requireTenant(ctx, id)
		if err != nil {
			return err
		}
		var t change
		r.message.State = cmp.Or(r.message.GetState(), TenantActive)
		before := proto.CloneOf(r.message)
		detail, err := how(r.message, &t)
		if err != nil {
			return err
		}
		if after, err = tenantOf(id, r.message); err != nil || proto.Equal(before, r.message) {
			return err
		}
		t.replace(tenantKey(id), r.revision, r.message)
		return st.commitAudited(ctx, &t, refOf(id, r.message), string(id), detail)
	})
	return after, err
}
