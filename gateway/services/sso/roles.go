package sso

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/flotillakv/flotilla/placement/catalog/signin"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// A grant is the union of the roles that match a person's claims.
type grant struct {
	roles        []string
	permissions  tenancy.Permissions
	operatorRole adminv1.OperatorRole
}

func grantOf(p *flotillav1.SSOProvider, c claims) (g grant) {
	for _, role := range p.GetRoles() {
		if len(role.GetClaims()) == 0 || len(unmet(role, c)) > 0 {
			continue
		}
		g.roles = append(g.roles, role.GetName())
		g.operatorRole = max(g.operatorRole, parseOperatorRole(role.GetOperatorRole()))
		if permissions, err := tenancy.ParsePermissions(role.GetPermissions()); err == nil && len(role.GetPermissions()) > 0 { // an empty list parses as full access
			g.permissions = append(g.permissions, permissions...)
		}
	}
	return g
}

// unmet returns the names of a role's claims that do not match.
func unmet(role *flotillav1.SSORole, c claims) (names []string) {
	for name, pattern := range role.GetClaims() {
		if !c.match(name, pattern) {
			names = append(names, name)
		}
	}
	return names
}

// parseOperatorRole returns 0 for an unknown name.
func parseOperatorRole(name string) adminv1.OperatorRole {
	for role := signin.RoleViewer; role <= signin.RoleOwner; role++ {
		if signin.RoleName(role) == name {
			return role
		}
	}
	return 0
}

// explainNoRole says why no role matches. It shows the person's own claims but not the required values, because anyone
// with an account at a public provider can read it.
func explainNoRole(p *flotillav1.SSOProvider, c claims) string {
	if len(p.GetRoles()) == 0 {
		return "no roles are defined"
	}
	rolesOf := make(map[string][]string)
	for _, role := range p.GetRoles() {
		for _, name := range unmet(role, c) {
			rolesOf[name] = append(rolesOf[name], role.GetName())
		}
	}
	const shownMax = 8
	var reasons []string
	for _, name := range slices.Sorted(maps.Keys(rolesOf))[:min(len(rolesOf), shownMax)] {
		problem := "was not sent by the provider"
		switch values := c[name].GetValues(); {
		case len(values) > shownMax:
			problem = fmt.Sprintf("is %.60q and %d more", values[:shownMax], len(values)-shownMax)
		case len(values) > 0:
			problem = fmt.Sprintf("is %.60q", values)
		case c[name] != nil:
			problem = "has only other values"
		case name == emailClaim:
			problem = "is missing or not verified"
		case c["_claim_names."+name] != nil:
			problem = "has too many values for the provider to send"
		}
		reasons = append(reasons, fmt.Sprintf("the claim %.60q %s, which does not match the role %.200s", name, problem, strings.Join(rolesOf[name], " or ")))
	}
	return strings.Join(reasons, "; ")
}
