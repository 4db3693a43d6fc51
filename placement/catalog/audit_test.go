package catalog_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
)

func TestAudit(t *testing.T) {
	t.Parallel()
	c, clock := newTimed(t)
	begin := clock.Now()
	act := audit.Act{Actor: "operator:eve", Address: "192.0.2.1:4000", Procedure: "AdminService.SuspendTenant", RequestID: "id-1"}
	ctx := audit.WithAct(t.Context(), act)
	newTimedTenant(t, c, "acme")
	refused := c.CreateTenants(ctx, []tenants.NewTenant{{ID: "acme"}})
	require.Error(t, refused[0].Err)
	made := c.CreateTenants(t.Context(), []tenants.NewTenant{{ID: "acme-b"}})
	require.NoError(t, made[0].Err)
	clock.move(time.Hour)
	_, err := c.SuspendTenant(ctx, "acme")
	require.NoError(t, err)
	list := func(f audit.Filter) ([]string, string) {
		t.Helper()
		f.Limit = max(f.Limit, 1)
		entries, next, err := c.ListAudit(t.Context(), f)
		require.NoError(t, err)
		var subjects []string
		for _, e := range entries {
			require.True(t, audit.ValidID(e.GetId()))
			subjects = append(subjects, e.GetSubject()+": "+e.GetDetail())
		}
		return subjects, next
	}
	all, next := list(audit.Filter{Limit: 100})
	require.Len(t, all, 3)
	require.Empty(t, next)
	require.Equal(t, "acme: suspended", all[0], "the newest first")
	first, next := list(audit.Filter{})
	require.Equal(t, all[:1], first)
	rest, next := list(audit.Filter{Before: next, Limit: 100})
	require.Equal(t, all[1:], rest)
	require.Empty(t, next)
	ofTenant, _ := list(audit.Filter{Tenant: "acme-b", Limit: 100})
	require.Equal(t, []string{"acme-b: created with the plan standard"}, ofTenant)
	ofEve, _ := list(audit.Filter{Actor: "operator:eve", Limit: 100})
	require.Equal(t, all[:1], ofEve)
	both, _ := list(audit.Filter{Actor: "operator:eve", Tenant: "acme-b", Limit: 100})
	require.Empty(t, both)
	since, _ := list(audit.Filter{Since: begin.Add(time.Hour), Limit: 100})
	require.Equal(t, all[:1], since)
	since, _ = list(audit.Filter{Since: begin, Limit: 100})
	require.Equal(t, all, since)
	since, _ = list(audit.Filter{Since: begin.Add(time.Hour + time.Millisecond), Limit: 100})
	require.Empty(t, since)

	entries, _, err := c.ListAudit(t.Context(), audit.Filter{Limit: 1})
	require.NoError(t, err)
	e := entries[0]
	got := audit.Act{Actor: e.GetActor(), Address: e.GetAddress(), Procedure: e.GetAct(), RequestID: e.GetRequestId()}
	require.Equal(t, act, got)
	require.Equal(t, "acme", e.GetTenant())
	require.Equal(t, clock.Now().UTC(), e.GetTime().AsTime())
}

// lastDetail returns the detail text of the newest audit log entry.
func lastDetail(t *testing.T, c *catalog.Catalog) string {
	t.Helper()
	entries, _, err := c.ListAudit(t.Context(), audit.Filter{Limit: 1})
	require.NoError(t, err)
	require.LessOrEqual(t, len(entries[0].GetDetail()), 1<<10)
	return entries[0].GetDetail()
}

// detailsSince concatenates the detail texts of a subject's audit log entries, starting at the given time.
func detailsSince(t *testing.T, c *catalog.Catalog, since time.Time, subject string) (joined string) {
	t.Helper()
	entries, _, err := c.ListAudit(t.Context(), audit.Filter{Since: since, Subject: subject, Limit: 100})
	require.NoError(t, err)
	for _, entry := range entries {
		require.False(t, len(entries) > 1 && !strings.HasSuffix(entry.GetDetail(), fmt.Sprintf(" of %d)", len(entries))), entry.GetDetail())
		joined += entry.GetDetail()
	}
	return joined
}

// An audit log entry stays short even for an API key with many permissions.
func TestAuditDetailsAreShort(t *testing.T) {
	t.Parallel()
	c, clock := newTimed(t)
	newTimedTenant(t, c, "acme")
	clock.move(time.Millisecond)
	long := tenancy.Permission{Actions: tenancy.ActionRead, Prefix: []byte(strings.Repeat("\u20ac", 1000))}
	_, err := c.CreateAPIKey(t.Context(), tenants.APIKey{ID: "k2", Tenant: "acme", Permissions: tenancy.Permissions{long}})
	require.NoError(t, err)
	require.True(t, strings.HasSuffix(lastDetail(t, c), "\u20ac..."))

	clock.move(time.Millisecond)
	many := tenancy.Permissions{long}
	for range 49 {
		many = append(many, tenancy.Permission{Actions: tenancy.ActionRead, Namespace: strings.Repeat("n", 60)})
	}
	_, err = c.CreateAPIKey(t.Context(), tenants.APIKey{ID: "k3", Tenant: "acme", Permissions: many, Expire: clock.Now().Add(time.Hour)})
	require.NoError(t, err)
	require.Regexp(t, ", and 4[0-9] more, expires 2027-01-15T09:00:00Z$", lastDetail(t, c))
}

func TestAuditLogNamesAPIKeys(t *testing.T) {
	t.Parallel()
	c, clock := newTimed(t)
	newTimedTenant(t, c, "acme")
	reads := tenancy.Permissions{{Actions: tenancy.ActionRead}}
	logs := func(want string, err error) {
		t.Helper()
		require.NoError(t, err)
		require.Equal(t, want, lastDetail(t, c))
		clock.move(time.Millisecond)
	}
	clock.move(time.Millisecond)
	_, err := c.CreateAPIKey(t.Context(), tenants.APIKey{ID: "k", Tenant: "acme", Description: "billing", Permissions: reads})
	logs(`API key "billing" created: allows read in every namespace`, err)
	_, err = c.UpdateAPIKey(t.Context(), "acme", &flotillav1.UpdateAPIKeyRequest{Id: "k", Description: new("a\"b\n")})
	logs(`API key "billing" description set to "a\"b\n"`, err)
	logs(`API key "a\"b\n" revoked`, c.RevokeAPIKey(t.Context(), "acme", "k"))
	_, err = c.CreateAPIKey(t.Context(), tenants.APIKey{ID: "long", Tenant: "acme", Description: strings.Repeat("\x00", 256), Permissions: reads})
	logs(`API key "`+strings.Repeat(`\x00`, 61)+`..." created: allows read in every namespace`, err)
}

func TestAuditLogListsLimitOverrides(t *testing.T) {
	t.Parallel()
	c, clock := newTimed(t)
	newTimedTenant(t, c, "acme")
	for _, test := range []struct {
		own  *flotillav1.Limits
		want string
	}{{nil, "none"}, {&flotillav1.Limits{KeysMax: 7, LeasesMax: 3}, "leases_max=3 keys_max=7"}} {
		clock.move(time.Millisecond)
		_, err := c.SetTenantLimits(t.Context(), "acme", tenants.LimitsUpdate{Own: test.own, Weight: new(uint32(2))})
		require.NoError(t, err)
		require.Contains(t, lastDetail(t, c), ", limit overrides: "+test.want+", weight 2")
	}
}

// An API key that has all permissions is logged as unrestricted. It does not matter how those permissions were specified.
func TestAuditLogDescribesAPIKeyPermissions(t *testing.T) {
	t.Parallel()
	c, clock := newTimed(t)
	newTimedTenant(t, c, "acme")
	reads := tenancy.Permission{Actions: tenancy.ActionRead, Namespace: "default", Prefix: []byte("a/")}
	for id, test := range map[string]struct {
		permissions tenancy.Permissions
		told        string
	}{
		"none":      {nil, "everything"},
		"full":      {tenancy.FullAccess(), "everything"},
		"also-full": {append(tenancy.Permissions{reads}, tenancy.FullAccess()...), "everything"},
		"part":      {tenancy.Permissions{reads}, `read in "default" under "a/"`},
		"admin":     {tenancy.Permissions{reads, {Actions: tenancy.ActionAdmin}}, `admin in every namespace, read in "default" under "a/"`},
		"namespace": {
			tenancy.Permissions{{Actions: tenancy.AllActions &^ tenancy.ActionAdmin, Namespace: "default"}},
			`read|write|watch|lease|lock|queue-send|queue-receive|service-register|service-resolve|config-publish|config-read|work-group in "default"`,
		},
	} {
		clock.move(time.Millisecond)
		_, err := c.CreateAPIKey(t.Context(), tenants.APIKey{ID: id, Tenant: "acme", Permissions: test.permissions})
		require.NoError(t, err)
		require.Equal(t, "API key created: allows "+test.told, lastDetail(t, c), id)
	}
}

// TestAuditOfIssuers checks that the audit log entry for an OIDC issuer lists the identities that the issuer accepts, and their
// permissions.
func TestAuditOfIssuers(t *testing.T) {
	t.Parallel()
	c, clock := newTimed(t)
	newTimedTenant(t, c, "acme")
	issuer := &flotillav1.Issuer{Name: "ci", Issuer: "https://ci.example", Audience: "flotilla:acme"}
	set := func() string {
		t.Helper()
		clock.move(time.Millisecond)
		require.NoError(t, c.SetIssuer(t.Context(), "acme", issuer, false, nil))
		return detailsSince(t, c, clock.Now(), "ci")
	}
	rule := func(claims map[string]string, permissions ...tenancy.Permission) *flotillav1.IssuerRule {
		return &flotillav1.IssuerRule{Claims: claims, Permissions: tenancy.Permissions(permissions).Proto()}
	}
	issuer.Rules = []*flotillav1.IssuerRule{
		rule(map[string]string{"sub": "repo:acme/web:*", "ref": "main"}, tenancy.Permission{Actions: tenancy.ActionRead | tenancy.ActionWrite, Namespace: "deploys"}),
		rule(map[string]string{"groups": "sre"}, tenancy.Permission{Actions: tenancy.ActionAdmin}),
	}
	require.Equal(t, `issuer set: https://ci.example for "flotilla:acme", keys fetched: `+
		`"ref"="main" and "sub"="repo:acme/web:*" allows read|write in "deploys"; "groups"="sre" allows admin in every namespace`, set())

	issuer.Jwks = `{"keys":"of-the-issuer"}`
	issuer.Issuer += "/" + strings.Repeat("p", 490)
	issuer.Audience += ":" + strings.Repeat("a", 490)
	for i := range 14 {
		claims := make(map[string]string)
		for j := range 16 {
			claims[fmt.Sprintf("claim-%02d", j)] = strings.Repeat("v", 500)
		}
		issuer.Rules = append(issuer.Rules, rule(claims, tenancy.Permission{Actions: tenancy.ActionRead, Prefix: []byte(fmt.Sprintf("%d/%s", i, strings.Repeat("x", 400)))}))
	}
	detail := set()
	require.Contains(t, detail, ", keys provided: ")
	require.NotContains(t, detail, "of-the-issuer")
	for i := range 14 {
		require.Contains(t, detail, fmt.Sprintf(`and 15 more allows read in every namespace under "%d/xx`, i))
	}
}

// The audit log must list every address range and role that is granted. If long lists were truncated, a caller could hide a grant by
// listing it after many harmless items.
func TestAuditLogListsEveryGrantedAddressRangeAndRole(t *testing.T) {
	t.Parallel()
	c, clock := newTimed(t)
	ctx := t.Context()
	newTimedTenant(t, c, "acme")
	require.NoError(t, errorOf(c.CreateAPIKey(ctx, tenants.APIKey{ID: "key", Tenant: "acme"})))
	for keyID, subject := range map[string]string{"": "acme", "key": "key"} {
		var previous []string
		for round := range 2 {
			var ranges []string
			for i := range allowlist.RangesMax {
				ranges = append(ranges, fmt.Sprintf("2001:db8:ffff:ffff:ffff:ffff:%x:%x/128", 0xf000+round, 0xf000+i))
			}
			list, err := allowlist.Parse(ranges)
			require.NoError(t, err)
			clock.move(time.Millisecond)
			require.NoError(t, c.SetAllowList(ctx, "acme", keyID, list, nil))
			logged := detailsSince(t, c, clock.Now(), subject)
			for _, changed := range append(previous, ranges...) {
				require.Contains(t, logged, changed)
			}
			previous = ranges
		}
	}

	provider := &flotillav1.SSOProvider{Issuer: "https://" + strings.Repeat("i", 500), ClientId: strings.Repeat(`"`, 256)}
	for i := range 32 {
		provider.Roles = append(provider.Roles, &flotillav1.SSORole{
			Name: fmt.Sprintf("%063d", i), Claims: map[string]string{"groups": strings.Repeat("g", 500)}, Permissions: tenancy.FullAccess().Proto(),
		})
	}
	clock.move(time.Millisecond)
	require.NoError(t, errorOf(c.ChangeSSO(ctx, "acme", func(r *internalv1.SSORecord) error {
		r.Provider, r.ClientSecret = provider, []byte("secret")
		return nil
	})))
	logged := detailsSince(t, c, clock.Now(), "sso")
	require.Equal(t, 32, strings.Count(logged, "grants everything"))
	require.Contains(t, logged, "client secret set")
}

// A request that changes nothing adds no entry to the audit log.
func TestNoOpsAreNotAudited(t *testing.T) {
	t.Parallel()
	c, clock := newTimed(t)
	ctx := t.Context()
	newTimedTenant(t, c, "acme")
	issuer := &flotillav1.Issuer{Name: "ci", Issuer: "https://ci.example", Audience: "flotilla:acme"}
	own := &flotillav1.Limits{KeysMax: 7}
	tenant := func(_ *tenants.Tenant, err error) error { return err }
	for _, step := range []struct {
		name    string
		do      func() error
		changes bool
	}{
		{"resume an active one", func() error { return tenant(c.ResumeTenant(ctx, "acme")) }, false},
		{"suspend", func() error { return tenant(c.SuspendTenant(ctx, "acme")) }, true},
		{"suspend again", func() error { return tenant(c.SuspendTenant(ctx, "acme")) }, false},
		{"resume", func() error { return tenant(c.ResumeTenant(ctx, "acme")) }, true},
		{"resume again", func() error { return tenant(c.ResumeTenant(ctx, "acme")) }, false},
		{"delete", func() error { return tenant(c.DeleteTenant(ctx, "acme", time.Hour)) }, true},
		{"resume a deleted one", func() error { return tenant(c.ResumeTenant(ctx, "acme")) }, true},
		{"limit", func() error { return tenant(c.SetTenantLimits(ctx, "acme", tenants.LimitsUpdate{Own: own})) }, true},
		{"limit again", func() error { return tenant(c.SetTenantLimits(ctx, "acme", tenants.LimitsUpdate{Own: own})) }, false},
		{"set an issuer", func() error { return c.SetIssuer(ctx, "acme", issuer, false, nil) }, true},
		{"set it again", func() error { return c.SetIssuer(ctx, "acme", issuer, false, nil) }, false},
	} {
		begin := clock.Now()
		clock.move(time.Second)
		require.NoError(t, step.do(), step.name)
		entries, _, err := c.ListAudit(ctx, audit.Filter{Since: begin.Add(time.Millisecond), Limit: 10})
		require.NoError(t, err)
		if !step.changes {
			require.Empty(t, entries, step.name)
			continue
		}
		require.Len(t, entries, 1, step.name)
	}
	after, err := c.ResumeTenant(ctx, "acme")
	require.NoError(t, err)
	require.Equal(t, tenants.Active, after.State, "a no-op returns the tenant's current state")
	require.Equal(t, uint64(7), after.Own.GetKeysMax())
}
