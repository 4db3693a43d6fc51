package tenants

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
)

// This file summarizes records for audit log entries. Long lists are truncated, with a count of the omitted items.
// Lists of ranges, roles and issuer rules continue in further entries instead, so that padding cannot hide one.

const (
	// everything describes unrestricted permissions.
	everything = "everything"
	// keeping is appended for credentials that may not delete namespaces.
	keeping = " except deleting namespaces"
)

// describeKey summarizes an API key's permissions and expiry.
func describeKey(key *APIKey) string {
	text := "allows " + DescribePermissions(key.Permissions)
	if key.KeepsNamespaces && key.Permissions.Allow(tenancy.ActionAdmin, "", tenancy.AllKeys()) {
		text += keeping
	}
	if !key.Expire.IsZero() {
		text += ", expires " + key.Expire.UTC().Format(time.RFC3339)
	}
	if key.Person != "" {
		text += ", belongs to " + key.Person
	}
	if key.Limits != nil {
		text += ", limited to " + key.Limits.String()
	}
	return text + describeAllowList(key.AllowList)
}

// describeAllowList returns a clause to append to the description of a key or tenant.
func describeAllowList(list *allowlist.List) string {
	if list == nil {
		return ""
	}
	return ", only from " + audit.JoinTruncated(list.Ranges(), " ", audit.ItemBytesMax)
}

// describeListChange lists the difference between two allow-lists. kind names their owner.
func describeListChange(kind string, before, after []string) (details []string) {
	heading := kind + " allow-list changed"
	if len(after) == 0 {
		heading = kind + " allow-list cleared"
	}
	var changes []string
	describe := func(verb string, list, other []string) {
		only := slices.DeleteFunc(slices.Clone(list), func(item string) bool { return slices.Contains(other, item) })
		for _, ranges := range audit.Pack(only, ", ", audit.ItemBytesMax-len(verb)) {
			changes = append(changes, verb+ranges)
		}
	}
	describe("added ", after, before)
	describe("removed ", before, after)
	return audit.SplitDetail(heading, "; ", changes, "")
}

// DescribePermissions summarizes permissions for the audit log.
func DescribePermissions(permissions tenancy.Permissions) string {
	if len(permissions) == 0 {
		return everything
	}
	var allowed []string
	for _, p := range permissions {
		if p.Actions == tenancy.AllActions && p.Namespace == "" && len(p.Prefix) == 0 {
			return everything
		}
		text := p.Actions.String() + " in every namespace"
		if p.Namespace != "" {
			text = fmt.Sprintf("%s in %q", p.Actions, p.Namespace)
		}
		if len(p.Prefix) > 0 {
			text += fmt.Sprintf(" under %q", p.Prefix)
		}
		if p.Actions&tenancy.ActionAdmin != 0 { // first, so that truncation keeps it
			allowed = slices.Insert(allowed, 0, text)
		} else {
			allowed = append(allowed, text)
		}
	}
	return audit.JoinTruncated(allowed, ", ", audit.ListBytesMax)
}

// describeIssuer summarizes which tokens an issuer admits, and their permissions. Free-form input is quoted.
// Errors come from tenancy.ParsePermissions.
func describeIssuer(issuer *flotillav1.Issuer, keepsNamespaces bool) (details []string, _ error) {
	rules := make([]string, len(issuer.GetRules()))
	for i, rule := range issuer.GetRules() {
		permissions, err := tenancy.ParsePermissions(rule.GetPermissions())
		if err != nil {
			return nil, err
		}
		var claims []string
		for _, name := range slices.Sorted(maps.Keys(rule.GetClaims())) {
			claims = append(claims, fmt.Sprintf("%q=%q", name, rule.GetClaims()[name]))
		}
		// Truncate claims and permissions separately, so that neither can hide the other.
		const half = audit.ItemBytesMax / 2
		rules[i] = audit.JoinTruncated(claims, " and ", half) + " allows " + audit.Truncate(DescribePermissions(permissions), half)
	}
	keys := "keys fetched"
	if issuer.GetJwks() != "" {
		keys = "keys provided"
	}
	heading := fmt.Sprintf("issuer set: %s for %s, %s",
		audit.Truncate(issuer.GetIssuer(), audit.ItemBytesMax), audit.Truncate(strconv.Quote(issuer.GetAudience()), audit.ItemBytesMax), keys)
	suffix := ""
	if keepsNamespaces {
		suffix = keeping
	}
	return audit.SplitDetail(heading, ": ", rules, suffix), nil
}

// limitsText formats limits for the audit log.
func limitsText(l *flotillav1.Limits) string {
	var set []string
	fields := l.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if field := fields.Get(i); l.ProtoReflect().Has(field) {
			set = append(set, fmt.Sprintf("%s=%s", field.Name(), l.ProtoReflect().Get(field)))
		}
	}
	return cmp.Or(strings.Join(set, " "), "none")
}
