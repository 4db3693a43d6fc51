package provider

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/hashicorp/terraform-plugin-framework/attr"
	"github.com/hashicorp/terraform-plugin-framework/resource/schema/planmodifier"
	"github.com/hashicorp/terraform-plugin-framework/tfsdk"
	"github.com/hashicorp/terraform-plugin-go/tftypes"
	"golang.org/x/text/unicode/norm"

	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
)

// keepSpelling returns the state's list, set or map if the server's has the same effect, so that a refresh reports no drift.
func keepSpelling[T any](state, server T, same func(a, b T) bool) T {
	if !reflect.ValueOf(state).IsNil() && same(state, server) { // the state is nil during an import
		return state
	}
	return server
}

// comparison reports whether a planned value has the same effect as the prior value.
type comparison func(ctx context.Context, prior, planned attr.Value) bool

// equivalence is to a collection what a format is to a string. It reports whether two values have the same effect, in which case the
// plan keeps the prior value. Use it as a plan modifier only if a change replaces the resource, and otherwise see respellable.
type equivalence[T any] func(a, b T) bool

// Description implements planmodifier.Describer.
func (equivalence[T]) Description(context.Context) string { return "equivalent values are equal" }

// MarkdownDescription implements planmodifier.Describer.
func (e equivalence[T]) MarkdownDescription(ctx context.Context) string { return e.Description(ctx) }

// PlanModifyList implements planmodifier.List.
func (e equivalence[T]) PlanModifyList(ctx context.Context, req planmodifier.ListRequest, resp *planmodifier.ListResponse) {
	if e.keeps(ctx, req.StateValue, req.PlanValue) {
		resp.PlanValue = req.StateValue
	}
}

// keeps excludes null, because Terraform requires a plan to follow the configuration when an argument is added or removed.
func (e equivalence[T]) keeps(ctx context.Context, prior, planned attr.Value) bool {
	return !prior.IsNull() && !planned.IsNull() && e.holds(ctx, prior, planned)
}

// holds reports false if any part of the planned value is unknown.
func (e equivalence[T]) holds(ctx context.Context, prior, planned attr.Value) bool {
	var a, b T
	raw, err := planned.ToTerraformValue(ctx)
	return err == nil && raw.IsFullyKnown() && !tfsdk.ValueAs(ctx, prior, &a).HasError() && !tfsdk.ValueAs(ctx, planned, &b).HasError() && e(a, b)
}

// samePermissions reports whether two lists allow the same, however they are ordered and grouped. No permissions means full access.
func samePermissions(a, b []permission) bool {
	x, errX := tenancy.ParsePermissions(permissionsOf(a))
	y, errY := tenancy.ParsePermissions(permissionsOf(b))
	return errX == nil && errY == nil && x.Within(y) && y.Within(x)
}

func sameRules(a, b []issuerRule) bool { return sameElements(a, b, sameRule) }

func sameRoles(a, b []ssoRole) bool {
	return sameElements(a, b, func(x, y ssoRole) bool { return x.Name == y.Name && sameRule(x.rule(), y.rule()) })
}

func sameRule(a, b issuerRule) bool {
	return maps.Equal(a.Claims, b.Claims) && samePermissions(a.Permissions, b.Permissions)
}

// sameRanges reports whether two allow-lists contain the same addresses.
func sameRanges(a, b []string) bool {
	x, errX := allowlist.Parse(a)
	y, errY := allowlist.Parse(b)
	return errX == nil && errY == nil && x.Within(y) && y.Within(x)
}

func sameHeaderNames(a, b []string) bool { return sameElements(a, b, strings.EqualFold) }

func sameHeaders(a, b map[string]string) bool {
	return sameElements(slices.Collect(maps.Keys(a)), slices.Collect(maps.Keys(b)), func(x, y string) bool { return strings.EqualFold(x, y) && a[x] == b[y] })
}

// sameElements compares two lists in any order. The first argument of same is from a.
func sameElements[T any](a, b []T, same func(x, y T) bool) bool {
	unmatched := slices.Clone(b)
	for _, x := range a {
		i := slices.IndexFunc(unmatched, func(y T) bool { return same(x, y) })
		if i < 0 {
			return false
		}
		unmatched = slices.Delete(unmatched, i, i+1)
	}
	return len(unmatched) == 0
}

// normalized converts strings and map keys to Unicode NFC, as Terraform does with every value that it stores.
func normalized(value tftypes.Value) (tftypes.Value, error) {
	return tftypes.Transform(value, func(_ *tftypes.AttributePath, v tftypes.Value) (tftypes.Value, error) {
		switch {
		case v.IsNull():
		case v.Type().Is(tftypes.String):
			var s string
			err := v.As(&s)
			return tftypes.NewValue(v.Type(), norm.NFC.String(s)), err
		case v.Type().Is(tftypes.Map{}):
			var entries map[string]tftypes.Value
			err := v.As(&entries)
			converted := map[string]tftypes.Value{}
			for key, entry := range entries {
				converted[norm.NFC.String(key)] = entry
			}
			return tftypes.NewValue(v.Type(), converted), err
		}
		return v, nil
	})
}
