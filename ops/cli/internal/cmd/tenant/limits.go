package tenant

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

type setLimitsOptions struct {
	limits  limitFlags
	plan    string
	weight  uint32
	clear   bool
	yes     *bool
	version *uint64
	flags   *pflag.FlagSet
}

func newSetLimitsCommand(env *term.Env) *cobra.Command {
	o := &setLimitsOptions{}
	cmd := &cobra.Command{
		Use:   "set-limits NAME",
		Short: "Set a tenant's plan, custom limits and weight",
		Long: `Changes the given settings within two seconds, and keeps the others. Custom limits override the
plan, and 0 restores the plan's value. A limit below the current usage prevents further growth, but
deletes nothing. The exception is lowering history_seconds, which deletes older history. On a
terminal, that requires confirmation unless --yes is given.`,
		Example: `  $ flotilla tenant set-limits acme --plan standard
  $ flotilla tenant set-limits acme --limit stored_bytes_max=1073741824 --limit keys_max=0`,
	}
	f := cmd.Flags()
	f.StringVar(&o.plan, "plan", "", "free, standard or unlimited")
	f.Uint32Var(&o.weight, "weight", 0, "relative share of a busy shard, from 1 to 100")
	f.BoolVar(&o.clear, "clear", false, "remove all custom limits first")
	o.limits.bind(f)
	cmdline.BindIfVersion(cmd, &o.version, "'tenant get'")
	o.yes = cmdline.BindYes(cmd)
	o.flags = cmd.Flags()
	return api.AdminCommand(env, cmd, o.run)
}

func (o *setLimitsOptions) run(ctx context.Context, client api.AdminClient, out *output.Printer, args []string) error {
	req := &adminv1.SetTenantLimitsRequest{Tenant: args[0], IfVersion: o.version}
	if o.flags.Changed("plan") {
		req.Plan = new(o.plan)
	}
	if o.flags.Changed("weight") {
		req.Weight = new(o.weight)
	}
	var err error
	if req.Limits, err = o.limits.parse(); err != nil {
		return err
	}
	if o.clear {
		req.Limits = cmp.Or(req.GetLimits(), &flotillav1.Limits{})
	} else {
		req.LimitNames = o.limits.names()
	}
	if req.Plan == nil && req.Weight == nil && req.GetLimits() == nil {
		return exit.Usagef("nothing to set: specify --plan, --limit, --weight or --clear")
	}
	if !*o.yes && out.Interactive() {
		if err := confirmShorterHistory(ctx, out.Env, client, req); err != nil {
			return err
		}
	}
	response, err := client.SetTenantLimits(ctx, req)
	if err != nil {
		return err
	}
	o.limits.reportPlanLimits(out.Env, response.GetTenant())
	return printTenant(out, response.GetTenant())
}

// confirmShorterHistory asks before new limits delete a part of a tenant's history.
func confirmShorterHistory(ctx context.Context, env *term.Env, client api.AdminClient, req *adminv1.SetTenantLimitsRequest) error {
	response, err := client.GetTenant(ctx, &adminv1.GetTenantRequest{Tenant: req.GetTenant()})
	if err != nil {
		return err
	}
	tenant := response.GetTenant()
	plan, unknown := tenancy.PlanLimits(cmp.Or(req.GetPlan(), tenant.GetPlan()))
	own := cmp.Or(req.GetLimits(), tenant.GetOwnLimits())
	if names := req.GetLimitNames(); len(names) > 0 && !slices.Contains(names, "history_seconds") {
		own = tenant.GetOwnLimits()
	}
	seconds := uint64(plan.Override(own).WithDefaults().HistorySeconds)
	if unknown == nil && seconds < tenant.GetLimits().GetHistorySeconds() { // the cluster rejects an unknown plan
		return env.ConfirmDelete(ctx, false, fmt.Sprintf("the history of %s that is older than %s", req.GetTenant(), time.Duration(seconds)*time.Second))
	}
	return nil
}

// limitFlags holds custom limits, given as --limit name=value.
type limitFlags struct{ given []string }

func (l *limitFlags) bind(f *pflag.FlagSet) {
	f.StringArrayVar(&l.given, "limit", nil, "custom limit as `name=value`, such as requests_per_second=500; plan or 0 restores the plan's value; can be repeated")
	config.OnCommandLine(f, "limit")
}

// parse returns the given limits, or nil if there are none.
func (l *limitFlags) parse() (*flotillav1.Limits, error) {
	if len(l.given) == 0 {
		return nil, nil //nolint:nilnil // nil means not set
	}
	limits := &flotillav1.Limits{}
	return limits, l.set(limits)
}

// names returns the names of the given limits.
func (l *limitFlags) names() (names []string) {
	for _, text := range l.given {
		name, _, _ := strings.Cut(text, "=")
		names = append(names, name)
	}
	return names
}

func (l *limitFlags) set(limits *flotillav1.Limits) error {
	message := limits.ProtoReflect()
	fields := message.Descriptor().Fields()
	for _, text := range l.given {
		name, value, _ := strings.Cut(text, "=")
		field := fields.ByName(protoreflect.Name(name))
		if field == nil {
			return exit.Usagef("--limit: unknown limit %q: expected one of %s", name, strings.Join(limitNames(fields), ", "))
		}
		if value == "plan" {
			value = "0"
		}
		number, err := strconv.ParseUint(value, 10, 63)
		if err != nil {
			return exit.Usagef("--limit: %s must be a whole number, or plan for the plan's value, not %q", name, value)
		}
		message.Set(field, protoreflect.ValueOfUint64(number))
	}
	return nil
}

// reportPlanLimits prints the effective value of each limit that was reset, because 0 could be mistaken for no limit.
func (l *limitFlags) reportPlanLimits(env *term.Env, tenant *adminv1.Tenant) {
	holds := tenant.GetLimits().ProtoReflect()
	for _, text := range l.given {
		name, value, _ := strings.Cut(text, "=")
		if value != "0" && value != "plan" {
			continue
		}
		limit := "none"
		if n := holds.Get(holds.Descriptor().Fields().ByName(protoreflect.Name(name))).Uint(); n > 0 {
			limit = output.Int(n)
		}
		env.Notef("%s now follows the %s plan: %s", name, tenant.GetPlan(), limit)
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
