package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

func newTenantCommand(env *Env) *cobra.Command {
	return group("tenant", "Create, limit, suspend and delete tenants, as an operator",
		newTenantCreateCommand(env), newTenantListCommand(env), newTenantGetCommand(env), newTenantSetLimitsCommand(env),
		newTenantSuspendCommand(env), newTenantResumeCommand(env), newTenantDeleteCommand(env), newTenantUsageCommand(env),
		newTenantBillCommand(env))
}

func newTenantCreateCommand(env *Env) *cobra.Command {
	opts := &adminOptions{}
	tenant := &adminv1.NewTenant{}
	limits := &limitFlags{}
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a tenant with a namespace and an API key, and print the key once",
		Example: `  $ flotilla tenant create acme --plan free
  $ flotilla tenant create acme --limit requests_per_second=500 --weight 4`,
		Args: args(cobra.ExactArgs(1)),
	}
	f := cmd.Flags()
	f.StringVar(&tenant.Plan, "plan", "", "free, standard or unlimited (default standard)")
	f.StringVar(&tenant.Description, "description", "", "what operators call it")
	f.Uint32Var(&tenant.Weight, "weight", 0, "share of a busy shard, as a multiple of others': 1 to 100 (default 1)")
	f.BoolVar(&tenant.WithoutNamespace, "without-namespace", false, `leave out the namespace "default"`)
	f.BoolVar(&tenant.WithoutKey, "without-key", false, "leave out the first API key")
	limits.bind(f)
	return adminCommand(env, opts, cmd, func(ctx context.Context, client adminClient, args []string) error {
		var err error
		tenant.Name = args[0]
		if tenant.Limits, err = limits.parse(); err != nil {
			return err
		}
		response, err := client.CreateTenants(ctx, &adminv1.CreateTenantsRequest{Tenants: []*adminv1.NewTenant{tenant}})
		if err != nil {
			return err
		}
		made := response.GetResults()[0]
		if made.GetError() != nil {
			return answeredError(made.GetError())
		}
		if opts.output.json() {
			return printJSON(env.Out, made)
		}
		if made.GetSecret() != "" {
			tell(env.Err, "This is the only time that the key is shown:")
			return say(env.Out, made.GetSecret())
		}
		return sayf(env.Out, "%s is created\n", made.GetTenant().GetName())
	})
}

func newTenantListCommand(env *Env) *cobra.Command {
	opts := &adminOptions{}
	var removed bool
	cmd := &cobra.Command{
		Use: "list", Short: "List the tenants, or those that are gone",
		Example: "  $ flotilla tenant list\n  $ flotilla tenant list --removed     # with the numbers that 'tenant usage' takes",
	}
	cmd.Flags().BoolVar(&removed, "removed", false, "list the tenants that were removed with their data, and whose usage is still kept")
	return adminCommand(env, opts, cmd, func(ctx context.Context, client adminClient, _ []string) error {
		if removed {
			return printRemovedTenants(ctx, env, opts, client)
		}
		bar, listed := newProgressBar(env), 0
		list, err := allPages(func(token string) ([]*adminv1.Tenant, string, error) {
			ctx, cancel := context.WithTimeout(cmd.Context(), callTime) // for each page: there may be millions
			defer cancel()
			page, err := client.ListTenants(ctx, &adminv1.ListTenantsRequest{PageToken: token})
			listed += len(page.GetTenants())
			bar.count(listed, "tenants")
			return page.GetTenants(), page.GetNextPageToken(), err
		})
		if err != nil {
			return err
		}
		header := []string{"NAME", "STATE", "PLAN", "NAMESPACES", "KEYS", "CREATED", "DESCRIPTION"}
		return printRows(env, opts.output.json(), list, header, func(t *adminv1.Tenant) []string {
			return []string{
				t.GetName(), tenantState(t), t.GetPlan(), formatUint(t.GetNamespaces()), formatUint(t.GetApiKeys()),
				timeText(t.GetCreateTime()), printable([]byte(t.GetDescription())),
			}
		})
	})
}

func printRemovedTenants(ctx context.Context, env *Env, opts *adminOptions, client adminClient) error {
	list, err := allPages(func(token string) ([]*adminv1.RemovedTenant, string, error) {
		page, err := client.ListRemovedTenants(ctx, &adminv1.ListRemovedTenantsRequest{PageToken: token})
		return page.GetTenants(), page.GetNextPageToken(), err
	})
	if err != nil {
		return err
	}
	header := []string{"NUMBER", "NAME", "PLAN", "CREATED", "REMOVED", "DESCRIPTION"}
	return printRows(env, opts.output.json(), list, header, func(t *adminv1.RemovedTenant) []string {
		return []string{
			formatUint(t.GetNumber()), t.GetName(), t.GetPlan(), timeText(t.GetCreateTime()), timeText(t.GetRemoveTime()),
			printable([]byte(t.GetDescription())),
		}
	})
}

func tenantState(t *adminv1.Tenant) string {
	state := strings.ToLower(strings.TrimPrefix(t.GetState().String(), "TENANT_STATE_"))
	if t.GetPurgeTime() != nil {
		state += " until " + timeText(t.GetPurgeTime())
	}
	if t.GetRestoring() {
		state += " until it is restored"
	}
	return state
}

func newTenantGetCommand(env *Env) *cobra.Command {
	opts := &adminOptions{}
	cmd := &cobra.Command{Use: "get NAME", Short: "Show a tenant and its limits", Args: args(cobra.ExactArgs(1))}
	return adminCommand(env, opts, cmd, func(ctx context.Context, client adminClient, args []string) error {
		response, err := client.GetTenant(ctx, &adminv1.GetTenantRequest{Tenant: args[0]})
		if err != nil {
			return err
		}
		return printTenant(env, opts, response.GetTenant())
	})
}

// printTenant prints a tenant, its limits a line each; * marks those of its own.
func printTenant(env *Env, opts *adminOptions, t *adminv1.Tenant) error {
	if opts.output.json() {
		return printJSON(env.Out, t)
	}
	rows := [][]string{
		{"name", t.GetName()},
		{"number", strconv.FormatUint(t.GetNumber(), 10)},
		{"description", printable([]byte(t.GetDescription()))},
		{"state", tenantState(t)},
		{"created", timeText(t.GetCreateTime())},
		{"plan", t.GetPlan()},
		{"weight", strconv.FormatUint(uint64(t.GetWeight()), 10)},
		{"namespaces", strconv.FormatUint(t.GetNamespaces(), 10)},
		{"API keys", strconv.FormatUint(t.GetApiKeys(), 10)},
	}
	limits, own := t.GetLimits().ProtoReflect(), t.GetOwnLimits().ProtoReflect()
	for i := range limits.Descriptor().Fields().Len() {
		field := limits.Descriptor().Fields().Get(i)
		value := "no limit"
		if limit := limits.Get(field).Uint(); limit != 0 {
			value = strconv.FormatUint(limit, 10)
		}
		if own.Has(field) {
			value += " *"
		}
		rows = append(rows, []string{string(field.Name()), value})
	}
	return printTable(env.Out, []string{"WHAT", "VALUE"}, rows)
}

func newTenantSetLimitsCommand(env *Env) *cobra.Command {
	opts := &adminOptions{}
	limits := &limitFlags{}
	var plan string
	var weight uint32
	var clear bool
	cmd := &cobra.Command{
		Use:   "set-limits NAME",
		Short: "Set a tenant's plan, its own limits and its weight",
		Long: `Sets what is given; the rest stays. Limits of its own take the place of the
plan's, and 0 gives the plan's back. They hold within two seconds. A limit below
what is stored already keeps the tenant from storing more; nothing is lost.
The exception is a lower history_seconds, which deletes older history. On a
terminal that requires confirmation, unless --yes is given.`,
		Example: `  $ flotilla tenant set-limits acme --plan standard
  $ flotilla tenant set-limits acme --limit stored_bytes_max=1073741824 --limit keys_max=0`,
		Args: args(cobra.ExactArgs(1)),
	}
	f := cmd.Flags()
	f.StringVar(&plan, "plan", "", "free, standard or unlimited")
	f.Uint32Var(&weight, "weight", 0, "share of a busy shard, as a multiple of others': 1 to 100")
	f.BoolVar(&clear, "clear", false, "take all limits of its own away first")
	limits.bind(f)
	yes := bindYes(cmd)
	return adminCommand(env, opts, cmd, func(ctx context.Context, client adminClient, args []string) error {
		req := &adminv1.SetTenantLimitsRequest{Tenant: args[0]}
		if cmd.Flags().Changed("plan") {
			req.Plan = new(plan)
		}
		if cmd.Flags().Changed("weight") {
			req.Weight = new(weight)
		}
		given, err := limits.parse()
		if err != nil {
			return err
		}
		if given != nil || clear {
			if req.Limits, err = limits.over(ctx, client, args[0], clear); err != nil {
				return err
			}
		}
		if !clear {
			req.LimitNames = limits.names()
		}
		if req.Plan == nil && req.Weight == nil && req.GetLimits() == nil {
			return usageError{errors.New("nothing to set: give --plan, --limit, --weight or --clear")}
		}
		if !*yes && isPerson(env) {
			if err := confirmShorterHistory(ctx, env, client, req); err != nil {
				return err
			}
		}
		response, err := client.SetTenantLimits(ctx, req)
		if err != nil {
			return err
		}
		limits.tellPlans(env, response.GetTenant())
		return printTenant(env, opts, response.GetTenant())
	})
}

// confirmShorterHistory asks before new limits delete a part of a tenant's history.
func confirmShorterHistory(ctx context.Context, env *Env, client adminClient, req *adminv1.SetTenantLimitsRequest) error {
	response, err := client.GetTenant(ctx, &adminv1.GetTenantRequest{Tenant: req.GetTenant()})
	if err != nil {
		return err
	}
	tenant := response.GetTenant()
	plan, unknown := tenancy.PlanLimits(cmp.Or(req.GetPlan(), tenant.GetPlan()))
	seconds := uint64(plan.Override(cmp.Or(req.GetLimits(), tenant.GetOwnLimits())).WithDefaults().HistorySeconds)
	if unknown == nil && seconds < tenant.GetLimits().GetHistorySeconds() { // the cluster rejects an unknown plan
		return sure(ctx, env, false, fmt.Sprintf("the history of %s that is older than %s", req.GetTenant(), time.Duration(seconds)*time.Second))
	}
	return nil
}

func newTenantSuspendCommand(env *Env) *cobra.Command {
	return tenantAct(env, "suspend NAME", "Refuse a tenant's credentials; its data stays", "is suspended",
		func(ctx context.Context, client adminClient, name string) (*adminv1.Tenant, error) {
			response, err := client.SuspendTenant(ctx, &adminv1.SuspendTenantRequest{Tenant: name})
			return response.GetTenant(), err
		})
}

func newTenantResumeCommand(env *Env) *cobra.Command {
	return tenantAct(env, "resume NAME", "Let a tenant in again that is suspended or being deleted", "is resumed",
		func(ctx context.Context, client adminClient, name string) (*adminv1.Tenant, error) {
			response, err := client.ResumeTenant(ctx, &adminv1.ResumeTenantRequest{Tenant: name})
			return response.GetTenant(), err
		})
}

func newTenantDeleteCommand(env *Env) *cobra.Command {
	var grace time.Duration
	var yes bool
	cmd := tenantAct(env, "delete NAME", "Delete a tenant: its data is removed after a grace period", "is deleted",
		func(ctx context.Context, client adminClient, name string) (*adminv1.Tenant, error) {
			if grace <= askWithin {
				what := "the tenant " + name + " with all its data"
				if grace > 0 {
					what += " (after a grace period of only " + grace.String() + ")"
				}
				if err := sure(ctx, env, yes, what); err != nil {
					return nil, err
				}
			}
			response, err := client.DeleteTenant(ctx, &adminv1.DeleteTenantRequest{Tenant: name, Grace: durationpb.New(grace)})
			return response.GetTenant(), err
		})
	cmd.Flags().DurationVar(&grace, "grace", 7*24*time.Hour, "how long it can be resumed, such as 7d, up to 90d; a plain number is seconds; for 1h or less a terminal asks first")
	cmd.Flags().BoolVar(&yes, "yes", false, "delete without asking, even with a short --grace")
	return cmd
}

// tenantAct makes a command that does one thing to one tenant.
func tenantAct(env *Env, use, short, done string, do func(context.Context, adminClient, string) (*adminv1.Tenant, error)) *cobra.Command {
	opts := &adminOptions{}
	cmd := &cobra.Command{Use: use, Short: short, Args: args(cobra.ExactArgs(1))}
	return adminCommand(env, opts, cmd, func(ctx context.Context, client adminClient, args []string) error {
		tenant, err := do(ctx, client, args[0])
		if err != nil {
			return err
		}
		if opts.output.json() {
			return printJSON(env.Out, tenant)
		}
		if tenant.GetPurgeTime() != nil { // until when it can be resumed, which only the state tells
			done += ": " + tenantState(tenant)
		}
		return sayf(env.Out, "%s %s\n", tenant.GetName(), done)
	})
}
