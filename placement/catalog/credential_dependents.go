package catalog

import (
	"context"
	"slices"
	"strings"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// isUntracked reports whether the key was in use before API keys recorded their master key.
func (k *masterKey) isUntracked() bool { return k.info.GetCreateTimeMs() == 0 }

// AWSDependents returns a page of the unexpired API keys whose AWS access key depends on an old or missing master key. next is
// empty on the last page.
func (c *credentialCatalog) AWSDependents(ctx context.Context, after string) (list []*adminv1.KeyDependent, next string, err error) {
	ring, err := c.readKeyring(ctx)
	if err != nil {
		return nil, "", err
	}
	keys := ring.keys[kindAWS]
	var untracked []string
	for i, k := range keys {
		if i > 0 && k.isUntracked() {
			untracked = append(untracked, k.id)
		}
	}
	more, err := store.ListAs(ctx, c.store, store.Span{Prefix: store.APIKeyKey(""), After: after, Limit: store.PageMax}, func(id string, r store.Record[*internalv1.APIKeyRecord]) error {
		next = id
		master, expire := r.Message.GetAwsMasterKeyId(), r.Message.GetExpireTimeMs()
		d := &adminv1.KeyDependent{Tenant: r.Message.GetTenant(), Credential: "API key " + id, Advice: "replace it with 'flotilla key rotate --aws'"}
		switch i := slices.IndexFunc(keys, func(k *masterKey) bool { return k.id == master }); {
		case expire != 0 && expire <= ring.nowMS:
			return nil
		case r.Message.AwsMasterKeyId == nil && (len(untracked) > 0 || ring.untrackedLost):
			d.KeyIds, d.Advice = untracked, "if it has an AWS access key, "+d.GetAdvice()
		case master == "" || i == 0:
			return nil
		case i > 0:
			d.KeyIds = []string{master}
		}
		if r.Message.GetReplacedBy() != "" {
			d.Advice = "it was replaced: revoke it, or wait until it expires"
		}
		list = append(list, d)
		return nil
	})
	if !more {
		next = ""
	}
	return list, next, err
}

// SSOTenants returns a page of the tenants that have a single sign-on provider. next is empty on the last page.
func (c *ssoCatalog) SSOTenants(ctx context.Context, after string) (list []tenancy.TenantID, next string, err error) {
	const limit = 100 // the records can be large
	more, err := store.ListAs(ctx, c.store, store.Span{Prefix: store.IssuersPrefix, After: after, Limit: limit}, func(name string, r store.Record[*internalv1.IssuersRecord]) error {
		if next = name; r.Message.GetSso().GetProvider() != nil {
			list = append(list, tenancy.TenantID(name))
		}
		return nil
	})
	if !more {
		next = ""
	}
	return list, next, err
}

// ReencryptSSO edits a provider's encrypted client secret, and keeps the version of the settings. edit reports whether it has
// changed the record, and may run several times. It is not called if there is no provider.
func (c *ssoCatalog) ReencryptSSO(ctx context.Context, tenant tenancy.TenantID, edit func(*internalv1.SSORecord) bool) error {
	return store.ChangeOne(ctx, c.store, ssoKey(tenant), func(r store.Record[*internalv1.IssuersRecord]) (bool, error) {
		return r.Message.GetSso().GetProvider() != nil && edit(r.Message.GetSso()), nil
	})
}

// StoredNamespace is a namespace whose data is in this cluster.
type StoredNamespace struct {
	Tenant tenancy.TenantID
	Name   string
	ID     tenancy.NamespaceID
	Asleep bool
}

// StoredNamespaces returns a page of the namespaces of all tenants. after and next have the form TENANT/NAMESPACE, and next is
// empty on the last page.
func (c *namespaceCatalog) StoredNamespaces(ctx context.Context, after string) (list []StoredNamespace, next string, err error) {
	more, err := store.ListAs(ctx, c.store, store.Span{Prefix: store.NamespacesPrefix, After: after, Limit: store.PageMax}, func(key string, r store.Record[*internalv1.NamespaceRecord]) error {
		next = key
		if tenant, name, _ := strings.Cut(key, "/"); r.Message.GetElsewhere() == nil && !r.Message.GetLost() {
			list = append(list, StoredNamespace{tenancy.TenantID(tenant), name, tenancy.NamespaceID(r.Message.GetId()), r.Message.GetAsleep()})
		}
		return nil
	})
	if !more {
		next = ""
	}
	return list, next, err
}
