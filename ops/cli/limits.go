package cli

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/flotillakv/flotilla/ops/config"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// limitFlags are limits of a tenant's own, as --limit name=value.
type limitFlags struct{ given []string }

func (l *limitFlags) bind(f *pflag.FlagSet) {
	f.StringArrayVar(&l.given, "limit", nil, "a limit of its own as `name=value`, such as requests_per_second=500; plan or 0 gives the plan's back; can be given more often")
	config.OnCommandLine(f, "limit")
}

// parse is the limits that were given; nil if none was.
func (l *limitFlags) parse() (*flotillav1.Limits, error) {
	if len(l.given) == 0 {
		return nil, nil //nolint:nilnil // none
	}
	limits := &flotillav1.Limits{}
	return limits, l.set(limits)
}

// names are the names of the given limits.
func (l *limitFlags) names() (names []string) {
	for _, text := range l.given {
		name, _, _ := strings.Cut(text, "=")
		names = append(names, name)
	}
	return names
}

// over is the tenant's own limits with those that were given over them. Servers up to 0.2.0 ignore limit_names, and need all of them.
func (l *limitFlags) over(ctx context.Context, client adminClient, tenant string, clear bool) (*flotillav1.Limits, error) {
	limits := &flotillav1.Limits{}
	if !clear {
		response, err := client.GetTenant(ctx, &adminv1.GetTenantRequest{Tenant: tenant})
		if err != nil {
			return nil, err
		}
		proto.Merge(limits, response.GetTenant().GetOwnLimits())
	}
	return limits, l.set(limits)
}

func (l *limitFlags) set(limits *flotillav1.Limits) error {
	message := limits.ProtoReflect()
	fields := message.Descriptor().Fields()
	for _, text := range l.given {
		name, value, _ := strings.Cut(text, "=")
		field := fields.ByName(protoreflect.Name(name))
		if field == nil {
			return usageError{fmt.Errorf("--limit: there is no limit %q: it takes %s", name, strings.Join(limitNames(fields), ", "))}
		}
		if value == "plan" {
			value = "0"
		}
		number, err := strconv.ParseUint(value, 10, 63)
		if err != nil {
			return usageError{fmt.Errorf("--limit: %s takes a whole number, or plan for what the plan says, not %q", name, value)}
		}
		message.Set(field, protoreflect.ValueOfUint64(number))
	}
	return nil
}

// tellPlans tells of limits that were given as 0, which for a rate looks like none at all, what the plan says.
func (l *limitFlags) tellPlans(env *Env, tenant *adminv1.Tenant) {
	holds := tenant.GetLimits().ProtoReflect()
	for _, text := range l.given {
		name, value, _ := strings.Cut(text, "=")
		if value != "0" && value != "plan" {
			continue
		}
		limit := "none"
		if n := holds.Get(holds.Descriptor().Fields().ByName(protoreflect.Name(name))).Uint(); n > 0 {
			limit = formatUint(n)
		}
		tellf(env.Err, "flotilla: %s is what the plan %s says: %s\n", name, tenant.GetPlan(), limit)
	}
}

func limitNames(fields protoreflect.FieldDescriptors) []string {
	var names []string
	for i := range fields.Len() {
		names = append(names, string(fields.Get(i).Name()))
	}
	slices.Sort(names)
	return names
}
