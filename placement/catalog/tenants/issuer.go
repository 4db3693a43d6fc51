package tenants

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

const (
	// issuersMax bounds the issuers of a tenant.
	issuersMax = 16
	// issuersBytesMax limits the size of a tenant's issuer record, which is written and cached as a whole.
	issuersBytesMax = 512 << 10
)

// Issuers lists a tenant's trusted issuers by name, at a catalog revision. Values are shared and must not be
// modified.
type Issuers struct {
	List     []*flotillav1.Issuer
	Revision uint64
	keeping  []string
	SSO      *internalv1.SSORecord
}

// KeepsNamespaces reports whether an issuer's tokens, and credentials created with them, are barred from deleting
// namespaces.
func (i *Issuers) KeepsNamespaces(name string) bool { return slices.Contains(i.keeping, name) }

// Issuers looks up a tenant's issuers, using the cache. The list is empty for an unknown tenant.
func (c *Credentials) Issuers(ctx context.Context, tenant tenancy.TenantID) (*Issuers, error) {
	key := store.IssuersKey(tenant)
	value, err := c.store.Lookup(ctx, key, func(ctx context.Context, as shards.Consistency) (any, error) {
		r, err := store.ReadAs(ctx, c.store, as, key, &internalv1.IssuersRecord{})
		return &Issuers{List: r.Message.GetIssuers(), Revision: r.Revision, keeping: r.Message.GetKeepingNamespaces(), SSO: r.Message.GetSso()}, err
	})
	if err != nil {
		return nil, err
	}
	found, _ := value.(*Issuers)
	return found, nil
}

// ListIssuers returns a tenant's issuers. The read is linearizable unless the system shard is unreachable (K2).
func (c *Credentials) ListIssuers(ctx context.Context, tenant tenancy.TenantID) ([]*flotillav1.Issuer, error) {
	if !c.store.Freshness.Unreachable.Load() {
		return c.currentIssuers(ctx, tenant)
	}
	cached, err := c.Issuers(ctx, tenant)
	if err != nil {
		return nil, err
	}
	return cached.List, nil
}

func (c *Credentials) currentIssuers(ctx context.Context, tenant tenancy.TenantID) ([]*flotillav1.Issuer, error) {
	r, err := store.Read(ctx, c.store, store.IssuersKey(tenant), &internalv1.IssuersRecord{})
	return r.Message.GetIssuers(), err
}

// HasIssuer reports whether a tenant has an issuer with this name. A negative result is linearizable.
func (c *Credentials) HasIssuer(ctx context.Context, tenant tenancy.TenantID, name string) (bool, error) {
	named := func(i *flotillav1.Issuer) bool { return i.GetName() == name }
	if cached, err := c.Issuers(ctx, tenant); err != nil || slices.ContainsFunc(cached.List, named) {
		return err == nil, err
	}
	current, err := c.currentIssuers(ctx, tenant)
	return slices.ContainsFunc(current, named), err
}

// SetIssuer creates or replaces an issuer. For keeps, see Issuers.KeepsNamespaces. Unless version is nil, it must be the current
// IssuerVersion. It returns tenancy.ErrTenantNotFound, a *tenancy.QuotaError, or an error from tenancy.ParsePermissions.
func (c *Credentials) SetIssuer(ctx context.Context, tenant tenancy.TenantID, issuer *flotillav1.Issuer, keeps bool, version *uint64) error {
	details, err := describeIssuer(issuer, keeps)
	if err != nil {
		return err
	}
	return c.alterIssuers(ctx, tenant, issuer.GetName(), details, func(r *internalv1.IssuersRecord) error {
		if err := checkIssuerVersion(r, issuer.GetName(), version); err != nil {
			return err
		}
		at, found := slices.BinarySearchFunc(r.GetIssuers(), issuer.GetName(), func(i *flotillav1.Issuer, name string) int { return strings.Compare(i.GetName(), name) })
		switch {
		case found && keeps && proto.Equal(r.GetIssuers()[at], issuer):
			return nil // an unchanged issuer keeps its current restriction
		case found:
			r.Issuers[at] = proto.CloneOf(issuer)
		case len(r.GetIssuers()) >= issuersMax:
			return &tenancy.QuotaError{Limit: "issuers", Value: issuersMax}
		default:
			r.Issuers = slices.Insert(r.GetIssuers(), at, proto.CloneOf(issuer))
		}
		r.KeepingNamespaces = without(r.GetKeepingNamespaces(), issuer.GetName())
		if keeps {
			r.KeepingNamespaces = append(r.KeepingNamespaces, issuer.GetName())
		}
		return nil
	})
}

func checkIssuerVersion(r *internalv1.IssuersRecord, name string, expected *uint64) error {
	var current *flotillav1.Issuer
	for _, issuer := range r.GetIssuers() {
		if issuer.GetName() == name {
			current = issuer
		}
	}
	return checkVersion("the issuer", expected, IssuerVersion(current))
}

func without(names []string, name string) []string {
	return slices.DeleteFunc(names, func(n string) bool { return n == name })
}

// DeleteIssuer deletes an issuer, with the same precondition as SetIssuer. It returns tenancy.ErrTenantNotFound or ErrIssuerNotFound.
func (c *Credentials) DeleteIssuer(ctx context.Context, tenant tenancy.TenantID, name string, version *uint64) error {
	return c.alterIssuers(ctx, tenant, name, []string{"issuer deleted"}, func(r *internalv1.IssuersRecord) error {
		if err := checkIssuerVersion(r, name, version); err != nil {
			return err
		}
		if !hasIssuer(r, name) {
			return ErrIssuerNotFound
		}
		RemoveIssuer(r, name)
		return nil
	})
}

func hasIssuer(r *internalv1.IssuersRecord, name string) bool {
	return slices.ContainsFunc(r.GetIssuers(), func(i *flotillav1.Issuer) bool { return i.GetName() == name })
}

// RemoveIssuer removes an issuer from a record, with everything that is stored about it.
func RemoveIssuer(r *internalv1.IssuersRecord, name string) {
	r.Issuers = slices.DeleteFunc(r.GetIssuers(), func(i *flotillav1.Issuer) bool { return i.GetName() == name })
	r.KeepingNamespaces = without(r.GetKeepingNamespaces(), name)
	delete(r.GetPeople(), name)
}

// setIssuerPerson records who has last set an issuer. Setting it unchanged is therefore a way to take it over.
func setIssuerPerson(r *internalv1.IssuersRecord, name, person string) {
	if person == "" || !hasIssuer(r, name) {
		delete(r.GetPeople(), name)
		return
	}
	if r.People == nil {
		r.People = make(map[string]string)
	}
	r.People[name] = person
}

// alterIssuers edits a tenant's issuers and writes an audit log entry, unless the edit changes nothing.
func (c *Credentials) alterIssuers(ctx context.Context, tenant tenancy.TenantID, name string, details []string, how func(*internalv1.IssuersRecord) error) error {
	return store.RetryConflicts(ctx, func() error {
		owner, err := c.store.RequireTenant(ctx, tenant)
		if err != nil {
			return err
		}
		r, err := store.Read(ctx, c.store, store.IssuersKey(tenant), &internalv1.IssuersRecord{})
		if err != nil {
			return err
		}
		before := proto.CloneOf(r.Message)
		if err := how(r.Message); err != nil {
			return err
		}
		person, err := c.personBehind(ctx)
		if err != nil {
			return err
		}
		if setIssuerPerson(r.Message, name, person); proto.Equal(before, r.Message) {
			return nil
		}
		if proto.Size(r.Message)-proto.Size(r.Message.GetSso()) > issuersBytesMax {
			return &tenancy.QuotaError{Limit: "bytes of all issuers", Value: issuersBytesMax}
		}
		var t store.Txn
		t.Expect(store.TenantKey(tenant), owner.Revision) // conflict with the tenant's removal
		t.Replace(store.IssuersKey(tenant), r.Revision, r.Message)
		return c.audit.Commit(ctx, &t, rules.RefOf(tenant, owner.Message), name, details...)
	})
}

// ErrIssuerNotFound means that the tenant has no issuer with this name.
var ErrIssuerNotFound = &refusal.Error{
	Reason: flotillav1.Reason_REASON_ISSUER_NOT_FOUND, Code: codes.NotFound,
	Message: "the tenant has no issuer with this name",
	Advice:  "list the tenant's issuers",
}
