// Package tenant implements `flotilla tenant`, which manages tenants, their limits and their usage.
package tenant

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// NewCommand returns `flotilla tenant`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("tenant", "Create, limit, protect, suspend and delete tenants (mostly for operators)",
		newCreateCommand(env), newListCommand(env), newGetCommand(env), newSetLimitsCommand(env),
		newSuspendCommand(env), newResumeCommand(env), newDeleteCommand(env), newUsageCommand(env),
		newBillCommand(env), newProtectCommand(env), newUnprotectCommand(env))
}

type createOptions struct {
	tenant adminv1.NewTenant
	limits limitFlags
}

func newCreateCommand(env *term.Env) *cobra.Command {
	o := &createOptions{}
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a tenant with a namespace and an API key, and print the key once",
		Example: `  $ flotilla tenant create acme --plan free
  $ flotilla tenant create acme --limit requests_per_second=500 --weight 4`,
	}
	f := cmd.Flags()
	f.StringVar(&o.tenant.Plan, "plan", "", "free, standard or unlimited (default standard)")
	f.StringVar(&o.tenant.Description, "description", "", "description for operators")
	f.Uint32Var(&o.tenant.Weight, "weight", 0, "relative share of a busy shard, from 1 to 100 (default 1)")
	f.BoolVar(&o.tenant.WithoutNamespace, "without-namespace", false, `do not create the "default" namespace`)
	f.BoolVar(&o.tenant.WithoutKey, "without-key", false, "do not create an API key")
	f.BoolVar(&o.tenant.DeletionProtection, "protect", false, "turn on deletion protection")
	cmdline.BindAllowFrom(cmd, &o.tenant.AllowList)
	o.limits.bind(f)
	return api.AdminCommand(env, cmd, o.run)
}

func (o *createOptions) run(ctx context.Context, client api.AdminClient, out *output.Printer, args []string) error {
	var err error
	o.tenant.Name = args[0]
	if o.tenant.Limits, err = o.limits.parse(); err != nil {
		return err
	}
	response, err := client.CreateTenants(ctx, &adminv1.CreateTenantsRequest{Tenants: []*adminv1.NewTenant{&o.tenant}})
	if err != nil {
		return err
	}
	made := response.GetResults()[0]
	if failed := made.GetError(); failed != nil {
		return connect.NewError(connect.Code(failed.GetCode()), errors.New(failed.GetMessage()))
	}
	if out.JSON {
		return out.PrintJSON(made)
	}
	if made.GetSecret() != "" {
		term.Writeln(out.Err, "Save this API key. It is shown only once:")
		return out.Println(made.GetSecret())
	}
	return out.Printf("%s is created\n", made.GetTenant().GetName())
}

func newListCommand(env *term.Env) *cobra.Command {
	var removed bool
	cmd := &cobra.Command{
		Use: "list", Short: "List current or removed tenants",
		Example: "  $ flotilla tenant list\n  $ flotilla tenant list --removed     # shows the numbers for 'tenant usage'",
	}
	cmd.Flags().BoolVar(&removed, "removed", false, "list removed tenants whose usage records are still kept")
	return api.AdminCommand(env, cmd, func(ctx context.Context, client api.AdminClient, out *output.Printer, _ []string) error {
		if removed {
			return printRemovedTenants(ctx, out, client)
		}
		bar, listed := output.NewProgressBar(out.Env), 0
		list, err := api.AllPages(func(token string) ([]*adminv1.Tenant, string, error) {
			ctx, cancel := context.WithTimeout(cmd.Context(), api.CallTimeout) // per page, because there can be millions of tenants
			defer cancel()
			page, err := client.ListTenants(ctx, &adminv1.ListTenantsRequest{PageToken: token})
			listed += len(page.GetTenants())
			bar.Count(listed, "tenants")
			return page.GetTenants(), page.GetNextPageToken(), err
		})
		if err != nil {
			return err
		}
		header := []string{"NAME", "STATE", "PLAN", "NAMESPACES", "KEYS", "CREATED", "DESCRIPTION"}
		return output.Rows(out, list, header, func(t *adminv1.Tenant) []string {
			return []string{
				t.GetName(), tenantState(t), t.GetPlan(), output.Int(t.GetNamespaces()), output.Int(t.GetApiKeys()),
				output.Timestamp(t.GetCreateTime()), term.Quote(t.GetDescription()),
			}
		})
	})
}

func printRemovedTenants(ctx context.Context, out *output.Printer, client api.AdminClient) error {
	list, err := api.AllPages(func(token string) ([]*adminv1.RemovedTenant, string, error) {
		page, err := client.ListRemovedTenants(ctx, &adminv1.ListRemovedTenantsRequest{PageToken: token})
		return page.GetTenants(), page.GetNextPageToken(), err
	})
	if err != nil {
		return err
	}
	header := []string{"NUMBER", "NAME", "PLAN", "CREATED", "REMOVED", "DESCRIPTION"}
	return output.Rows(out, list, header, func(t *adminv1.RemovedTenant) []string {
		return []string{
			output.Int(t.GetNumber()), t.GetName(), t.GetPlan(), output.Timestamp(t.GetCreateTime()), output.Timestamp(t.GetRemoveTime()),
			term.Quote(t.GetDescription()),
		}
	})
}

func tenantState(t *adminv1.Tenant) string {
	state := strings.ToLower(strings.TrimPrefix(t.GetState().String(), "TENANT_STATE_"))
	if t.GetPurgeTime() != nil {
		state += " until " + output.Timestamp(t.GetPurgeTime())
	}
	if t.GetRestoring() {
		state += " until it is restored"
	}
	return state
}

func newGetCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "get [NAME]", Short: "Show a tenant and its limits",
		Long: `With NAME, the command uses an operator credential. Without NAME, it shows the plan and deletion
protection of your own tenant. For its limits, use 'flotilla quota list'.`,
	}
	return api.NamedOrOwnCommand(env, cmd, func(ctx context.Context, client api.AdminClient, out *output.Printer, args []string) error {
		response, err := client.GetTenant(ctx, &adminv1.GetTenantRequest{Tenant: args[0]})
		if err != nil {
			return err
		}
		return printTenant(out, response.GetTenant())
	}, getOwnTenant)
}

func getOwnTenant(ctx context.Context, settings flotillav1connect.SettingsServiceClient, out *output.Printer, _ []string) error {
	t, err := settings.GetTenant(ctx, &flotillav1.GetTenantRequest{})
	if err != nil {
		return err
	}
	return out.PrintEither(t, []string{"FIELD", "VALUE"}, [][]string{
		{"name", t.GetName()}, {"plan", t.GetPlan()}, {"deletion protection", strconv.FormatBool(t.GetDeletionProtection())},
	})
}

// printTenant prints a tenant with one limit per line. * marks custom limits.
func printTenant(out *output.Printer, t *adminv1.Tenant) error {
	if out.JSON {
		return out.PrintJSON(t)
	}
	rows := [][]string{
		{"name", t.GetName()},
		{"number", output.Int(t.GetNumber())},
		{"description", term.Quote(t.GetDescription())},
		{"state", tenantState(t)},
		{"created", output.Timestamp(t.GetCreateTime())},
		{"plan", t.GetPlan()},
		{"weight", output.Int(t.GetWeight())},
		{"namespaces", output.Int(t.GetNamespaces())},
		{"API keys", output.Int(t.GetApiKeys())},
		{"deletion protection", strconv.FormatBool(t.GetDeletionProtection())},
		{"protected namespaces", output.Int(t.GetProtectedNamespaces())},
		{"allow-list", cmp.Or(strings.Join(t.GetAllowList(), " "), "every address")},
		{"limits version", output.Int(t.GetLimitsVersion())},
	}
	limits, own := t.GetLimits().ProtoReflect(), t.GetOwnLimits().ProtoReflect()
	for i := range limits.Descriptor().Fields().Len() {
		field := limits.Descriptor().Fields().Get(i)
		value := "no limit"
		if limit := limits.Get(field).Uint(); limit != 0 {
			value = output.Int(limit)
		}
		if own.Has(field) {
			value += " *"
		}
		rows = append(rows, []string{string(field.Name()), value})
	}
	return out.PrintTable([]string{"FIELD", "VALUE"}, rows)
}

func newSuspendCommand(env *term.Env) *cobra.Command {
	return stateCommand(env, "suspend NAME", "Reject a tenant's credentials, but keep its data", "is suspended",
		func(ctx context.Context, client api.AdminClient, name string) (*adminv1.Tenant, error) {
			response, err := client.SuspendTenant(ctx, &adminv1.SuspendTenantRequest{Tenant: name})
			return response.GetTenant(), err
		})
}

func newResumeCommand(env *term.Env) *cobra.Command {
	return stateCommand(env, "resume NAME", "Reactivate a tenant that is suspended or pending deletion", "is resumed",
		func(ctx context.Context, client api.AdminClient, name string) (*adminv1.Tenant, error) {
			response, err := client.ResumeTenant(ctx, &adminv1.ResumeTenantRequest{Tenant: name})
			return response.GetTenant(), err
		})
}

func newDeleteCommand(env *term.Env) *cobra.Command {
	var grace time.Duration
	var yes bool
	cmd := stateCommand(env, "delete NAME", "Delete a tenant: its data is removed after a grace period", "is deleted",
		func(ctx context.Context, client api.AdminClient, name string) (*adminv1.Tenant, error) {
			if grace <= shortGrace {
				what := "the tenant " + name + " with all its data"
				if grace > 0 {
					what += " (after a grace period of only " + grace.String() + ")"
				}
				if err := env.ConfirmDelete(ctx, yes, what); err != nil {
					return nil, err
				}
			}
			response, err := client.DeleteTenant(ctx, &adminv1.DeleteTenantRequest{Tenant: name, Grace: durationpb.New(grace)})
			return response.GetTenant(), err
		})
	cmd.Flags().DurationVar(&grace, "grace", 7*24*time.Hour, "how long the tenant can still be resumed, such as 7d, up to 90d; a plain number means seconds; 1h or less asks for confirmation on a terminal")
	cmd.Flags().BoolVar(&yes, "yes", false, "skip the confirmation prompt for a short --grace")
	return cmd
}

// stateCommand returns a command that changes a tenant's state.
func stateCommand(env *term.Env, use, short, done string, do func(context.Context, api.AdminClient, string) (*adminv1.Tenant, error)) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short}
	return api.AdminCommand(env, cmd, func(ctx context.Context, client api.AdminClient, out *output.Printer, args []string) error {
		tenant, err := do(ctx, client, args[0])
		if err != nil {
			return err
		}
		if tenant.GetPurgeTime() != nil { // the state includes the deadline for resuming
			done += ": " + tenantState(tenant)
		}
		return out.PrintResult(tenant, "%s %s\n", tenant.GetName(), done)
	})
}

// shortGrace is the longest grace period that requires confirmation.
const shortGrace = time.Hour
