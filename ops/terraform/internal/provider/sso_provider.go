package provider

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/hashicorp/terraform-plugin-framework-validators/listvalidator"
	"github.com/hashicorp/terraform-plugin-framework-validators/setvalidator"
	"github.com/hashicorp/terraform-plugin-framework-validators/stringvalidator"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema"
	"github.com/hashicorp/terraform-plugin-framework/schema/validator"
	"github.com/hashicorp/terraform-plugin-framework/types"

	"github.com/flotillakv/flotilla/ops/terraform/internal/api"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

type ssoProvider struct {
	Issuer              string       `tfsdk:"issuer"`
	ClientID            string       `tfsdk:"client_id"`
	ClientSecret        types.String `tfsdk:"client_secret_wo"`
	ClientSecretVersion types.Int64  `tfsdk:"client_secret_wo_version"`
	Scopes              []string     `tfsdk:"scopes"`
	NameClaim           string       `tfsdk:"name_claim"`
	SessionLifetime     types.String `tfsdk:"session_lifetime"`
	Roles               []ssoRole    `tfsdk:"roles"`
	// Compatibility is nil if the settings are not managed, as in configurations for older versions.
	Compatibility *ssoCompatibility `tfsdk:"compatibility"`
	Version       uint64            `tfsdk:"version"`
}

type ssoCompatibility struct {
	SkipUserInfo bool     `tfsdk:"skip_userinfo"`
	OmitScopes   []string `tfsdk:"omit_scopes"`
}

type ssoRole struct {
	Name        string            `tfsdk:"name"`
	Claims      map[string]string `tfsdk:"claims"`
	Permissions []permission      `tfsdk:"permissions"`
}

const (
	nameClaimDefault       = "email"
	sessionLifetimeDefault = "12h"

	sessionLifetimeMin   = 15 * time.Minute
	sessionLifetimeMax   = 30 * day
	ssoIssuerBytesMax    = 512
	ssoWordBytesMax      = 256
	clientSecretBytesMax = 1 << 10
	scopesMax            = 16
	rolesMax             = 32
)

func (*ssoProvider) collection() (string, comparison) {
	return "roles", equivalence[[]ssoRole](sameRoles).keeps
}

func (*ssoProvider) schema() schema.Schema {
	role := ruleAttributes()
	role["name"] = requiredArgument("The role's name.")
	nameClaim := stringArgument("The claim that names a person in the audit log.", nameClaimDefault)
	nameClaim.Validators = notEmpty()
	omitted := setArgument("The default scopes that are not requested: `email`, `profile` or `offline_access`.")
	omitted.Validators = append(omitted.Validators, setvalidator.ValueStringsAre(stringvalidator.OneOf("email", "profile", "offline_access")))
	return schema.Schema{
		Description: "The OpenID Connect provider through which the tenant's people sign in. Import ID: `tenant`.",
		Attributes: map[string]schema.Attribute{
			"issuer":                   requiredArgument("The provider's URL. A change revokes all sessions."),
			"client_id":                requiredArgument("The client ID. A change revokes all sessions."),
			"client_secret_wo":         schema.StringAttribute{Required: true, Sensitive: true, WriteOnly: true, Description: "The client secret.", Validators: notEmpty()},
			"client_secret_wo_version": schema.Int64Attribute{Required: true, Description: "Change it to send a new `client_secret_wo`."},
			"scopes":                   setArgument("Additional scopes, such as `groups`."),
			"name_claim":               nameClaim,
			"session_lifetime":         durationArgument("How long a session lasts.", sessionLifetimeDefault),
			"roles": schema.ListNestedAttribute{
				Description: "A person gets every role that matches.", Required: true, NestedObject: schema.NestedAttributeObject{Attributes: role},
				Validators: []validator.List{listvalidator.NoNullValues()},
			},
			"compatibility": schema.SingleNestedAttribute{
				Description: "Workarounds for some providers. If you omit it, the current workarounds are kept.", Optional: true,
				Attributes: map[string]schema.Attribute{
					"skip_userinfo": boolArgument("Takes claims only from the ID token."), "omit_scopes": omitted,
				},
			},
			"version": versionAttribute(),
		},
	}
}

func (*ssoProvider) identify(id string) error { return checkSingletonID(id) }

func (p *ssoProvider) check(_ context.Context, _ *api.Client, prior *ssoProvider) error {
	words := func(argument string, list ...string) error {
		invalid := slices.ContainsFunc(list, func(word string) bool {
			return len(word) > ssoWordBytesMax || strings.ContainsFunc(word, func(c rune) bool { return c <= ' ' || c > '~' })
		})
		return procedure.Require(!invalid, argument, "must be at most %d ASCII characters without spaces", ssoWordBytesMax)
	}
	secret := p.secretToSend(cmp.Or(prior, &ssoProvider{}))
	return cmp.Or(
		checkSSOIssuer(cmp.Or(p.Issuer, unknownURL)),
		words("client_id", p.ClientID), words("name_claim", p.NameClaim), words("scopes", p.Scopes...),
		procedure.Require(len(knownStrings(p.Scopes)) <= scopesMax, "scopes", "must contain at most %d names", scopesMax),
		procedure.CheckDuration("session_lifetime", durationOf(p.SessionLifetime), sessionLifetimeMin, sessionLifetimeMax),
		procedure.Require(len(secret) <= clientSecretBytesMax && !strings.ContainsFunc(secret, func(c rune) bool { return !unicode.IsPrint(c) }),
			"client_secret_wo", "must be one line of at most 1 KiB"),
		procedure.Require(len(p.Roles) <= rolesMax, "roles", "must contain at most %d roles", rolesMax),
		p.checkRoles(),
		procedure.Require(p.Compatibility == nil || !slices.ContainsFunc(knownStrings(p.Scopes), func(scope string) bool {
			return slices.Contains(p.Compatibility.OmitScopes, scope)
		}), "scopes", "cannot contain a scope that is in omit_scopes"),
	)
}

func checkSSOIssuer(text string) error {
	valid := false
	if at, err := url.Parse(text); err == nil && at.Hostname() != "" && at.User == nil {
		address, _ := netip.ParseAddr(at.Hostname()) // the zero address for a host name
		valid = at.Scheme == "https" || at.Scheme == "http" && (address.IsLoopback() || at.Hostname() == "localhost")
	}
	return procedure.Require(valid && len(text) <= ssoIssuerBytesMax && !strings.ContainsAny(text, "?# "),
		"issuer", "must be an https URL of at most %d bytes, without user, query or fragment", ssoIssuerBytesMax)
}

func (p *ssoProvider) checkRoles() error {
	var all []permission
	for i, role := range p.Roles {
		rule := role.rule().known()
		repeated := role.Name != "" && slices.ContainsFunc(p.Roles[:i], func(r ssoRole) bool { return r.Name == role.Name })
		innerStar := slices.ContainsFunc(slices.Collect(maps.Values(rule.Claims)), func(pattern string) bool {
			return strings.Contains(strings.TrimSuffix(pattern, "*"), "*")
		})
		err := cmp.Or(
			checkName("role", role.Name), auth.CheckClaims("roles", rule.Claims),
			procedure.Require(!repeated, "roles", "has two roles named %s", role.Name),
			procedure.Require(!innerStar, "roles", "can use * only at the end of a claim's value"),
		)
		if err != nil {
			return err
		}
		all = append(all, rule.Permissions...)
	}
	_, err := tenancy.ParseNewPermissions(permissionsOf(all)) // one person can have every role
	return err
}

func (p *ssoProvider) read(ctx context.Context, c *api.Client) error {
	response, err := c.SSO.GetSSOProvider(ctx, &flotillav1.GetSSOProviderRequest{})
	got := response.GetProvider()
	if got == nil {
		return cmp.Or(err, errNotFound)
	}
	p.Issuer, p.ClientID, p.Scopes = got.GetIssuer(), got.GetClientId(), stringSet(got.GetScopes())
	p.NameClaim, p.Version = cmp.Or(got.GetNameClaim(), nameClaimDefault), response.GetVersion()
	readDuration(&p.SessionLifetime, got.GetSessionLifetime(), sessionLifetimeDefault)
	roles := []ssoRole{}
	for _, role := range got.GetRoles() {
		roles = append(roles, ssoRole{Name: role.GetName(), Claims: role.GetClaims(), Permissions: readPermissions(role.GetPermissions())})
	}
	p.Roles = keepSpelling(p.Roles, roles, sameRoles)
	if p.Compatibility != nil {
		p.Compatibility = &ssoCompatibility{got.GetCompatibility().GetSkipUserinfo(), stringSet(got.GetCompatibility().GetOmitScopes())}
	}
	if response.GetNeedsClientSecret() {
		p.ClientSecretVersion = types.Int64Null() // the next apply sends it again
	}
	return nil
}

func (p *ssoProvider) create(ctx context.Context, c *api.Client) error {
	return p.update(ctx, c, &ssoProvider{})
}

func (p *ssoProvider) update(ctx context.Context, c *api.Client, prior *ssoProvider) error {
	req := &flotillav1.SetSSOProviderRequest{IfVersion: &prior.Version, Provider: &flotillav1.SSOProvider{
		Issuer: p.Issuer, ClientId: p.ClientID, Scopes: p.Scopes, NameClaim: p.NameClaim, SessionLifetime: durationOf(p.SessionLifetime),
	}}
	for _, role := range p.Roles {
		req.Provider.Roles = append(req.Provider.Roles, &flotillav1.SSORole{Name: role.Name, Claims: role.Claims, Permissions: permissionsOf(role.Permissions)})
	}
	if p.Compatibility != nil {
		req.Provider.Compatibility = &flotillav1.SSOCompatibility{SkipUserinfo: p.Compatibility.SkipUserInfo, OmitScopes: p.Compatibility.OmitScopes}
	}
	req.ClientSecret = p.secretToSend(prior)
	set, err := c.SSO.SetSSOProvider(ctx, req)
	p.Version = set.GetVersion()
	return err
}

func (p *ssoProvider) delete(ctx context.Context, c *api.Client) error {
	_, err := c.SSO.DeleteSSOProvider(ctx, &flotillav1.DeleteSSOProviderRequest{IfVersion: &p.Version})
	return err
}

// secretToSend returns "" if the server keeps its current secret.
func (p *ssoProvider) secretToSend(prior *ssoProvider) string {
	if p.Issuer == prior.Issuer && p.ClientID == prior.ClientID && !rotates(prior.ClientSecretVersion, p.ClientSecretVersion) {
		return ""
	}
	return api.TrimSecret(p.ClientSecret.ValueString())
}

func (r ssoRole) rule() issuerRule { return issuerRule{Claims: r.Claims, Permissions: r.Permissions} }
