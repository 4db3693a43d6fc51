package sso

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

const (
	providerBytesMax = 64 << 10
	secretBytesMax   = 1 << 10
	wordBytesMax     = 256
	scopesMax        = 16
	rolesMax         = 32
	lifetimeDefault  = 12 * time.Hour
	lifetimeMax      = 30 * 24 * time.Hour
)

func invalid(field, format string, args ...any) error {
	return &auth.InvalidIssuerError{Field: field, Message: fmt.Sprintf(format, args...)}
}

// checkProvider validates a provider, and fills in its defaults.
func checkProvider(tenant tenancy.TenantID, p *flotillav1.SSOProvider) error {
	lifetime := cmp.Or(p.GetSessionLifetime().AsDuration(), lifetimeDefault)
	switch {
	case p == nil || proto.Size(p) > providerBytesMax:
		return invalid("provider", "is required, and must be at most 64 KiB")
	case !secureURL(p.GetIssuer()) || strings.ContainsAny(p.GetIssuer(), "?# "):
		return invalid("issuer", "must be an https URL of at most 512 bytes, without user, query or fragment")
	case notWord(p.GetClientId()):
		return invalid("client_id", "must be 1 to 256 ASCII characters without spaces")
	case len(p.GetScopes()) > scopesMax || slices.ContainsFunc(p.GetScopes(), notWord):
		return invalid("scopes", "must be at most 16 names without spaces")
	case p.GetNameClaim() != "" && notWord(p.GetNameClaim()):
		return invalid("name_claim", "must be at most 256 ASCII characters without spaces")
	case lifetime < claimsAgeMax || lifetime > lifetimeMax:
		return invalid("session_lifetime", "must be 15 minutes to 30 days")
	case len(p.GetRoles()) > rolesMax:
		return invalid("roles", "must contain at most %d roles", rolesMax)
	}
	p.NameClaim, p.SessionLifetime = cmp.Or(p.GetNameClaim(), emailClaim), durationpb.New(lifetime)
	var all []*flotillav1.Permission
	for i, role := range p.GetRoles() {
		if err := checkRole(tenant, role); err != nil {
			return err
		}
		if slices.ContainsFunc(p.GetRoles()[:i], func(r *flotillav1.SSORole) bool { return r.GetName() == role.GetName() }) {
			return invalid("roles", "has two roles named %s", role.GetName())
		}
		all = append(all, role.GetPermissions()...)
	}
	_, err := tenancy.ParseNewPermissions(all) // one person can have every role
	return err
}

// applyCompatibility validates and normalizes the compatibility settings of p. If they are unset, they are taken from the
// stored provider, so that a client that does not know them cannot break sign-ins by changing a role.
func applyCompatibility(p, stored *flotillav1.SSOProvider) error {
	c := p.GetCompatibility()
	if c == nil && p.GetIssuer() == stored.GetIssuer() {
		c = stored.GetCompatibility()
	}
	omitted := slices.Compact(slices.Sorted(slices.Values(c.GetOmitScopes())))
	for _, scope := range omitted {
		if !slices.Contains(defaultScopes(), scope) {
			return invalid("omit_scopes", "can contain only %s", strings.Join(defaultScopes(), ", "))
		}
		if slices.Contains(p.GetScopes(), scope) {
			return invalid("scopes", "cannot contain %s, which is in omit_scopes", scope)
		}
	}
	if p.Compatibility = nil; c.GetSkipUserinfo() || len(omitted) > 0 {
		p.Compatibility = &flotillav1.SSOCompatibility{SkipUserinfo: c.GetSkipUserinfo(), OmitScopes: omitted}
	}
	return nil
}

func checkRole(tenant tenancy.TenantID, role *flotillav1.SSORole) error {
	if err := cmp.Or(tenancy.ValidateName("role", role.GetName()), auth.CheckClaims("roles", role.GetClaims())); err != nil {
		return err
	}
	for name, pattern := range role.GetClaims() {
		if strings.Contains(strings.TrimSuffix(pattern, "*"), "*") {
			return invalid("roles", "can use * only at the end of a value, unlike the claim %q of %s", name, role.GetName())
		}
	}
	switch permissions := len(role.GetPermissions()); {
	case tenant != "" && (permissions == 0 || role.GetOperatorRole() != ""):
		return invalid("roles", "of a tenant must each have at least one permission, and no operator role")
	case tenant == "" && (permissions > 0 || parseOperatorRole(role.GetOperatorRole()) == 0):
		return invalid("roles", "of operators must each grant viewer, operator or owner, and no permissions")
	}
	return nil
}

func notWord(text string) bool {
	return text == "" || len(text) > wordBytesMax || strings.ContainsFunc(text, func(c rune) bool { return c <= ' ' || c > '~' })
}
