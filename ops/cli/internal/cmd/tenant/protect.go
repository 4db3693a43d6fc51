package tenant

import (
	"cmp"
	"context"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/config"
	"github.com/flotillakv/flotilla/ops/cli/internal/exit"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tenancy"
)

func newProtectCommand(env *term.Env) *cobra.Command {
	return protectionCommand(env, true, "is protected from deletion", &cobra.Command{
		Use:   "protect [NAME]",
		Short: "Turn on deletion protection for a tenant",
		Long: `A protected tenant cannot be deleted. Its namespaces can be, unless they are protected too. With
NAME, the command uses an operator credential. Without NAME, it protects your own tenant.`,
	})
}

func newUnprotectCommand(env *term.Env) *cobra.Command {
	return protectionCommand(env, false, "is not protected from deletion", &cobra.Command{
		Use:   "unprotect [NAME]",
		Short: "Turn off deletion protection for a tenant",
		Long:  "With NAME, the command requires the operator role owner. Without NAME, it acts on your own tenant.",
	})
}

func protectionCommand(env *term.Env, on bool, done string, cmd *cobra.Command) *cobra.Command {
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		if other := cmd.Flag("tenant").Value.String(); config.Typed(cmd.Flags(), "tenant") && other != args[0] {
			return exit.Usagef("NAME is %q, but --tenant is %q: give only one of them", args[0], other)
		}
		return exit.Usage(cmp.Or(tenancy.ValidateName("tenant", args[0]), cmd.Flags().Set("tenant", args[0])))
	}
	return api.SettingsCommand(env, cmd, func(ctx context.Context, settings flotillav1connect.SettingsServiceClient, out *output.Printer, _ []string) error {
		if _, err := settings.UpdateTenant(ctx, &flotillav1.UpdateTenantRequest{DeletionProtection: &on}); err != nil {
			return err
		}
		return out.PrintDone(cmp.Or(cmd.Flag("tenant").Value.String(), "your tenant") + " " + done)
	})
}
