// Package origin implements `flotilla origin`, which manages a tenant's allowed browser origins.
package origin

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/flotillakv/flotilla/ops/cli/internal/api"
	"github.com/flotillakv/flotilla/ops/cli/internal/cmdline"
	"github.com/flotillakv/flotilla/ops/cli/internal/output"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// NewCommand returns `flotilla origin`.
func NewCommand(env *term.Env) *cobra.Command {
	return cmdline.Group("origin", "Manage allowed browser origins (CORS)", newListCommand(env), newSetCommand(env))
}

func newListCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the tenant's allowed origins",
	}
	out := output.Bind(env, cmd)
	return api.ClientCommand(env, cmd, func(ctx context.Context, client *flotilla.Client, _ flotilla.Config, _ []string) error {
		origins, err := client.Origins(ctx)
		if err != nil {
			return err
		}
		return printOrigins(out, origins)
	})
}

func newSetCommand(env *term.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set [ORIGIN...]",
		Short: "Replace the tenant's allowed origins",
		Long: `Replaces the list of origins whose pages may call the API with the tenant's credentials. Without
ORIGIN, it clears the list. The list applies to dev nodes and to nodes with --allow-origins tenants.`,
		Example: `  $ flotilla origin set https://app.example.com 'https://*.example.org'`,
	}
	out := output.Bind(env, cmd)
	return api.ClientCommand(env, cmd, func(ctx context.Context, client *flotilla.Client, _ flotilla.Config, args []string) error {
		origins, err := client.SetOrigins(ctx, args...)
		if err != nil {
			return err
		}
		return printOrigins(out, origins)
	})
}

func printOrigins(out *output.Printer, origins []string) error {
	if out.JSON {
		return out.PrintJSON(output.Object{{"origins", append([]string{}, origins...)}})
	}
	for _, origin := range origins {
		if err := out.Println(origin); err != nil {
			return err
		}
	}
	return nil
}
