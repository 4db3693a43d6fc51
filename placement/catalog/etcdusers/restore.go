package etcdusers

import (
	"context"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// RestoreRevoked merges the given keys of another cluster's records of deleted users into this cluster's. Restored users have their
// own copies.
func (c *Users) RestoreRevoked(ctx context.Context, revoked map[string]*internalv1.CertificateSet, keys []string) error {
	present, err := store.ReadEach[internalv1.CertificateSet](ctx, c.store, keys, func(key string) string { return key })
	if err != nil {
		return err
	}
	var t store.Txn
	for i, key := range keys {
		if merged := c.unexpired(unionOf(present[i].Message, revoked[key])); merged != nil && !proto.Equal(merged, present[i].Message) {
			t.Replace(key, present[i].Revision, merged)
		}
	}
	return c.store.CommitIfAny(ctx, &t)
}

// CheckEtcdNames returns an error if another tenant owns one of the etcd names of a backup's user. It adds the check to t.
func (c *Users) CheckEtcdNames(ctx context.Context, t *store.Txn, tenant tenancy.TenantID, user *internalv1.EtcdUser) error {
	for _, key := range KeysOf(user) {
		r, err := store.Read(ctx, c.store, key, &internalv1.EtcdNameRecord{})
		if err != nil {
			return err
		}
		if other := r.Message.GetTenant(); other != "" && other != string(tenant) {
			_, name, _ := strings.Cut(key, "/")
			return etcdStateError("delete that user first, or restore without the user (`--api-keys new`)",
				"the etcd user, role or prefix %q of the backup belongs to the tenant %s", name, other)
		}
		t.Expect(key, r.Revision)
	}
	return nil
}

// RestoreEtcdUser adds writes to t that replace a tenant's etcd user with the user in its backup.
func (c *Users) RestoreEtcdUser(ctx context.Context, t *store.Txn, tenant tenancy.TenantID, backup, is *internalv1.TenantRecord) error {
	user := proto.CloneOf(backup.GetEtcdUser())
	if user == nil {
		return nil
	}
	if err := c.CheckEtcdNames(ctx, t, tenant, user); err != nil {
		return err
	}
	if id := is.GetEtcdUser().GetKeyId(); id != "" && id != user.GetKeyId() {
		r, err := c.store.ReadAPIKey(ctx, id)
		if err != nil {
			return err
		}
		if r.Exists() {
			tenants.RemoveAPIKey(t, tenant, id, c.clock.Now())
			is.ApiKeys = max(is.GetApiKeys(), 1) - 1
		}
	}
	if err := c.inheritRevocations(ctx, t, user); err != nil {
		return err
	}
	if is.GetEtcdUser().GetName() == user.GetName() {
		user.UsedCertificates = unionOf(user.GetUsedCertificates(), is.GetEtcdUser().GetUsedCertificates())
	}
	UpdateIndex(t, tenant, is.GetEtcdUser(), user)
	is.EtcdUser = user
	return nil
}
