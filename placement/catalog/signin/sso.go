package signin

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/internal/clock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// Providers stores single sign-on providers and sessions. In all its methods, an empty tenant means the operators.
type Providers struct {
	store       *store.Store
	clock       *clock.Clock
	audit       *audit.Writer
	credentials *tenants.Credentials
}

// NewProviders creates the Providers from the parts of the catalog that it uses.
func NewProviders(st *store.Store, clk *clock.Clock, auditor *audit.Writer, credentials *tenants.Credentials) *Providers {
	return &Providers{store: st, clock: clk, audit: auditor, credentials: credentials}
}

// ssoKey is the key of the IssuersRecord with a provider. Sharing the record with a tenant's issuers makes the
// provider part of the tenant's backups and moves.
func ssoKey(tenant tenancy.TenantID) string {
	if tenant == "" {
		return store.OperatorIssuersKey
	}
	return store.IssuersKey(tenant)
}

// SSO looks up the single sign-on settings, using the cache. The result may be nil, and must not be modified.
func (c *Providers) SSO(ctx context.Context, tenant tenancy.TenantID) (*internalv1.SSORecord, error) {
	if tenant != "" {
		issuers, err := c.credentials.Issuers(ctx, tenant)
		if err != nil {
			return nil, err
		}
		return issuers.SSO, nil
	}
	value, err := c.store.Lookup(ctx, store.OperatorIssuersKey, func(ctx context.Context, as shards.Consistency) (any, error) {
		r, err := store.ReadAs(ctx, c.store, as, store.OperatorIssuersKey, &internalv1.IssuersRecord{})
		return r.Message.GetSso(), err
	})
	found, _ := value.(*internalv1.SSORecord)
	return found, err
}

// ReadSSO is like SSO, but linearizable.
func (c *Providers) ReadSSO(ctx context.Context, tenant tenancy.TenantID) (*internalv1.SSORecord, error) {
	r, err := store.Read(ctx, c.store, ssoKey(tenant), &internalv1.IssuersRecord{})
	return r.Message.GetSso(), err
}

// ChangeSSO edits the single sign-on settings, and returns their version. It maintains the version and the
// registration, and deletes all sessions if the issuer or client ID changes.
func (c *Providers) ChangeSSO(ctx context.Context, tenant tenancy.TenantID, edit func(*internalv1.SSORecord) error) (version uint64, err error) {
	err = store.RetryConflicts(ctx, func() error {
		var t store.Txn
		owner, err := c.expectOwner(ctx, &t, tenant)
		if err != nil {
			return err
		}
		r, err := store.Read(ctx, c.store, ssoKey(tenant), &internalv1.IssuersRecord{})
		if err != nil {
			return err
		}
		before := &internalv1.SSORecord{}
		proto.Merge(before, r.Message.GetSso())
		after := proto.CloneOf(before)
		version = before.GetVersion()
		if err := edit(after); err != nil || proto.Equal(before, after) {
			return err
		}
		for _, role := range after.GetProvider().GetRoles() {
			permissions, _ := tenancy.ParsePermissions(role.GetPermissions()) // the caller has validated them
			if err := c.store.RequireLevel(ctx, machine.LevelOfActions(permissions)); err != nil {
				return err
			}
		}
		if was, is := before.GetProvider(), after.GetProvider(); was.GetIssuer() != is.GetIssuer() || was.GetClientId() != is.GetClientId() {
			after.Registration = rand.Text()
			ids, err := c.store.Names(ctx, store.Span{Prefix: store.SessionPrefix(tenant)})
			if err != nil {
				return err
			}
			for _, id := range ids {
				t.Remove(store.SessionKey(tenant, id))
			}
		}
		version++
		after.Version, r.Message.Sso = version, after
		t.Replace(ssoKey(tenant), r.Revision, r.Message)
		return c.audit.Commit(ctx, &t, owner, "sso", describeSSO("", before, after)...)
	})
	return version, err
}

// expectOwner makes t conflict with the tenant's removal, and returns the tenant for the audit log.
func (c *Providers) expectOwner(ctx context.Context, t *store.Txn, tenant tenancy.TenantID) (tenancy.TenantRef, error) {
	if tenant == "" {
		return tenancy.TenantRef{}, nil
	}
	owner, err := c.store.RequireTenant(ctx, tenant)
	t.Expect(store.TenantKey(tenant), owner.Revision)
	return rules.RefOf(tenant, owner.Message), err
}

// restoreOperatorSSO restores the operators' provider, unless the cluster has ever had one.
func (c *Operators) restoreOperatorSSO(ctx context.Context, backup *internalv1.SSORecord) error {
	if backup.GetProvider() == nil {
		return nil
	}
	return store.RetryConflicts(ctx, func() error {
		r, err := store.Read(ctx, c.store, store.OperatorIssuersKey, &internalv1.IssuersRecord{})
		if err != nil || r.Exists() {
			return err
		}
		var t store.Txn
		t.Replace(store.OperatorIssuersKey, 0, &internalv1.IssuersRecord{Sso: backup})
		return c.audit.Commit(ctx, &t, tenancy.TenantRef{}, "sso", describeSSO("restored: ", nil, backup)...)
	})
}

// describeSSO lists the settings and roles that a change affects. Each detail starts with prefix.
func describeSSO(prefix string, before, after *internalv1.SSORecord) (details []string) {
	was, is := before.GetProvider(), after.GetProvider()
	if is == nil {
		return []string{prefix + "single sign-on provider deleted"}
	}
	var changes []string
	for _, role := range is.GetRoles() {
		if !slices.ContainsFunc(was.GetRoles(), func(r *flotillav1.SSORole) bool { return proto.Equal(r, role) }) {
			changes = append(changes, describeRole(role))
		}
	}
	for _, role := range was.GetRoles() {
		if !slices.ContainsFunc(is.GetRoles(), func(r *flotillav1.SSORole) bool { return r.GetName() == role.GetName() }) {
			changes = append(changes, "role "+role.GetName()+" deleted")
		}
	}
	if !slices.Equal(before.GetClientSecret(), after.GetClientSecret()) {
		changes = append(changes, "client secret set")
	}
	if was.GetNameClaim() != is.GetNameClaim() {
		changes = append(changes, fmt.Sprintf("name claim %q", is.GetNameClaim()))
	}
	if !proto.Equal(was.GetSessionLifetime(), is.GetSessionLifetime()) {
		changes = append(changes, "sessions last "+is.GetSessionLifetime().AsDuration().String())
	}
	if !slices.Equal(was.GetScopes(), is.GetScopes()) {
		changes = append(changes, fmt.Sprintf("scopes %q", is.GetScopes()))
	}
	if omitted := is.GetCompatibility().GetOmitScopes(); !slices.Equal(was.GetCompatibility().GetOmitScopes(), omitted) {
		changes = append(changes, fmt.Sprintf("omitted scopes %q", omitted))
	}
	if skip := is.GetCompatibility().GetSkipUserinfo(); skip != was.GetCompatibility().GetSkipUserinfo() {
		changes = append(changes, fmt.Sprintf("skip UserInfo: %t", skip))
	}
	heading := fmt.Sprintf("%ssingle sign-on provider set: %s, client %s",
		prefix, audit.Truncate(is.GetIssuer(), audit.ItemBytesMax), audit.Truncate(strconv.Quote(is.GetClientId()), audit.ItemBytesMax))
	return audit.SplitDetail(heading, ": ", changes, "")
}

func describeRole(role *flotillav1.SSORole) string {
	var claims []string
	for _, name := range slices.Sorted(maps.Keys(role.GetClaims())) {
		claims = append(claims, fmt.Sprintf("%q=%q", name, role.GetClaims()[name]))
	}
	grants := role.GetOperatorRole()
	if permissions, err := tenancy.ParsePermissions(role.GetPermissions()); grants == "" && err == nil {
		grants = tenants.DescribePermissions(permissions)
	}
	return fmt.Sprintf("role %s: %s grants %s", role.GetName(), audit.JoinTruncated(claims, " and ", audit.ItemBytesMax/3), grants)
}

// SSOTenants returns a page of the tenants that have a single sign-on provider. next is empty on the last page.
func (c *Providers) SSOTenants(ctx context.Context, after string) (list []tenancy.TenantID, next string, err error) {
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
func (c *Providers) ReencryptSSO(ctx context.Context, tenant tenancy.TenantID, edit func(*internalv1.SSORecord) bool) error {
	return store.ChangeOne(ctx, c.store, ssoKey(tenant), func(r store.Record[*internalv1.IssuersRecord]) (bool, error) {
		return r.Message.GetSso().GetProvider() != nil && edit(r.Message.GetSso()), nil
	})
}
