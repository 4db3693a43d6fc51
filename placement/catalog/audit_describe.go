package catalog

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/prototext"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
)

// This file summarizes records for audit log entries. Long lists are truncated, with a count of the omitted items.
// Lists of ranges, roles and issuer rules continue in further entries instead, so that padding cannot hide one.

const (
	// describedListBytesMax limits the size of a list.
	describedListBytesMax = 512
	// describedItemBytesMax limits the size of a list item or a field.
	describedItemBytesMax = 200
	// everything describes unrestricted permissions.
	everything = "everything"
	// keeping is appended for credentials that may not delete namespaces.
	keeping = " except deleting namespaces"
)

// describeKey summarizes an API key's permissions and expiry.
func describeKey(key *APIKey) string {
	text := "allows " + describePermissions(key.Permissions)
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
	return ", only from " + joinTruncated(list.Ranges(), " ", describedItemBytesMax)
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
		for _, ranges := range pack(only, ", ", describedItemBytesMax-len(verb)) {
			changes = append(changes, verb+ranges)
		}
	}
	describe("added ", after, before)
	describe("removed ", before, after)
	return splitDetail(heading, "; ", changes, "")
}

func describePermissions(permissions tenancy.Permissions) string {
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
	return joinTruncated(allowed, ", ", describedListBytesMax)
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
		const half = describedItemBytesMax / 2
		rules[i] = joinTruncated(claims, " and ", half) + " allows " + truncate(describePermissions(permissions), half)
	}
	keys := "keys fetched"
	if issuer.GetJwks() != "" {
		keys = "keys provided"
	}
	heading := fmt.Sprintf("issuer set: %s for %s, %s",
		truncate(issuer.GetIssuer(), describedItemBytesMax), truncate(strconv.Quote(issuer.GetAudience()), describedItemBytesMax), keys)
	suffix := ""
	if keepsNamespaces {
		suffix = keeping
	}
	return splitDetail(heading, ": ", rules, suffix), nil
}

// splitDetail spreads items over as many entries as necessary, and at least one. Each has the heading and the suffix.
func splitDetail(heading, separator string, items []string, suffix string) (details []string) {
	details = pack(items, "; ", describedListBytesMax)
	if len(details) == 0 {
		return []string{heading + suffix}
	}
	for i, part := range details {
		if details[i] = heading + separator + part + suffix; len(details) > 1 {
			details[i] += fmt.Sprintf(" (entry %d of %d)", i+1, len(details))
		}
	}
	return details
}

// pack joins items into parts of at most bytesMax bytes. Each item is truncated to describedItemBytesMax.
func pack(items []string, separator string, bytesMax int) (parts []string) {
	for _, item := range items {
		item = truncate(item, min(describedItemBytesMax, bytesMax))
		if last := len(parts) - 1; last >= 0 && len(parts[last])+len(separator)+len(item) <= bytesMax {
			parts[last] += separator + item
		} else {
			parts = append(parts, item)
		}
	}
	return parts
}

// joinTruncated joins as many items as fit in bytesMax, but at least one, and appends the number of omitted items.
// Each item is truncated to describedItemBytesMax.
func joinTruncated(items []string, separator string, bytesMax int) string {
	var text strings.Builder
	for i, item := range items {
		item = truncate(item, min(describedItemBytesMax, bytesMax))
		if i > 0 && text.Len()+len(separator)+len(item) > bytesMax {
			fmt.Fprintf(&text, "%sand %d more", separator, len(items)-i)
			break
		}
		if i > 0 {
			text.WriteString(separator)
		}
		text.WriteString(item)
	}
	return text.String()
}

// truncate shortens text to at most bytesMax bytes.
func truncate(text string, bytesMax int) string {
	const more = "..."
	if len(text) <= bytesMax {
		return text
	}
	return strings.ToValidUTF8(text[:bytesMax-len(more)], "") + more
}

// limitsText formats limits for the audit log.
func limitsText(l *flotillav1.Limits) string {
	return prototext.MarshalOptions{}.Format(l)
}
